//! `meta.properties` and `.kafka_cleanshutdown`, the two files in each log directory of a broker,
//! in Kafka's formats.

use crate::log_directory::LogDirectoryId;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use thiserror::Error;

/// `meta.properties`: the node and the cluster that a log directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the properties of version 1")]
pub struct MetaProperties {
    /// `cluster.id`. Kafka's tool takes any string for it, even the empty one.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: i32,
    /// `directory.id`. If it is missing, the broker generates an id and rewrites the file.
    pub directory_id: Option<LogDirectoryId>,
}

/// Why a `meta.properties` cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the message of each variant explains it")]
#[non_exhaustive]
pub enum MetaPropertiesError {
    #[error("meta.properties has no valid {property}")]
    Property { property: &'static str },
    #[error("meta.properties belongs to node {node_id} of cluster {}", .cluster_id.escape_debug())]
    Owner { cluster_id: String, node_id: i32 },
}

impl MetaProperties {
    /// The file's name.
    pub const FILE: &'static str = "meta.properties";

    /// Parses the file, with one property on each line. Version 0, which a broker with `ZooKeeper`
    /// wrote, has `broker.id` in place of `node.id`. The cluster id has the escapes of Java's
    /// `Properties`, and blanks after it belong to it.
    ///
    /// # Errors
    /// [`MetaPropertiesError::Property`].
    pub fn parse(content: &str) -> Result<Self, MetaPropertiesError> {
        // The files of earlier releases start so, and may have a carriage return within the id.
        let line_ends: &[char] =
            if content.starts_with("#\ncluster.id=") { &['\n'] } else { &['\n', '\r'] };
        let escaped = |key: &str| {
            let mut properties = content.split(line_ends).map(split_property);
            Some(properties.rfind(|(name, _)| *name == key)?.1)
        };
        // Java escapes the padding of a directory id.
        let get = |key| Some(escaped(key)?.trim().replace('\\', ""));
        let invalid = |property| MetaPropertiesError::Property { property };
        let node_key = match get("version").as_deref() {
            Some("0") => "broker.id",
            Some("1") => "node.id",
            _ => return Err(invalid("version")),
        };
        let cluster_id = escaped("cluster.id").and_then(unescape);
        let node_id = get(node_key).and_then(|id| id.parse().ok()).filter(|&id| id >= 0);
        let directory_id = get("directory.id").map(|id| {
            let id = LogDirectoryId::parse(&id).filter(|id| !id.is_reserved());
            id.ok_or_else(|| invalid("directory.id"))
        });
        Ok(Self {
            cluster_id: cluster_id.ok_or_else(|| invalid("cluster.id"))?,
            node_id: node_id.ok_or_else(|| invalid(node_key))?,
            directory_id: directory_id.transpose()?,
        })
    }

    /// The file's content. It is ASCII, since Kafka reads the file as Latin-1.
    pub fn to_file(&self) -> String {
        let Self { cluster_id, node_id, directory_id } = self;
        let cluster_id = escape(cluster_id);
        let directory = directory_id.map(|id| format!("directory.id={id}\n")).unwrap_or_default();
        format!("#\ncluster.id={cluster_id}\n{directory}node.id={node_id}\nversion=1\n")
    }

    /// Checks that the directory belongs to this broker. If it does not, the broker must not start.
    ///
    /// # Errors
    /// [`MetaPropertiesError::Owner`].
    pub fn verify(&self, cluster_id: &str, node_id: i32) -> Result<(), MetaPropertiesError> {
        if self.cluster_id == cluster_id && self.node_id == node_id {
            return Ok(());
        }
        Err(MetaPropertiesError::Owner {
            cluster_id: self.cluster_id.clone(),
            node_id: self.node_id,
        })
    }
}

/// Splits a line into its key and value. As in Java, blanks may take the place of `=` or `:`.
fn split_property(line: &str) -> (&str, &str) {
    let line = line.trim_start().trim_end_matches('\r');
    let key_end = line.find(|it: char| matches!(it, '=' | ':') || it.is_whitespace());
    let (key, rest) = line.split_at(key_end.unwrap_or(line.len()));
    (key, rest.trim_start().strip_prefix(['=', ':']).unwrap_or(rest).trim_ascii_start())
}

/// The letters that stand for a control character after a backslash.
const ESCAPES: [(char, char); 4] = [('t', '\t'), ('n', '\n'), ('f', '\x0c'), ('r', '\r')];

/// Escapes a value as Java's `Properties` does for a stream of bytes.
fn escape(value: &str) -> String {
    let units = value.encode_utf16().enumerate().map(|(index, unit)| {
        let character = char::from_u32(unit.into()).unwrap_or(char::REPLACEMENT_CHARACTER);
        match (index, character, ESCAPES.iter().find(|it| it.1 == character)) {
            (_, _, Some((letter, _))) => format!(r"\{letter}"),
            (0, ' ', _) | (_, '\\' | '=' | ':' | '#' | '!', _) => format!(r"\{character}"),
            (_, ' '..='~', _) => character.into(),
            _ => format!(r"\u{unit:04X}"),
        }
    });
    units.collect()
}

/// Reverses [`escape`]. Returns `None` for half of a surrogate pair. A backslash that starts no
/// escape is dropped, also at the end or in a malformed `\u`: earlier releases wrote ids unescaped.
fn unescape(value: &str) -> Option<String> {
    let (mut units, mut characters) = (Vec::new(), value.chars());
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            let Some(letter) = characters.next() else { break };
            let mut rest = characters.clone();
            let unit = (0..4).try_fold(0, |sum, _| Some(sum * 16 + rest.next()?.to_digit(16)?));
            if let ('u', Some(unit)) = (letter, unit) {
                units.push(unit.try_into().ok()?);
                characters = rest;
                continue;
            }
            character = ESCAPES.iter().find(|it| it.0 == letter).map_or(letter, |it| it.1);
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

/// `.kafka_cleanshutdown`: marks that the broker incarnation with this epoch flushed all records to
/// disk.
///
/// Write and sync this file after all logs are synced. Delete it, durably, before any log is
/// written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the field of version 0")]
pub struct CleanShutdown {
    /// The broker's epoch.
    pub broker_epoch: i64,
}

impl CleanShutdown {
    /// The file's name.
    pub const FILE: &'static str = ".kafka_cleanshutdown";

    /// Parses the file. Returns `None` for a corrupt file, which counts as an unclean shutdown.
    pub fn parse(content: &str) -> Option<Self> {
        let fields = content.trim().strip_prefix('{')?.strip_suffix('}')?;
        let get = |key: &str| {
            let mut fields = fields.split(',').filter_map(|field| field.split_once(':'));
            fields.rfind(|(name, _)| name.trim() == key)?.1.trim().parse::<i64>().ok()
        };
        get("\"version\"").filter(|&version| version == 0)?;
        Some(Self { broker_epoch: get("\"brokerEpoch\"").filter(|&epoch| epoch >= 0)? })
    }

    /// The file's content.
    pub fn to_file(self) -> String {
        format!("{{\"version\":0,\"brokerEpoch\":{}}}", self.broker_epoch)
    }

    /// Returns the previous broker epoch for a registration, given the clean shutdown file of each
    /// log directory. Returns `None` unless every directory has the file, with the same epoch.
    /// Without a previous epoch, the controller removes the broker from the eligible leader
    /// replicas of all partitions.
    pub fn previous_epoch(files: impl IntoIterator<Item = Option<Self>>) -> Option<i64> {
        let mut files = files.into_iter();
        let first = files.next()??;
        files.all(|file| file == Some(first)).then_some(first.broker_epoch)
    }
}
