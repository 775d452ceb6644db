//! The cluster id in `meta.properties`: Java's escapes, and the files of earlier releases.

use kafka_coordination::lifecycle::{MetaProperties, MetaPropertiesError};
use proptest::prelude::*;

/// Cluster ids, and what `Properties.store(OutputStream, String)` of Java 17 writes for them.
const WRITTEN_BY_JAVA: [(&str, &str); 11] = [
    ("", ""),
    ("north\r", r"north\r"),
    (" a b ", r"\ a b "),
    ("  ", r"\  "),
    (r"a\b\", r"a\\b\\"),
    (r"\u0041", r"\\u0041"),
    ("=a:b#c!", r"\=a\:b\#c\!"),
    ("\t\n\x0c", r"\t\n\f"),
    ("\0\x1f~\x7f", r"\u0000\u001F~\u007F"),
    ("caf\u{e9}\u{a0}", r"caf\u00E9\u00A0"),
    ("\u{3000}\u{1f600}", r"\u3000\uD83D\uDE00"),
];

/// The file with `value` unchanged in it. Releases up to 0.1.8 wrote each id that way.
fn file(value: &str) -> String {
    format!("#\ncluster.id={value}\nnode.id=2\nversion=1\n")
}

fn meta(cluster_id: &str) -> MetaProperties {
    MetaProperties { cluster_id: cluster_id.to_owned(), node_id: 2, directory_id: None }
}

#[test]
fn a_cluster_id_is_read_as_java_writes_it() {
    for (id, value) in WRITTEN_BY_JAVA {
        assert_eq!(MetaProperties::parse(&file(value)), Ok(meta(id)));
        assert_eq!(MetaProperties::parse(&file(value).replace('\n', "\r\n")), Ok(meta(id)));
    }
    // Given a `Writer`, Java leaves these characters unescaped.
    let id = "\u{3000}caf\u{e9}\x0b";
    assert_eq!(MetaProperties::parse(&file(id)), Ok(meta(id)));
}

#[test]
fn a_cluster_id_is_written_as_java_writes_it() {
    for (id, value) in WRITTEN_BY_JAVA {
        assert_eq!(meta(id).to_file(), file(value));
    }
}

#[test]
fn blanks_are_ignored_except_after_the_cluster_id() {
    let directory = "K90IZ-0DRNazJ49kCZ1EMQ";
    let content = format!(
        " version = 1 \nnode.id:\t2\t\ndirectory.id={directory} \ncluster.id = \tc\\u00e9 \r"
    );
    let parsed = MetaProperties::parse(&content).unwrap();
    assert_eq!((parsed.cluster_id.as_str(), parsed.node_id), ("c\u{e9} ", 2));
    assert_eq!(parsed.directory_id.unwrap().to_string(), directory);
}

#[test]
fn each_separator_and_line_end_of_java_is_read() {
    let directory = "K90IZ-0DRNazJ49kCZ1EMQ";
    let properties = [
        ("version", "1"),
        ("directory.id", directory),
        ("cluster.id", "a b=c"),
        ("node.id", "2"),
        ("node.ids", "3"),
    ];
    for separator in ["=", ":", " ", "\t", "\x0c", "  ", " = ", "\t: "] {
        for line_end in ["\n", "\r\n", "\r"] {
            let lines = properties.map(|(key, value)| format!("{key}{separator}{value}"));
            // An editor may add another kind of line end.
            let content = format!("#{line_end}{}\n", lines.join(line_end));
            let parsed = MetaProperties::parse(&content).expect(&content);
            assert_eq!((parsed.cluster_id.as_str(), parsed.node_id), ("a b=c", 2), "{content:?}");
            assert_eq!(parsed.directory_id.expect(&content).to_string(), directory);
        }
    }
}

#[test]
fn a_directory_id_without_a_value_does_not_count_as_missing() {
    let error = MetaPropertiesError::Property { property: "directory.id" };
    assert_eq!(MetaProperties::parse(&(file("c") + "directory.id")), Err(error));
}

/// After a mistyped `--cluster-id`, the example broker could run on such a file with the right id.
#[test]
fn a_backslash_that_starts_no_escape_is_dropped() {
    for value in [r"\-Wl4", r"ab\", r"a\user", r"\u", r"\u123", r"\u+123", "\\u123\u{e9}"] {
        assert_eq!(MetaProperties::parse(&file(value)), Ok(meta(&value.replace('\\', ""))));
    }
}

#[test]
fn a_missing_cluster_id_or_half_of_a_surrogate_pair_is_an_error() {
    for content in [file("c").replace("cluster.id", "#cluster.id"), file(r"\uD83D")] {
        let error = MetaPropertiesError::Property { property: "cluster.id" };
        assert_eq!(MetaProperties::parse(&content), Err(error));
    }
    let content = file("c") + r"directory.id=\uD83D";
    let error = MetaPropertiesError::Property { property: "directory.id" };
    assert_eq!(MetaProperties::parse(&content), Err(error));
}

#[test]
fn an_id_matches_only_itself_and_the_error_shows_all_of_it() {
    assert_eq!(meta("").verify("", 2), Ok(()));
    assert!(meta("").verify("c", 2).is_err() && meta("c").verify("", 2).is_err());
    let error = meta("north\r").verify("north", 2).unwrap_err();
    assert_eq!(error.to_string(), r"meta.properties belongs to node 2 of cluster north\r");
}

proptest! {
    #![proptest_config(crate::seed::cases(512))]

    #[test]
    fn any_cluster_id_is_read_back_from_ascii(id in r"(?s)([\\ \r\nu0=#]|.){0,12}") {
        let content = meta(&id).to_file();
        prop_assert!(content.is_ascii());
        prop_assert_eq!(MetaProperties::parse(&content), Ok(meta(&id)));
    }

    /// Those releases read an id back if it had no backslash, no line feed, and no blank at an end.
    #[test]
    fn a_file_of_an_earlier_release_keeps_its_id(
        id in r"[^\s\\](([ \t\r=:#!u]|[^\n\\]){0,10}[^\s\\])?",
    ) {
        prop_assert_eq!(MetaProperties::parse(&file(&id)), Ok(meta(&id)));
    }
}
