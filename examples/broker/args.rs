//! The command line. The doc comments of the fields are its help.

use crate::faults::Share;
use crate::settings::group::DEFAULT_HEARTBEAT_MS;
use clap::{ArgAction, Parser, value_parser};
use std::path::PathBuf;

const NAME: &str = "kafka-coordination-broker";

const NETWORK: &str = "Network";
const TOPICS: &str = "Topics";
const STORAGE: &str = "Storage";
const CONSUMERS: &str = "Consumers";
const OUTPUT: &str = "Output";
const TESTING: &str = "Testing clients and the broker";

const AFTER_HELP: &str = "\
A SIZE is a number of bytes, or has a suffix K, M, G or T for a power of 1024.

Examples:
  kafka-coordination-broker --topic demo:12 --data-dir data
  seq 1000 | kcat -b 127.0.0.1:9092 -P -t demo
  kcat -b 127.0.0.1:9092 -C -t demo -e
  kcat -b 127.0.0.1:9092 -G readers -X auto.offset.reset=earliest demo

Signals:
  Ctrl-C and SIGTERM stop the broker. Unless standard output is a terminal, it
  then prints its counters as `stats {json}`. SIGUSR1 prints them at any time.";

/// A Kafka-compatible broker in one process. Records are in memory; with
/// --data-dir they are in files too, and survive a restart or a kill.
#[derive(Clone, Debug, Parser)]
#[command(name = NAME, bin_name = NAME, version, after_help = AFTER_HELP)]
#[command(verbatim_doc_comment, next_line_help = true, args_override_self = true)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
#[allow(clippy::doc_markdown, reason = "the doc comments are printed as plain text")]
pub(crate) struct Args {
    /// Where to listen; port 0 picks a free one
    #[arg(long, help_heading = NETWORK, value_name = "[HOST:]PORT")]
    #[arg(default_value = "127.0.0.1:9092", value_parser = listen_address)]
    pub(crate) listen: String,
    /// Address that clients must connect to, as behind a port mapping
    /// [default: the local address of each connection]
    #[arg(long, alias = "advertise", help_heading = NETWORK, verbatim_doc_comment)]
    #[arg(value_name = "HOST:PORT", value_parser = endpoint)]
    pub(crate) advertised: Option<Endpoint>,
    /// Most connections at once, within `ulimit -n`
    #[arg(long, help_heading = NETWORK, value_name = "N", default_value_t = 10_000)]
    pub(crate) connections: usize,

    /// Create this topic at the start; may be repeated
    #[arg(long = "topic", help_heading = TOPICS, value_name = "NAME[:PARTITIONS]")]
    #[arg(value_parser = topic, allow_hyphen_values = true)]
    pub(crate) topics: Vec<(String, Option<i32>)>,
    /// Create topics that clients ask for
    #[arg(long, help_heading = TOPICS, value_name = "on|off", default_value = "on")]
    #[arg(action = ArgAction::Set, value_parser = on_or_off)]
    pub(crate) auto_create: bool,
    /// Partitions of a topic that is created without a count
    #[arg(long, help_heading = TOPICS, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = partitions)]
    pub(crate) partitions: i32,

    /// Keep topics, records, groups and transactions in this directory
    #[arg(long, help_heading = STORAGE, value_name = "DIR", allow_hyphen_values = true)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Memory for records; new ones are refused when it is full
    /// [default: half of the machine's memory]
    #[arg(long, help_heading = STORAGE, verbatim_doc_comment)]
    #[arg(value_name = "SIZE", value_parser = size::<usize>)]
    pub(crate) memory_bytes: Option<usize>,
    /// Bytes to keep of each partition; the oldest records are deleted.
    /// Topics can override it with `retention.bytes` [default: no limit]
    #[arg(long, help_heading = STORAGE, verbatim_doc_comment)]
    #[arg(value_name = "SIZE", value_parser = size::<usize>)]
    pub(crate) retention_bytes: Option<usize>,
    /// Segment size; each has a producer snapshot
    #[arg(long, help_heading = STORAGE, value_name = "SIZE", default_value = "1M")]
    #[arg(value_parser = size::<u64>)]
    pub(crate) segment_bytes: u64,
    /// How often retention is enforced
    #[arg(long = "retention-check", help_heading = STORAGE, value_name = "MS")]
    #[arg(default_value_t = 300_000, value_parser = value_parser!(i32).range(0..))]
    pub(crate) retention_check_ms: i32,
    /// How often compacted topics are cleaned
    #[arg(long = "compaction-check", help_heading = STORAGE, value_name = "MS")]
    #[arg(default_value_t = 15_000, value_parser = value_parser!(i32).range(0..))]
    pub(crate) compaction_check_ms: i32,

