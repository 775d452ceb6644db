//! The upgrade of the stores that 0.1.2, 0.1.3 and 0.1.15 wrote, in the format versions 1 to 3.

use crate::client::{FETCH, batch, fetch};
use crate::host::{Host, Store, config, execute};
use crate::topic_client::{ALTER_CONFIGS, set_configs};
use kafka_coordination::wire::kafka_protocol::messages::{ListGroupsRequest, MetadataRequest};
use kafka_coordination::wire::standalone::{BrokerConfig, StorageRequest};
use std::collections::BTreeSet;
use std::fs;

const DIRECTORIES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/directories");
pub(crate) const VERSION_1: &str = "diskless";
pub(crate) const VERSION_2: &str = "standalone/diskless";
pub(crate) const VERSION_3: &str = "policy/version_3";
/// Each round has a checkpoint, so the last ones no longer need those of the earlier release.
const ROUNDS: usize = 3;

pub(crate) fn released_store(directory: &str) -> Store {
    let mut store = Store::new();
    for folder in fs::read_dir(format!("{DIRECTORIES}/{directory}")).unwrap().map(Result::unwrap) {
        for file in fs::read_dir(folder.path()).unwrap().map(Result::unwrap) {
            let name = format!("{}/{}", folder.file_name().display(), file.file_name().display());
            store.insert(name, fs::read(file.path()).unwrap().into());
        }
    }
    store
}

fn version(object: &[u8]) -> u16 {
    u16::from_be_bytes([object[4], object[5]])
}

pub(crate) fn topics(host: &mut Host) -> Vec<(String, usize)> {
    let topics = host.request(12, MetadataRequest::default().with_topics(None)).topics;
    topics.into_iter().map(|it| (it.name.unwrap().to_string(), it.partitions.len())).collect()
}

/// The batches and transactions of these topics, and the offsets that each group has for them.
pub(crate) fn contents(host: &mut Host, topics: &[(String, usize)]) -> Vec<String> {
    let mut groups = host.request(5, ListGroupsRequest::default()).groups;
    groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    let mut contents = Vec::new();
    for (topic, partitions) in topics {
        for index in (0..).take(*partitions) {
            let start = host.log_range(topic, index).start;
            for level in [0, 1] {
                let request = fetch(topic, &[(index, start)]).with_isolation_level(level);
                contents.push(format!("{:?}", host.request(FETCH, request).responses));
            }
            for group in &groups {
                let offset = host.stored_offset(&group.group_id, topic, index);
                contents.push(format!("{:?} {offset}", group.group_id));
            }
        }
    }
    contents
}

fn with_frequent_checkpoints() -> BrokerConfig {
    let mut config = config();
    config.checkpoint_writes = 1;
    config
}

/// Loads a store, and changes the configs of a topic while it takes checkpoints. Also returns after how
/// many storage requests each change was acknowledged. The change n sets `segment.ms` to n.
fn upgrade(store: Store, topic: &str) -> (Host, Vec<usize>) {
    let mut host = Host::open(with_frequent_checkpoints(), store).unwrap();
    host.add_topic("ballast", 1, &[]);
    let mut acknowledged = Vec::new();
    for round in 1..=ROUNDS {
        let client = host.connect();
        let request = set_configs(topic, &[("segment.ms", &round.to_string())]);
        let pending = host.receive(client, ALTER_CONFIGS, request);
        while !host.has_response(client) {
            assert!(host.poll_once().unwrap());
        }
        acknowledged.push(host.requests.len());
        assert_eq!(host.response(pending).responses[0].error_code, 0);
        host.produce("ballast", 0, batch(&[&"x".repeat(100_000)])).unwrap();
    }
    (host, acknowledged)
}

#[test]
fn a_crash_after_any_storage_request_of_an_upgrade_loses_nothing() {
    for directory in [VERSION_1, VERSION_2] {
        let mut store = released_store(directory);
        let first = &mut Host::open(config(), store.clone()).unwrap();
        let topics = topics(first);
        let expected = contents(first, &topics);
        assert!(first.broker.stats().indexed_batches > 10);
        let topic = &topics[0].0;

        let (upgraded, acknowledged) = upgrade(store.clone(), topic);
        let is_old_checkpoint = |(name, object): (&String, &_)| {
            name.starts_with("checkpoints/") && store.get(name) == Some(object)
        };
        assert!(!upgraded.store.iter().any(is_old_checkpoint), "the upgrade has not ended");
        for (done, request) in (1..).zip(&upgraded.requests) {
            execute(&mut store, request);
            let host = &mut Host::open(with_frequent_checkpoints(), store.clone()).unwrap();
            assert_eq!(contents(host, &topics), expected, "{directory} {done}");
            let own = host.own_configs(topic);
            let round = own.iter().find_map(|it| it.strip_prefix("segment.ms=")?.parse().ok());
            let least = acknowledged.iter().filter(|it| **it <= done).count();
            assert!(round.unwrap_or(0) >= least, "{directory} {done} {own:?}");
        }
    }
}

/// An earlier release stops at the first object of a later version, and passes over no such checkpoint.
/// Whichever of its own checkpoints it starts from, its replay reaches the fence.
#[test]
fn the_first_object_of_an_upgrade_is_a_fence_of_the_new_version_that_stays() {
    for directory in [VERSION_1, VERSION_2, VERSION_3] {
        let store = released_store(directory);
        let topic = topics(&mut Host::open(config(), store.clone()).unwrap()).remove(0).0;
        let (host, _) = upgrade(store.clone(), &topic);
        let fence = host.created("")[0];
        let last_write = store.keys().rfind(|name| name.starts_with("journal/")).unwrap();
        let number = |name: &str| name.strip_prefix("journal/").unwrap().parse::<u64>().unwrap();
        assert_eq!(number(fence), number(last_write) + 1);
        assert!(host.store.contains_key(fence));

        let versions = host.requests.iter().filter_map(|request| match request {
            StorageRequest::Create { buffers, .. } => Some(version(&buffers.concat())),
            _ => None,
        });
        assert_eq!(versions.collect::<BTreeSet<_>>(), [4].into());
    }
}
