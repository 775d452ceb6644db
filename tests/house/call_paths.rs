//! `CONTRIBUTING.md` has call paths: the files that a request passes through, in reading order.
//! These tests check that the files and functions exist, and that they call each other.

use super::{has_word, library_lines};
use std::fs;
use std::path::Path;

const JOINING_HEARTBEAT: &str = "A consumer that joins";

/// The title of each call path, and its maximum number of files.
const CALL_PATHS: [(&str, usize); 6] = [
    ("A vote received", 5),
    ("`AddRaftVoter`", 10),
    ("An incremental fetch", 8),
    ("An appended batch", 6),
    ("A committed offset", 8),
    (JOINING_HEARTBEAT, 12),
];

/// A file on a call path.
struct PathFile<'a> {
    file: &'a str,
    /// The functions of the file that the request passes through, each with whether it is an entry
    /// point, which the broker calls.
    functions: Vec<(&'a str, bool)>,
}

/// Parses the call paths on a page. Each is a heading and a numbered list of files, with each
/// file's functions after a colon. Entry points are bold.
fn call_paths(page: &str) -> Vec<(&str, Vec<PathFile<'_>>)> {
    let mut call_paths: Vec<(&str, Vec<PathFile<'_>>)> = Vec::new();
    for line in page.lines() {
        if let Some(heading) =
            line.trim_start_matches('#').strip_prefix(' ').filter(|it| line != *it)
        {
            call_paths.push((heading, Vec::new()));
        }
        let Some((number, entry)) = line.split_once(". `") else { continue };
        let (Ok(_), Some((file, functions))) = (number.parse::<usize>(), entry.split_once("`: "))
        else {
            continue;
        };
        let functions = functions
            .split(", ")
            .map(|name| (name.trim_matches(['*', '`']), name.starts_with("**")));
        let functions = functions.collect();
        call_paths.last_mut().unwrap().1.push(PathFile { file, functions });
    }
    call_paths.retain(|(_, path_files)| !path_files.is_empty());
    call_paths
}

/// The lines of a function, from its name to the end of its body.
fn function_source(contents: &str, name: &str) -> Option<String> {
    let is_signature = |line: &str| {
        let name = line.split("fn ").nth(1).and_then(|it| it.strip_prefix(name));
        name.is_some_and(|rest| rest.starts_with(['(', '<']))
    };
    let mut lines =
        library_lines(contents).map(|(_, line)| line).skip_while(|line| !is_signature(line));
    let mut body = String::from(lines.next()?);
    let is_incomplete = |body: &str| {
        let count = |brace| body.matches(brace).count();
        count('{') == 0 || count('{') > count('}')
    };
    while is_incomplete(&body) {
        body.push('\n');
        body.push_str(lines.next()?);
    }
    Some(body)
}

/// Whether one of these functions calls the function `name`.
fn calls(functions: &[String], name: &str) -> bool {
    // The first line is the signature.
    let mut lines = functions.iter().flat_map(|function| function.lines().skip(1));
    let calls = [format!("{name}("), format!("{name}::<")];
    lines.any(|line| has_word(line, name) && calls.iter().any(|call| line.contains(call)))
}

/// Returns the errors of a call path: a missing file or function, a function that no other function
/// calls, or a file that is not reached from the earlier files.
fn call_path_errors(
    path_files: &[PathFile<'_>],
    read: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let mut found = Vec::new();
    let mut bodies: Vec<Vec<String>> = Vec::new();
    for PathFile { file, functions } in path_files {
        let contents = read(file).unwrap_or_default();
        let body = |(name, _): &(&str, bool)| {
            let body = function_source(&contents, name);
            if body.is_none() {
                found.push(format!("no {name} in {file}"));
            }
            body.unwrap_or_default()
        };
        bodies.push(functions.iter().map(body).collect());
    }
    let all = bodies.concat();
    for (index, PathFile { file, functions }) in path_files.iter().enumerate() {
        for (name, _) in functions.iter().filter(|(name, is_entry)| !is_entry && !calls(&all, name))
        {
            found.push(format!("no function of the call path calls {name} in {file}"));
        }
        let before = bodies[..index].concat();
        if !functions.iter().any(|(name, is_entry)| *is_entry || calls(&before, name)) {
            found.push(format!("{file} is not reached from the files before it"));
        }
    }
    found
}

/// Every source path that `CONTRIBUTING.md` mentions exists.
#[test]
fn paths_in_contributing_md_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("CONTRIBUTING.md")).unwrap();
    let names = page.split('`').skip(1).step_by(2);
    let paths = names.filter(|name| {
        let is_literal_path = !name.contains([' ', '$']) && !name.contains("NAME");
        is_literal_path
            && ["src/", "tests/", "examples/"].iter().any(|folder| name.starts_with(folder))
    });
    let exists = |path: &&str| root.join(path).exists() || root.join(format!("{path}.rs")).exists();
    let (existing, missing): (Vec<_>, Vec<_>) = paths.partition(exists);
    assert_eq!(missing, Vec::<&str>::new());
    assert!(existing.len() > 10);
}