    /// Most fetch sessions in the cache
    #[arg(long, help_heading = CONSUMERS, value_name = "N", default_value_t = 1_000)]
    pub(crate) sessions: u32,
    /// How long an empty classic group waits for more members
    #[arg(long = "rebalance-delay", help_heading = CONSUMERS, value_name = "MS")]
    #[arg(default_value_t = 3_000, value_parser = value_parser!(i32).range(0..))]
    pub(crate) rebalance_delay_ms: i32,
    /// Heartbeat interval with group.protocol=consumer
    #[arg(long = "heartbeat", help_heading = CONSUMERS, value_name = "MS")]
    #[arg(default_value_t = DEFAULT_HEARTBEAT_MS, value_parser = heartbeat)]
    pub(crate) heartbeat_ms: i32,

    /// Log debug events too. RUST_LOG overrides this, for example
    /// RUST_LOG=info,kafka_coordination::group=debug
    #[arg(short, long, help_heading = OUTPUT, verbatim_doc_comment)]
    pub(crate) verbose: bool,
    /// Print a line of counters once a second
    #[arg(long, help_heading = OUTPUT)]
    pub(crate) stats: bool,
    /// Print the counters once a second as `stats {json}`
    #[arg(long, help_heading = OUTPUT)]
    pub(crate) stats_json: bool,

    /// Fail one fetch of each client with INVALID_FETCH_SESSION_EPOCH
    #[arg(long, help_heading = TESTING)]
    pub(crate) answer_71_once: bool,
    /// Fail one fetch of each client with FETCH_SESSION_ID_NOT_FOUND
    #[arg(long, help_heading = TESTING)]
    pub(crate) answer_70_once: bool,
    /// Share of Produce responses to drop, from 0 to 1: the records are
    /// stored, and the connection is closed
    #[arg(long, help_heading = TESTING, verbatim_doc_comment, value_name = "SHARE")]
    #[arg(default_value = "0", value_parser = Share::parse)]
    pub(crate) drop_responses: Share,
    /// Seed that picks the responses to drop
    #[arg(long, help_heading = TESTING, value_name = "N", default_value_t = 0)]
    pub(crate) seed: u64,
    /// Run a scripted client against a broker on a free port, then exit
    #[arg(long, help_heading = TESTING)]
    pub(crate) self_test: bool,
}

impl Default for Args {
    fn default() -> Self {
        Self::parse_from([NAME])
    }
}

/// A host name or an IP address, and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) port: u16,
}

fn listen_address(text: &str) -> Result<String, &'static str> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(text.to_owned());
    }
    let port: u16 = text.parse().map_err(|_| "expected a port up to 65535, or HOST:PORT")?;
    Ok(format!("127.0.0.1:{port}"))
}

fn endpoint(text: &str) -> Result<Endpoint, &'static str> {
    const EXPECTED: &str = "expected HOST:PORT, such as broker.example:9092 or [::1]:9092";
    let (host, port) = text.rsplit_once(':').ok_or(EXPECTED)?;
    let port = port.parse().ok().filter(|port| *port > 0).ok_or(EXPECTED)?;
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
    let host = match bracketed {
        Some(address) if address.parse::<std::net::Ipv6Addr>().is_ok() => address,
        None if (1..=255).contains(&host.len()) && host.chars().all(is_legal) => host,
        _ => return Err(EXPECTED),
    };
    if matches!(host, "0.0.0.0" | "::") {
        return Err("clients cannot connect to the wildcard address");
    }
    Ok(Endpoint { host: host.to_owned(), port })
}

fn topic(text: &str) -> Result<(String, Option<i32>), &'static str> {
    Ok(match text.rsplit_once(':') {
        Some((name, count)) => (name.to_owned(), Some(partitions(count)?)),
        None => (text.to_owned(), None),
    })
}

fn partitions(text: &str) -> Result<i32, &'static str> {
    text.parse().ok().filter(|count| *count > 0).ok_or("expected a partition count of 1 or more")
}

