//! Each deliberate difference from Kafka has a `Deviation:` comment in the source and a row in
//! one of the [`PAGES`], and each row names items and tests that exist.

use super::{numbered_lines, rust_files, source_files};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The pages that list the deviations.
pub(super) const PAGES: [&str; 2] = ["docs/deviations.md", "docs/deviations-edge-cases.md"];

/// The marker of a deviation in a comment.
const DEVIATION_MARKER: &str = "Deviation:";

/// The name of the function, type, constant, module, variant or field that a line defines.
fn defined_name(line: &str) -> Option<&str> {
    const KEYWORDS: [&str; 12] = [
        "pub",
        "const",
        "async",
        "fn",
        "struct",
        "enum",
        "trait",
        "type",
        "static",
        "mod",
        "mut",
        "macro_rules!",
    ];
    let mut rest = line.trim_start();
    loop {
        let word = rest.split(|c: char| c.is_whitespace() || c == '(').next()?;
        if !KEYWORDS.contains(&word) {
            break;
        }
        rest = rest.get(word.len()..)?;
        if let Some(path) = rest.strip_prefix('(') {
            rest = path.split_once(')')?.1;
        }
        rest = rest.trim_start();
    }
    let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
    rest.get(..end).filter(|name| !name.is_empty())
}

/// The name of the module that a file defines.
fn module(path: &Path) -> String {
    let stem = path.file_stem().unwrap_or_default();
    let folder = path.parent().and_then(Path::file_name).filter(|_| stem == "mod");
    folder.unwrap_or(stem).to_string_lossy().into_owned()
}

/// Returns the name of the item that the doc comment in line `at` documents, or of the function
/// that contains a `//` comment.
fn commented_item(path: &Path, contents: &str, at: usize) -> String {
    let lines: Vec<&str> = contents.lines().map(str::trim_start).collect();
    let (before, after) = lines.split_at(at);
    let line = before.last().copied().unwrap_or_default();
    if line.starts_with("//!") {
        return module(path);
    }
    if !line.starts_with("///") {
        let function = before.iter().rev().find(|line| {
            let restricted = line.strip_prefix("pub(").and_then(|line| line.split_once(')'));
            let head = restricted.map_or(**line, |(_, rest)| rest).split('(').next();
            !line.starts_with("//") && super::has_word(head.unwrap_or_default(), "fn")
        });
        return function.and_then(|line| defined_name(line)).unwrap_or_default().to_owned();
    }
    let mut is_in_attribute = false;
    let item = after.iter().find(|line| {
        is_in_attribute |= line.starts_with("#[");
        let is_item = !is_in_attribute && !line.starts_with("//");
        is_in_attribute &= !line.ends_with(']');
        is_item
    });
    item.and_then(|line| defined_name(line)).unwrap_or_default().to_owned()
}

/// Returns the top-level module, the item and the location of each `Deviation:` comment in `src`.
fn deviation_comments() -> Vec<(String, String, String)> {
    let mut found = Vec::new();
    for (path, contents) in source_files() {
        let module = path.components().next().map(|it| it.as_os_str().to_string_lossy());
        let module = module.unwrap_or_default().trim_end_matches(".rs").to_owned();
        for (number, line) in numbered_lines(&contents) {
            if line.trim_start().starts_with("//") && line.contains(DEVIATION_MARKER) {
                let name = commented_item(&path, &contents, number);
                found.push((module.clone(), name, format!("src/{}:{number}", path.display())));
            }
        }
    }
    found
}

/// A table row of one of the [`PAGES`], with the module that its heading names.
struct Row<'a> {
    module: &'a str,
    /// What Kafka does.
    kafka: &'a str,
    why: &'a str,
    /// The last segment of each path in the column "where".
    items: Vec<&'a str>,
    tests: &'a str,
}

fn code_spans(markdown: &str) -> impl Iterator<Item = &str> {
    markdown.split('`').skip(1).step_by(2)
}

fn rows(page: &str) -> Vec<Row<'_>> {
    let (mut module, mut found) = ("", Vec::new());
    for line in page.lines() {
        if line.starts_with('#') {
            module = code_spans(line).next().unwrap_or_default();
        }
        let Some(cells) = line.strip_prefix('|').and_then(|it| it.strip_suffix('|')) else {
            continue;
        };
        match cells.split('|').map(str::trim).collect::<Vec<_>>()[..] {
            ["Kafka" | "---", ..] => {}
            [kafka, _, why, items, tests] => {
                let items = code_spans(items).filter_map(|it| it.rsplit("::").next()).collect();
                found.push(Row { module, kafka, why, items, tests });
            }
            _ => assert!(module.is_empty(), "a row needs five columns: {line}"),
        }
    }
    found
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The contents of all [`PAGES`].
fn pages() -> String {
    PAGES.map(|page| fs::read_to_string(root().join(page)).unwrap()).concat()
}

