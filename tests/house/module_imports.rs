//! The submodules of `group` have no import cycle, and the shared submodules import no group type.
//! The folders of `producer` import each other as `docs/architecture.md` says.

use super::{library_lines, source_files};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The submodules that each submodule imports. A submodule is a file or a directory in a module.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns the direct children of `parent` that a file refers to. `path` is relative to its folder.
fn imported(parent: &str, path: &Path, contents: &str) -> BTreeSet<String> {
    let module = path.with_extension("");
    let depth = module.components().count() - usize::from(module.ends_with("mod"));
    let prefixes = [format!("crate::{parent}::"), "super::".repeat(depth)];
    let mut names = BTreeSet::new();
    for (_, line) in library_lines(contents) {
        for (at, prefix) in prefixes.iter().flat_map(|prefix| line.match_indices(prefix.as_str())) {
            let rest = &line[at + prefix.len()..];
            let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
            names.insert(rest[..end.unwrap_or(rest.len())].to_owned());
        }
    }
    names
}

fn imports_of(parent: &str) -> Imports {
    let mut imports = Imports::new();
    for (path, contents) in source_files() {
        let Ok(path) = path.strip_prefix(parent) else { continue };
        let submodule = path.iter().next().unwrap().to_str().unwrap().trim_end_matches(".rs");
        if submodule != "mod" && !path.ends_with("tests.rs") {
            let others =
                imported(parent, path, &contents).into_iter().filter(|name| name != submodule);
            imports.entry(submodule.to_owned()).or_default().extend(others);
        }
    }
    imports
}

/// Returns the transitive imports of a submodule.
fn transitive_imports<'a>(imports: &'a Imports, submodule: &'a str) -> BTreeSet<&'a str> {
    let (mut reached, mut next) = (BTreeSet::new(), vec![submodule]);
    while let Some(submodule) = next.pop() {
        let names = imports.get(submodule).into_iter().flatten().map(String::as_str);
        next.extend(names.filter(|&name| reached.insert(name)));
    }
    reached
}

#[test]
fn group_submodules_have_no_import_cycle() {
    let imports = imports_of("group");
    for (submodule, names) in &imports {
        // Importing a re-export of `group` would hide which submodule the name comes from.
        let reexport = names.iter().find(|name| !imports.contains_key(*name));
        assert_eq!(reexport, None, "group::{submodule} must import this from its submodule");
        assert!(
            !transitive_imports(&imports, submodule).contains(submodule.as_str()),
            "group::{submodule} imports itself"
        );
    }
}

#[test]
fn shared_group_submodules_import_no_group_type() {
    let imports = imports_of("group");
    assert!(transitive_imports(&imports, "consumer").is_superset(&["modern", "runtime"].into()));
    assert!(transitive_imports(&imports, "offsets").contains("runtime"));
    for submodule in ["runtime", "modern", "offsets", "assignor"] {
        for group_type in ["classic", "consumer", "streams"] {
            assert!(
                !transitive_imports(&imports, submodule).contains(group_type),
                "{submodule} imports {group_type}"
            );
        }
    }
}

#[test]
fn the_folders_of_producer_import_one_way() {
    let imports = imports_of("producer");
    let found = |folder: &str| Vec::from_iter(&imports[folder]);
    assert_eq!(found("queue"), ["arrival", "partition", "rules", "state"]);
    assert_eq!(found("partition"), ["arrival", "rules", "state"]);
    assert_eq!(found("state"), ["rules"]);
    assert_eq!(found("arrival"), ["rules"]);
    assert!(found("rules").is_empty());
}

#[test]
fn import_cycles_are_detected() {
    let found = |path: &str, contents| Vec::from_iter(imported("group", Path::new(path), contents));
    assert_eq!(found("a/b.rs", "use super::c::X;\nuse crate::group::d::Y;\n"), ["d"]);
    assert_eq!(found("a/b.rs", "fn f() -> super::super::c::X;\n// crate::group::d\n"), ["c"]);
    assert_eq!(found("a/mod.rs", "use super::c::X;\nuse crate::group_record::Y;\n"), ["c"]);
    assert_eq!(found("a.rs", "use super::{c, d};\n"), [""]);
    let edges = [("a", "b"), ("b", "c"), ("c", "a"), ("d", "a")];
    let imports = edges.map(|(from, to)| (from.to_owned(), [to.to_owned()].into())).into();
    assert!(transitive_imports(&imports, "a").contains("a"));
    assert!(!transitive_imports(&imports, "d").contains("d"));
}
