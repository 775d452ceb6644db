//! The conversion of the directories that the released commits wrote.

use super::{ANY, Member, folders, write};
use crate::args::Args;
use crate::broker::Broker;
use crate::storage::disk::injection::{self, Loss};
use crate::tests::crash::Directory;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// Logs in the directories `coordinators` and `member`.
const ORDERS: &str = "topics/y4uU-oXhDTJhGNmwO9RSDw";
const MEMBER_ORDERS: &str = "topics/5hZJClTpSbqHtqwncKKqZg";

fn released(name: &str, copy: &str) -> Directory {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut roots = manifest.ancestors().map(|it| it.join("tests/released/directories"));
    Directory::copy_of(&roots.find(|it| it.exists()).unwrap().join(name), copy).unwrap()
}

fn start(directory: &Directory) -> Result<Arc<Broker>, Box<dyn Error + Send + Sync>> {
    let path = directory.path().to_owned();
    if !path.join("meta.properties").exists() {
        return Broker::new(Args { data_dir: Some(path), ..Args::default() }).map(Arc::new);
    }
    // The internal topics are no longer assigned to this broker.
    let topics = [
        ("orders", "5hZJClTpSbqHtqwncKKqZg".parse()?, &[ANY; 2][..]),
        ("payments", "GYMrsL_KRfyCnLcMYvIdCA".parse()?, &[ANY]),
    ];
    Ok(Member::start(&[path], "", &topics)?.broker)
}

/// The offsets, the aborted transactions and the bytes of each log that the released broker wrote.
fn logs(broker: &Broker, directory: &Directory) -> BTreeMap<String, (String, Vec<u8>)> {
    let (topics, segments) = (broker.topics(), directory.files("log").unwrap());
    let logs = topics.replicas().map(|partition| {
        let (name, log) =
            (format!("{}-{}", partition.topic, partition.id.partition), partition.log());
        let aborted: Vec<_> = log.state.transaction_index(0..i64::MAX).collect();
        let own = segments.iter().filter(|it| it.parent().unwrap().ends_with(&name));
        let bytes = own.flat_map(|it| fs::read(it).unwrap()).collect();
        (name, (format!("{:?} {aborted:?}", log.state.offsets()), bytes))
    });
    logs.collect()
}

/// Crashes the first start at each file operation, and compares the next start with an undisturbed
/// one. Returns the logs and the folders after that.
fn check_crashes(original: &Directory, name: &str) -> (BTreeMap<String, String>, Vec<String>) {
    let has_journal = original.path().join("transactions.journal").exists();
    let observe = |directory: &Directory, what: &str| {
        let broker = start(directory).unwrap_or_else(|error| panic!("{what}: {error}"));
        broker.logs.store.as_ref().unwrap().delete_removed_logs().unwrap();
        let mut logs = logs(&broker, directory);
        if has_journal {
            // An interrupted import is repeated, so these records may be there twice.
            let (_, bytes) = logs.remove("__transaction_state-0").unwrap();
            assert!(bytes.windows(9).any(|it| it == b"left-open"), "{what}");
        }
        (logs, folders(directory.path()))
    };
    let expected = observe(&original.copy_as_if_crashed(&format!("{name}-whole")).unwrap(), name);
    for step in 0.. {
        let directory = original.copy_as_if_crashed(&format!("{name}-crashed")).unwrap();
        injection::track_flushes(directory.path());
        injection::crash_after(step);
        drop(start(&directory));
        let has_crashed = injection::is_failing();
        injection::clear();
        let killed = directory.copy_as_if_crashed(&format!("{name}-killed")).unwrap();
        // Names may or may not be durable without an fsync of their directory.
        let loss = if step % 2 == 0 || !has_crashed { Loss::DataAndNames } else { Loss::Data };
        injection::power_failure(loss);
        for (directory, what) in [(killed, "a kill".to_owned()), (directory, format!("{loss:?}"))] {
            let what = format!("{what} at step {step}");
            assert!(observe(&directory, &what) == expected, "{what}");
        }
        if !has_crashed {
            assert!(step > 30, "only {step} steps");
            break;
        }
    }
    let segments = original.files("log").unwrap();
    for (name, (_, bytes)) in &expected.0 {
        let is_released = |it: &_| fs::read(it).is_ok_and(|it| bytes.ends_with(&it));
        assert!(!bytes.is_empty() && segments.iter().any(is_released), "{name}");
    }
    (expected.0.into_iter().map(|(name, (state, _))| (name, state)).collect(), expected.1)
}

#[tokio::test]
async fn the_directory_of_0f22f80_survives_a_crash_at_any_step() {
    let (logs, folders) = check_crashes(&released("broker", "0f22f80"), "0f22f80");
    assert_eq!(folders, ["__transaction_state-0", "plain-0", "plain-1", "transacted-0"]);
    assert!(logs["plain-1"].contains("end: 20"), "{logs:?}");
}