#[test]
fn call_paths_match_the_call_graph() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("CONTRIBUTING.md")).unwrap();
    for (title, path_files) in call_paths(&page) {
        let limit = CALL_PATHS.iter().find(|(call_path, _)| *call_path == title);
        let (_, limit) = limit.unwrap_or_else(|| panic!("{title}: no such call path"));
        assert!(path_files.len() <= *limit, "{title}: {} files", path_files.len());
        let found = call_path_errors(&path_files, |file| fs::read_to_string(root.join(file)).ok());
        assert!(found.is_empty(), "{title}: {}", found.join("; "));
    }
}

#[test]
fn a_joining_heartbeat_looks_its_group_up_once() {
    const LOOKUPS: [&str; 4] = ["groups.key(", "groups.find(", "groups.find_mut(", "find_modern"];
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("CONTRIBUTING.md")).unwrap();
    let (_, path_files) =
        call_paths(&page).into_iter().find(|call_path| call_path.0 == JOINING_HEARTBEAT).unwrap();
    let mut found = Vec::new();
    for PathFile { file, functions } in path_files {
        let contents = fs::read_to_string(root.join(file)).unwrap();
        for (name, _) in functions {
            let body = function_source(&contents, name).unwrap().replace('\n', "");
            found.extend(LOOKUPS.iter().flat_map(|it| body.matches(it)).map(|_| name));
        }
    }
    assert_eq!(found, ["get_or_create_consumer_group"]);
}

#[test]
fn broken_call_paths_are_detected() {
    let page =
        "## How\n1. Write it.\n### A call path\n1. `a.rs`: **`begin`**, `go`\n2. `b.rs`: `end`\n";
    let read = |file: &str| match file {
        "a.rs" => Some(
            "fn begin() {\n    self.go();\n}\nfn go(\n    x: u8,\n) {\n    b::end(x)\n}\n"
                .to_owned(),
        ),
        "b.rs" => Some("pub fn end<T>(x: T) {}\nfn other() {}\n".to_owned()),
        _ => None,
    };
    let found = |page: &str| call_path_errors(&call_paths(page)[0].1, read);
    assert_eq!(call_paths(page)[0].0, "A call path");
    assert_eq!(found(page), Vec::<String>::new());
    let other = found(&page.replace("`end`", "`other`"));
    assert_eq!(other[0], "no function of the call path calls other in b.rs");
    assert_eq!(other[1], "b.rs is not reached from the files before it");
    assert_eq!(found(&page.replace("`end`", "`ending`"))[0], "no ending in b.rs");
    assert_eq!(found(&page.replace("`b.rs`", "`c.rs`"))[0], "no end in c.rs");
    assert_eq!(found(&page.replace("**", "")).len(), 2);
}