/// The names of all functions that have the attribute `#[test]`.
fn test_functions() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (_, contents) in
        ["src", "tests", "examples", "crates"].iter().flat_map(|it| rust_files(&root().join(it)))
    {
        for after in contents.split("#[test]\n").skip(1) {
            let function = after.lines().find(|line| line.trim_start().starts_with("fn "));
            found.extend(function.and_then(defined_name).map(str::to_owned));
        }
    }
    found
}

/// Whether the conformance test vectors in `folder` have a scenario with this label, or their pins
/// (recorded hashes of results) have a rule with this name.
fn has_vectors(folder: &str, label: &str) -> bool {
    let contains = |path: &Path, string: String| {
        fs::read_to_string(path).is_ok_and(|contents| contents.contains(&string))
    };
    let pins = root().join(format!("tests/conformance/pins/{folder}.txt"));
    let vectors = fs::read_dir(root().join("tests/golden").join(folder)).into_iter().flatten();
    contains(&pins, format!("rule {label}:"))
        || vectors
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.extension().is_some_and(|extension| extension == "jsonl"))
            .any(|path| contains(&path, format!("\"{label}\"")))
}

#[test]
fn each_deviation_has_a_row() {
    let pages = pages();
    let rows = rows(&pages);
    let mut missing: Vec<String> = Vec::new();
    for (module, name, location) in deviation_comments() {
        if !rows.iter().any(|row| row.module == module && row.items.contains(&name.as_str())) {
            missing.push(format!("no row under `{module}` for `{name}` ({location})"));
        }
    }
    let mut defined = BTreeSet::new();
    for (path, contents) in source_files() {
        defined.extend(contents.lines().filter_map(defined_name).map(str::to_owned));
        defined.insert(module(&path));
    }
    for row in &rows {
        for name in row.items.iter().filter(|name| !defined.contains(**name)) {
            missing.push(format!("no item `{name}`, which a row under `{}` names", row.module));
        }
    }
    assert!(missing.is_empty(), "{PAGES:?}:\n{}", missing.join("\n"));
}

#[test]
fn each_deviation_has_a_reason_and_a_test() {
    let (pages, functions) = (pages(), test_functions());
    let mut missing: Vec<String> = Vec::new();
    for Row { kafka, why, items, tests, .. } in rows(&pages) {
        if why.is_empty() || items.is_empty() || code_spans(tests).next().is_none() {
            missing.push(format!("no reason, item or test: {kafka}"));
        }
        let exists = |test: &str| match test.split_once(": ") {
            Some((folder, label)) => has_vectors(folder, label),
            None => functions.contains(test),
        };
        let unknown = code_spans(tests).filter(|test| !exists(test));
        missing.extend(unknown.map(|test| format!("no test `{test}`: {kafka}")));
    }
    assert!(missing.is_empty(), "{PAGES:?}:\n{}", missing.join("\n"));
}

#[test]
fn deviation_comments_rows_and_tests_are_parsed() {
    let name = |path: &str, contents: &str| {
        let at = contents.lines().position(|line| line.contains(DEVIATION_MARKER)).unwrap() + 1;
        commented_item(Path::new(path), contents, at)
    };
    let contents = "/// Deviation: a.\n///\n/// More.\n#[error(\n    \"text\"\n)]\n#[must_use]\npub(super) const fn go(\n";
    assert_eq!(name("fetch/cache.rs", contents), "go");
    assert_eq!(name("a.rs", "/// `Deviation:` a.\nZero,\n"), "Zero");
    assert_eq!(
        name("a.rs", "    /// A. Deviation: b.\n    pub limit_ms: Option<i64>,\n"),
        "limit_ms"
    );
    assert_eq!(name("a/b.rs", "//! Deviation: a.\nmod x;\n"), "b");
    assert_eq!(name("a/mod.rs", "//! Deviation: a.\nmod x;\n"), "a");
    let contents = "pub fn outer() {\n    let fnord = 1;\n    // Deviation: a.\n    if x {}\n}\nfn next() {}\n";
    assert_eq!(name("a.rs", contents), "outer");
    let page = "### `a`: b\n| Kafka | here | why | where | test |\n| --- |\n| b | `c` | | `D::e`, `f` | `g` |";
    let [row] = &rows(page)[..] else { panic!("one row") };
    assert_eq!((row.module, row.why, &row.items[..], row.tests), ("a", "", &["e", "f"][..], "`g`"));
    assert!(has_vectors("transactions", "X-1") && !has_vectors("transactions", "X-0"));
    assert!(!test_functions().contains("test_functions"));
}
