//! The links of the pages lead to files and headings that exist, and so do the paths of pages that
//! the sources name.

use super::{deviations, files, numbered_lines, pages};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The numbered lines of a page that are not in a code block.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_in_block = false;
    numbered_lines(page).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_in_block ^= is_fence;
        !is_in_block && !is_fence
    })
}

/// The targets of the inline links in a line, or the target of its link definition.
fn targets(line: &str) -> Vec<String> {
    let text: String = line.split('`').step_by(2).collect();
    let definition = text.strip_prefix('[').and_then(|it| it.split_once(']')?.1.strip_prefix(": "));
    let starts = text.split("](").skip(1).chain(definition);
    starts.filter_map(|it| it.split([')', ' ']).next()).map(String::from).collect()
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (_, line) in prose(page).filter(|(_, line)| line.starts_with('#')) {
        let Some(heading) = line.trim_start_matches('#').strip_prefix(' ') else { continue };
        let mut text = heading.trim().to_owned();
        for target in targets(heading) {
            text = text.replace(&format!("]({target})"), "");
        }
        let mut anchor = text.to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut unique, mut repeats) = (anchor.clone(), 0);
        while !found.insert(unique) {
            repeats += 1;
            unique = format!("{anchor}-{repeats}");
        }
    }
    found
}

/// The relative links that lead nowhere, with their line numbers. `path` is that of the page, from
/// the repository's root.
fn broken_links(path: &Path, page: &str) -> Vec<(usize, String)> {
    let is_broken = |target: &str| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        if file.is_empty() {
            return !anchors(page).contains(anchor);
        }
        let file = root().join(path).with_file_name(file);
        if anchor.is_empty() || file.extension().is_none_or(|it| it != "md") {
            return !file.exists();
        }
        !fs::read_to_string(file).is_ok_and(|other| anchors(&other).contains(anchor))
    };
    prose(page)
        .flat_map(|(number, line)| targets(line).into_iter().map(move |it| (number, it)))
        .filter(|(_, target)| !target.contains(':') && is_broken(target))
        .collect()
}

/// The pages that a line of a source names from the repository's root, and that do not exist.
/// `NAME` is a placeholder.
fn missing_pages(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| Path::new(word).extension().is_some_and(|it| it == "md"))
        .filter(|word| !word.contains("NAME"))
        .filter(|word| {
            let folders = [".ci/", "benches/", "crates/", "docs/", "examples/", "fuzz/", "tests/"];
            folders.iter().any(|folder| word.starts_with(folder)) && !root().join(word).exists()
        })
}

#[test]
fn each_link_leads_to_a_file_and_a_heading() {
    let mut broken = Vec::new();
    for (path, page) in pages() {
        for (number, target) in broken_links(&path, &page) {
            broken.push(format!("{}:{number}: {target}", path.display()));
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn each_page_that_a_source_names_exists() {
    let mut missing = Vec::new();
    for (path, contents) in ["rs", "py"].into_iter().flat_map(|it| files(root(), it)) {
        for (number, line) in numbered_lines(&contents) {
            let named = missing_pages(line);
            missing.extend(named.map(|page| format!("{}:{number}: {page}", path.display())));
        }
    }
    assert!(missing.is_empty(), "missing pages:\n{}", missing.join("\n"));
}

#[test]
fn the_manual_stays_short() {
    let manual = pages().into_iter().filter(|(path, _)| path.starts_with("docs"));
    // Nobody reads these tables from the top, and each new deviation must get its row.
    let manual =
        manual.filter(|(path, _)| !deviations::PAGES.map(Path::new).contains(&path.as_path()));
    let words: usize = manual.map(|(_, page)| page.split_whitespace().count()).sum();
    assert!(words <= 26_000, "`docs` has {words} words: move what concerns one package beside it");
}

#[test]
fn broken_links_and_anchors_are_detected() {
    let page = "# A `b_c`: [d](#a-b_c-d)\n## Twice\n## Twice\n\
        [a](../CONTRIBUTING.md#rules), [`b`](../src), [c](#twice-1), [d](https://example.org)\n\
        [a](gone.md), [b](../CONTRIBUTING.md#gone), [c](#twice-2), [d](#comment), `[e](span.md)`\n\
        ```sh\n# comment\n[a](block.md)\n```\n\
        [label]: gone.rs\n";
    let expected = [
        (5, "gone.md"),
        (5, "../CONTRIBUTING.md#gone"),
        (5, "#twice-2"),
        (5, "#comment"),
        (10, "gone.rs"),
    ];
    let found = broken_links(Path::new("docs/page"), page);
    assert_eq!(found, expected.map(|(number, target)| (number, target.to_owned())));
}

#[test]
fn missing_pages_are_detected() {
    // In two parts, since this file is a source too.
    let gone = concat!("docs/", "gone.md");
    let line = format!("// `tests/README.md` and `../{gone}` are not reported, but {gone}.");
    assert_eq!(missing_pages(&line).collect::<Vec<_>>(), [gone]);
}
