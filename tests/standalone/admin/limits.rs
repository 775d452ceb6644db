//! The limits on what clients create, and on the work of one request.

use super::{
    TOPIC, add, auto_create, configured, create, delete, delete_records, describe, grow, listing,
    low_watermark, outcome, topic, try_add, try_grow,
};
use crate::client::{batch, error};
use crate::host::{Host, START_MS, config};
use kafka_coordination::ErrorCode::{
    self, InvalidTopicException, PolicyViolation, RequestTimedOut, UnknownTopicOrPartition,
};
use kafka_coordination::wire::standalone::Import;
use kafka_coordination::{Timestamp, TopicId};

const OK: ErrorCode = ErrorCode::None;
const EXCESSIVE: &str = "Excessively large number of partitions per request.";

fn host_with_partitions_max(max: usize) -> Host {
    let mut config = config();
    config.partitions_max = max;
    Host::new(config)
}

#[test]
fn no_request_exceeds_partitions_max() {
    let host = &mut host_with_partitions_max(5);
    add(host, topic("a", 3));
    let refused = (PolicyViolation, "The broker may not have more than 5 partitions.".into());
    assert_eq!(try_add(host, topic("b", 3)), refused);
    assert_eq!(try_grow(host, grow("a", 6)), refused);
    assert_eq!(try_grow(host, grow("a", 6).with_validate_only(true)), refused);
    let request = create([topic("b", 2), topic("c", 1)]).with_validate_only(true);
    let errors = host.request(7, request).topics.into_iter().map(|it| error(it.error_code));
    assert_eq!(errors.collect::<Vec<_>>(), [OK, PolicyViolation]);

    assert_eq!(try_grow(host, grow("a", 4)).0, OK);
    assert_eq!(auto_create(host, &["a", "b", "c"]), [OK, OK, PolicyViolation]);
    assert_eq!(listing(host), ["a:4", "b:1"]);
}

#[test]
fn queued_changes_count_against_partitions_max() {
    let host = &mut host_with_partitions_max(5);
    let clients = [(); 4].map(|()| host.connect());
    host.hold_writes();
    host.send(clients[0], 7, create([topic("a", 4)]));
    let refused = host.send(clients[1], 7, create([topic("b", 2)]));
    assert!(!host.has_response(clients[1]));
    host.send(clients[2], 6, delete("a"));
    host.send(clients[3], 7, create([topic("c", 5)]));
    host.release();
    assert_eq!(error(host.response(refused).topics[0].error_code), PolicyViolation);
    assert_eq!(listing(host), ["c:5"]);
}

#[test]
fn a_loaded_store_may_exceed_the_limit_and_have_names_that_collide() {
    let mut import = Import::new("cluster", 0, Timestamp::from_millis(START_MS));
    for (id, name) in [(1, "a.b.c"), (2, "a_b_c")] {
        import.add_topic(name, TopicId::from_u128(id), 3, []).unwrap();
    }
    let mut config = config();
    config.partitions_max = 4;
    let host = &mut Host::open(config, import.finish().unwrap().into_iter().collect()).unwrap();
    assert_eq!(try_add(host, topic("new", 1)).0, PolicyViolation);
    for name in ["a.b.c", "a_b_c"] {
        let message = format!("Topic 'a.b_c' collides with existing topic: {name}");
        assert_eq!(try_add(host, topic("a.b_c", 1)), (InvalidTopicException, message));
        assert_eq!(host.request(6, delete(name)).responses[0].error_code, 0);
    }
    add(host, topic("a.b_c", 4));
}

#[test]
fn one_request_adds_at_most_ten_thousand_partitions() {
    let mut config = config();
    config.default_partitions = 10_001;
    let host = &mut Host::new(config);
    for topics in [[topic("a", 5_000), topic("b", 5_001)], [topic("a", -1), topic("b", 0)]] {
        let results = host.request(7, create(topics)).topics;
        let results = results.iter().map(|it| outcome(it.error_code, it.error_message.as_ref()));
        assert_eq!(results.collect::<Vec<_>>(), vec![(PolicyViolation, EXCESSIVE.into()); 2]);
    }
    add(host, topic("a", 1));
    assert_eq!(try_grow(host, grow("a", 10_002)), (PolicyViolation, EXCESSIVE.into()));
    assert_eq!(try_grow(host, grow("a", i32::MAX)).0, PolicyViolation);
    assert_eq!(try_grow(host, grow("a", 10_001).with_validate_only(true)).0, OK);
    // The client asks again for the second.
    assert_eq!(auto_create(host, &["b", "c"]), [OK, UnknownTopicOrPartition]);
}

#[test]
fn the_configs_of_a_topic_have_a_size_limit() {
    let host = &mut Host::new(config());
    let name = "retention.ms";
    let padded = |bytes: usize| format!("{:0>1$}", 7, bytes - name.len());
    add(host, configured("fits", &[(name, &padded(2_048))]));
    let message = "The configs of a topic may not exceed 2048 bytes.";
    let topic = configured("large", &[(name, &padded(2_049))]);
    assert_eq!(try_add(host, topic), (PolicyViolation, message.into()));
}

#[test]
fn only_deletions_of_topics_join_ten_thousand_queued_changes() {
    let host = &mut Host::new(config());
    add(host, topic("orders", 100));
    for index in 0..100 {
        host.produce("orders", index, batch(&["a"; 101])).unwrap();
    }
    let request = |offset| {
        let topics = (0..100).flat_map(|index| delete_records("orders", index, offset).topics);
        delete_records("orders", 0, offset).with_topics(topics.collect())
    };
    host.hold_writes();
    // Only a higher offset is a further change.
    for offset in 1..=100 {
        let client = host.connect();
        host.send(client, 2, request(offset));
        assert!(!host.has_response(client));
        host.disconnect(client);
    }
    assert_eq!(low_watermark(&host.request(2, request(101))), Err(RequestTimedOut));
    assert_eq!(try_add(host, topic("new", 1)).0, RequestTimedOut);
    assert_eq!(try_grow(host, grow("orders", 101)).0, RequestTimedOut);
    let client = host.connect();
    let deleted = host.send(client, 6, delete("orders"));

    host.release();
    assert_eq!(host.response(deleted).responses[0].error_code, 0);
    add(host, topic("new", 1));
}

#[test]
fn one_request_describes_a_limited_number_of_topics() {
    let host = &mut Host::new(config());
    let names: Vec<_> = (0..10_001).map(|it| format!("t{it}")).collect();
    for names in names.chunks(10_000) {
        host.request(4, create(names.iter().map(|name| topic(name, 1))));
    }
    let resources: Vec<_> = names.iter().map(|name| (TOPIC, name.as_str())).collect();
    let mut request = describe(&resources).with_include_documentation(true);
    for resource in &mut request.resources {
        resource.configuration_keys = Some(vec!["segment.ms".into()]);
    }
    let results = host.request(4, request).results;
    assert!(results[..10_000].iter().all(|it| it.configs.len() == 1));
    assert_eq!(error(results[10_000].error_code), PolicyViolation);
}
