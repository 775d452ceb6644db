//! `meta.properties`: the cluster, node and directory ids, in Kafka's format.

use super::{disk, replace};
use kafka_coordination::kraft::voters::DirectoryId;
use std::collections::HashMap;
use std::io;
use std::path::Path;

const FILE: &str = "meta.properties";
const VERSION: &str = "1";

/// The identity of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_field_names, reason = "the names of the properties")]
pub(crate) struct MetaProperties {
    pub(crate) cluster_id: String,
    pub(crate) node_id: i32,
    pub(crate) directory_id: DirectoryId,
}

impl MetaProperties {
    /// Reads the file, if the directory is formatted.
    pub(super) fn read(root: &Path) -> io::Result<Option<Self>> {
        let path = root.join(FILE);
        let Some(content) = disk::read(&path)? else { return Ok(None) };
        // Java reads such files as Latin-1. Some editors add the byte order mark of UTF-8.
        let content = content.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&content);
        let content: String = content.iter().copied().map(char::from).collect();
        let meta = Self::parse(&content).map_err(|error| disk::corrupt_file_error(&path, error))?;
        Ok(Some(meta))
    }

    pub(super) fn write(&self, root: &Path) -> io::Result<()> {
        let Self { cluster_id, node_id, directory_id } = self;
        let content = format!(
            "#\ncluster.id={cluster_id}\ndirectory.id={directory_id}\nnode.id={node_id}\nversion={VERSION}\n"
        );
        replace(&root.join(FILE), content.as_bytes())
    }

    fn parse(content: &str) -> Result<Self, String> {
        let properties = properties(content)?;
        let get =
            |key: &str| properties.get(key).map(|it| it.trim()).ok_or_else(|| format!("no {key}"));
        if get("version")? != VERSION {
            return Err(format!("version {} is not known", get("version")?));
        }
        Ok(Self {
            cluster_id: get("cluster.id")?.to_owned(),
            node_id: get("node.id")?.parse().map_err(|error| format!("node.id: {error}"))?,
            directory_id: get("directory.id")?
                .parse()
                .map_err(|error| format!("directory.id: {error}"))?,
        })
    }
}

/// Parses the format of `java.util.Properties`, in which the last value of a key wins.
fn properties(content: &str) -> Result<HashMap<String, String>, String> {
    let content = content.replace("\r\n", "\n");
    let mut lines = content.split(['\n', '\r']).map(str::trim_ascii_start);
    let mut properties = HashMap::new();
    while let Some(first) = lines.find(|line| !line.is_empty() && !line.starts_with(['#', '!'])) {
        let mut line = first.to_owned();
        // An odd number of backslashes at its end continues a line.
        while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line.push_str(lines.next().unwrap_or_default());
        }
        let is_separator =
            |character: char| character.is_ascii_whitespace() || "=:".contains(character);
        let (key, rest) = unescape(&line, is_separator)?;
        let rest = rest.trim_ascii_start();
        let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_ascii_start();
        properties.insert(key, unescape(rest, |_| false)?.0);
    }
    Ok(properties)
}

/// Unescapes up to the first unescaped character for which `is_delimiter` is true. Also returns the
/// remaining input.
fn unescape(mut rest: &str, is_delimiter: impl Fn(char) -> bool) -> Result<(String, &str), String> {
    let mut string = String::new();
    loop {
        let mut characters = rest.chars();
        let character = match characters.next().filter(|character| !is_delimiter(*character)) {
            None => return Ok((string, rest)),
            Some('\\') => match characters.next().unwrap_or_default() {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                'u' => {
                    let digits: String = characters.by_ref().take(4).collect();
                    let unit = u32::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 4);
                    let unit = unit.ok_or_else(|| format!("a malformed escape \\u{digits}"))?;
                    char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER)
                }
                other => other,
            },
            Some(character) => character,
        };
        string.push(character);
        rest = characters.as_str();
    }
}