#[tokio::test]
async fn the_directory_of_5678956_survives_a_crash_at_any_step() {
    let directory = released("coordinators", "5678956");
    // The released broker was killed in a compaction, which has removed the first batch of a log.
    let first = directory.path().join(ORDERS).join("0/00000000000000000000.log");
    let bytes = fs::read(&first).unwrap();
    let second = 12 + usize::from(u16::from_be_bytes([bytes[10], bytes[11]]));
    fs::write(first.with_extension("log.cleaned"), &bytes[second..]).unwrap();
    write(&directory, &format!("{ORDERS}/0/cleaned"), "0\n");
    write(&directory, &format!("{ORDERS}/1/00000000000000000020.new"), "torn");
    write(&directory, "topics/hyGjbuzowHd7CzVM_M_g7A/0/00000000000000000000.log", "deleted");
    let (logs, folders) = check_crashes(&directory, "5678956");
    assert_eq!(folders, logs.keys().cloned().collect::<Vec<_>>());
    assert_eq!(folders.len(), 6);
    assert!(logs["orders-1"].contains("start: 5,"), "{logs:?}");

    start(&directory).unwrap();
    let first = fs::read(directory.path().join("orders-0/00000000000000000000.log")).unwrap();
    assert_eq!(first, bytes[second..]);
    let journal = fs::read_to_string(directory.path().join("metadata.journal")).unwrap();
    assert!(journal.contains(r#"{"layout":"kafka"}"#), "earlier releases must refuse it");
}

#[tokio::test]
async fn the_single_node_of_a37e4295_survives_a_crash_at_any_step() {
    let (logs, folders) = check_crashes(&released("single", "a37e4295"), "a37e4295");
    assert_eq!((logs.len(), folders.len()), (5, 6), "and the topology descriptions");
    assert!(logs["payments-0"].contains("last_stable: 4,"), "{logs:?}");
}

#[tokio::test]
async fn the_member_of_a37e4295_survives_a_crash_at_any_step() {
    let directory = released("member", "member");
    write(&directory, &format!("{MEMBER_ORDERS}/1/start"), "2");
    write(&directory, &format!("{MEMBER_ORDERS}/1/00000000000000000002.start"), "");
    write(&directory, &format!("{MEMBER_ORDERS}/2.deleted/00000000000000000000.log"), "deleted");
    write(&directory, "topics/notes.txt", "of the operator");
    let (logs, folders) = check_crashes(&directory, "member");
    let strays = ["7zNyLDqvQuCkTkElsJ9_dw-0-stray", "cLpz4HccRFilxQdFqrLQ8Q-0-stray"];
    assert_eq!(folders[..2], strays);
    assert_eq!(folders[2..], ["orders-0", "orders-1", "payments-0", "topics-0-stray"]);
    assert!(logs["orders-1"].contains("start: 2,"), "{logs:?}");
}

#[tokio::test]
async fn a_damaged_released_directory_is_refused_and_not_converted() {
    let segment = format!("{ORDERS}/1/00000000000000000000.log");
    for (name, content, named) in [
        ("1/00000000000000000005.exists", None, "the segment is missing"),
        ("1/00000000000000000007.start", None, "it should hold 7"),
        ("1/start", Some("five"), "this is no offset"),
        ("1/cleaned", Some("0 11"), "it does not match the segments"),
        ("2/00000000000000000000.log", None, "lines are missing"),
        ("1/00000000000000000000.log", None, &*segment),
    ] {
        let directory = released("coordinators", "damaged-release");
        // A start would delete these.
        write(&directory, "topology-descriptions/0.new", "torn");
        write(&directory, &format!("{ORDERS}/1/00000000000000000003.txnindex"), "");
        let path = directory.path().join(ORDERS).join(name);
        match fs::read(&path) {
            Ok(mut bytes) if content.is_none() => {
                bytes[100] ^= 1;
                fs::write(path, bytes).unwrap();
            }
            _ => write(&directory, &format!("{ORDERS}/{name}"), content.unwrap_or_default()),
        }
        let before = directory.contents();
        let error = start(&directory).map(drop).unwrap_err().to_string();
        assert!(error.contains(named), "{name}: {error}");
        assert!(directory.contents() == before, "{name}");
    }
}

#[tokio::test]
async fn damage_beside_an_interrupted_compaction_is_refused_before_the_conversion() {
    for damaged in ["00000000000000000000.log.cleaned", "00000000000000000011.log"] {
        let directory = released("coordinators", "damaged-compaction");
        let folder = directory.path().join(ORDERS).join("0");
        let first = folder.join("00000000000000000000.log");
        fs::copy(&first, first.with_extension("log.cleaned")).unwrap();
        write(&directory, &format!("{ORDERS}/0/cleaned"), "0 5\n");
        // The compacted segment replaces these, so they do not count.
        fs::write(first, "replaced").unwrap();
        fs::write(folder.join("00000000000000000005.log"), "replaced").unwrap();
        start(&directory.copy_as_if_crashed("intact-compaction").unwrap()).unwrap();

        let mut bytes = fs::read(folder.join(damaged)).unwrap();
        bytes[100] ^= 1;
        fs::write(folder.join(damaged), bytes).unwrap();
        let before = directory.contents();
        let error = start(&directory).map(drop).unwrap_err().to_string();
        assert!(directory.contents() == before, "{damaged}");
        assert!(error.contains(&format!("{damaged}: damaged")), "{error}");
    }
}

#[tokio::test]
async fn a_damaged_journal_of_transactions_is_refused_before_the_conversion() {
    let directory = released("broker", "damaged-transactions");
    write(&directory, "transactions.journal", "00000000 {}\n");
    let before = directory.contents();
    let error = start(&directory).map(drop).unwrap_err().to_string();
    assert!(error.contains("transactions.journal: line 1"), "{error}");
    assert!(directory.contents() == before);
}