fn heartbeat(text: &str) -> Result<i32, &'static str> {
    let interval = text.parse().ok().filter(|ms| (0..45_000).contains(ms));
    interval.ok_or("expected milliseconds below the session timeout of 45000")
}

/// Bytes, with an optional suffix: `64K`, `1g`, `2GiB`.
fn size<T: TryFrom<u64>>(text: &str) -> Result<T, &'static str> {
    let number = text.trim_end_matches(|it: char| it.is_ascii_alphabetic());
    let shift = match text.split_at(number.len()).1.to_ascii_uppercase().as_str() {
        "" | "B" => Some(0),
        "K" | "KB" | "KIB" => Some(10),
        "M" | "MB" | "MIB" => Some(20),
        "G" | "GB" | "GIB" => Some(30),
        "T" | "TB" | "TIB" => Some(40),
        _ => None,
    };
    let bytes = shift.and_then(|shift| number.parse::<u64>().ok()?.checked_mul(1 << shift));
    let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or("expected a number of bytes, such as 1048576, 512M or 1G")
}

fn on_or_off(text: &str) -> Result<bool, &'static str> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("expected on or off"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Args, Endpoint, NAME};
    use clap::Parser;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from([NAME].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn released_command_lines_keep_their_meaning() {
        let args = parse(
            "--listen=localhost:0 --topic a:2 --topic -b:3 --auto-create off --partitions 9 \
             --partitions 4 --retention-bytes 5 --memory-bytes 6 --data-dir d --segment-bytes 7 \
             --retention-check 8 --compaction-check 0 --sessions 10 --connections 11 --stats \
             --rebalance-delay 12 --heartbeat 13 --stats --stats-json --answer-71-once \
             --answer-70-once --drop-responses 0.5 --seed 14 --self-test",
        );
        let args = args.unwrap();
        assert_eq!((&*args.listen, args.auto_create, args.partitions), ("localhost:0", false, 4));
        assert_eq!(args.topics, [("a".to_owned(), Some(2)), ("-b".to_owned(), Some(3))]);
        let sizes = (args.retention_bytes, args.memory_bytes, args.segment_bytes);
        assert_eq!(sizes, (Some(5), Some(6), 7));
        assert_eq!((args.retention_check_ms, args.compaction_check_ms), (8, 0));
        assert_eq!((args.sessions, args.connections, args.seed), (10, 11, 14));
        assert_eq!((args.rebalance_delay_ms, args.heartbeat_ms), (12, 13));
        assert!(args.stats && args.stats_json && args.answer_70_once && args.answer_71_once);
    }

    #[test]
    fn short_forms_are_accepted() {
        let args = parse("--topic demo --listen 9092 --memory-bytes 1G --segment-bytes 64kib");
        let args = args.unwrap();
        assert_eq!(args.topics, [("demo".to_owned(), None)]);
        assert_eq!(args.listen, "127.0.0.1:9092");
        assert_eq!((args.memory_bytes, args.segment_bytes), (Some(1 << 30), 64 << 10));
        for (text, host) in [("kafka-1.example:19092", "kafka-1.example"), ("[::1]:19092", "::1")] {
            let advertised = parse(&format!("--advertised {text}")).unwrap().advertised;
            assert_eq!(advertised, Some(Endpoint { host: host.to_owned(), port: 19_092 }));
        }
    }

    #[test]
    fn an_error_is_short_and_names_the_option() {
        for line in [
            "--no-such-option",
            "--listen 65536",
            "--advertised 9092",
            "--advertised host:0",
            "--advertised 0.0.0.0:9092",
            "--advertised PLAINTEXT://host:9092",
            "--topic demo:0",
            "--memory-bytes 1X",
            "--memory-bytes 99999999T",
            "--auto-create yes",
            "--heartbeat 45000",
            "--sessions",
        ] {
            let error = parse(line).unwrap_err();
            let (message, option) = (error.to_string(), line.split(' ').next().unwrap());
            assert!(message.lines().next().unwrap().contains(option), "{message}");
            assert!(message.contains("--help") && message.lines().count() <= 7, "{message}");
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[test]
    fn the_help_has_sections_and_fits_a_terminal() {
        for flag in ["-h", "--help"] {
            let help = parse(flag).unwrap_err().to_string();
            for part in ["Usage: kafka-coordination-broker", "\nStorage:\n", "[default: 1M]"] {
                assert!(help.contains(part), "{help}");
            }
            assert!(help.lines().all(|line| line.len() <= 80), "{help}");
        }
    }
}
