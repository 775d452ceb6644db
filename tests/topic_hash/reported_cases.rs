//! Regression tests from public bug reports of brokers and clients.

use crate::coordinator::{Coordinator, ORDERS, PAYMENTS};
use kafka_coordination::TopicId;
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::topic_hash::{GroupChange, MetadataHash, TopicHash};

const ORDERS_HASH: i64 = 6_643_931_155_295_618_906;
const ORDERS_METADATA_HASH: i64 = -6_423_155_369_827_150_768;

/// KAFKA-17747, KAFKA-12257: a missing topic must be left out of the hash, and a recreated topic
/// must hash differently.
#[test]
fn missing_topics_are_not_hashed_and_recreated_topics_hash_differently() {
    let mut coordinator = Coordinator::with_orders();
    assert_eq!(coordinator.topic_hash("orders"), ORDERS_HASH);
    coordinator.subscribe("g", &["orders"]);
    assert_eq!(coordinator.stored_hash("g"), ORDERS_METADATA_HASH);
    coordinator.subscribe("g", &["orders", "missing"]);
    assert_eq!(coordinator.stored_hash("g"), ORDERS_METADATA_HASH, "a missing topic is left out");

    coordinator.subscribe("g", &["orders", "payments"]);
    assert_eq!(
        coordinator.create_topic(PAYMENTS, "payments", &[&[1], &[2]]),
        ["g"],
        "matched by topic name"
    );
    assert_eq!(coordinator.topic_hash("payments"), -1_737_168_066_708_982_439);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(coordinator.stored_hash("g"), -8_648_979_997_876_992_893);

    assert_eq!(coordinator.apply_delta(|delta| _ = delta.delete_topic(PAYMENTS)), ["g"]);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(
        coordinator.stored_hash("g"),
        ORDERS_METADATA_HASH,
        "not 3365725198124668963, which includes a hash of 0"
    );

    let recreated = TopicId::from_u128(PAYMENTS.as_u128() + 1);
    assert_eq!(coordinator.create_topic(recreated, "payments", &[&[1], &[2]]), ["g"]);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(coordinator.topic_hash("payments"), 4_816_749_868_783_341_504);
    assert_eq!(coordinator.stored_hash("g"), 8_282_854_506_957_021_239);

    coordinator.apply_delta(|delta| _ = delta.delete_topic(recreated));
    coordinator.create_topic(PAYMENTS, "payments", &[&[1], &[2]]);
    coordinator.subscribe("g", &["payments"]);
    assert_eq!(coordinator.stored_hash("g"), 7_053_253_581_673_733_099);
    for topics in [&[][..], &["missing"], &["missing", "missing too"]] {
        coordinator.subscribe("g", topics);
        assert_eq!(coordinator.stored_hash("g"), 0);
    }
}

/// KAFKA-17747: a topic is deleted and recreated within one metadata delta.
#[test]
fn a_topic_recreated_in_one_delta_refreshes_its_groups_once() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    let recreated = TopicId::from_u128(77);
    let refreshed = coordinator.apply_delta(|delta| {
        let delta = delta.delete_topic(ORDERS).create_topic(recreated, "orders");
        delta
            .add_partition(recreated, 0, &[1, 2])
            .add_partition(recreated, 1, &[2, 3])
            .add_partition(recreated, 2, &[3, 1]);
    });
    assert_eq!(refreshed, ["g"]);
    assert!(coordinator.heartbeat_bumps_epoch("g"), "the id alone differs");
    assert_ne!(coordinator.stored_hash("g"), ORDERS_METADATA_HASH);
}

/// KAFKA-17747: topic hashes are combined in topic name order, but the names are not hashed.
#[test]
fn a_metadata_hash_combines_topic_hashes_in_name_order() {
    let hash = |topics: [(&str, i64); 2]| {
        MetadataHash::of(topics.map(|(name, hash)| (name, TopicHash::from_i64(hash)))).as_i64()
    };
    let expected = 1_482_712_172_080_382_793;
    assert_eq!(hash([("bar", 123), ("foo", 456)]), expected);
    assert_eq!(hash([("foo", 456), ("bar", 123)]), expected);
    assert_eq!(hash([("a", 123), ("z", 456)]), expected);
    assert_eq!(hash([("bar", 456), ("foo", 123)]), 3_576_632_854_778_799_618);
}

/// Returns the hash of a topic "t" whose partitions have replicas in these racks.
fn hash_with_racks(partitions: &[&[&str]]) -> i64 {
    let id = TopicId::from_u128((1 << 64) + 2);
    let mut delta = ImageDelta::new(1);
    delta.create_topic(id, "t");
    let mut broker = 0;
    for (partition, racks) in (0..).zip(partitions) {
        let first = broker;
        for &rack in *racks {
            delta.register_broker(broker, Some(rack));
            broker += 1;
        }
        delta.add_partition(id, partition, &(first..broker).collect::<Vec<_>>());
    }
    let mut image = ClusterImage::new();
    image.apply(&delta).unwrap();
    TopicHash::of(&image, "t").unwrap().as_i64()
}

/// KAFKA-17747, review of PR 19523: rack lists whose concatenations are equal.
#[test]
fn racks_with_equal_concatenations_hash_differently() {
    assert_eq!(hash_with_racks(&[&["a", "bc"]]), -6_033_148_284_094_079_832);
    assert_eq!(hash_with_racks(&[&["ab", "c"]]), -1_339_003_650_759_289_649);
    assert_eq!(hash_with_racks(&[&["abc"]]), 8_297_777_625_665_833_393);
    assert_eq!(hash_with_racks(&[&[",,", ",,,"]]), 6_801_370_249_946_862_282);
    assert_eq!(hash_with_racks(&[&[",,,", ",,"]]), 6_801_370_249_946_862_282);
    assert_eq!(hash_with_racks(&[&[",", ",,,,"]]), -2_572_294_485_839_739_241);
    assert_eq!(hash_with_racks(&[&["a"], &[]]), 8_954_412_624_702_156_087);
    assert_eq!(hash_with_racks(&[&[], &["a"]]), -7_546_174_148_148_146_068);
}

/// KAFKA-17747 (PR 19761), aiokafka issue 108: a shared topic hash is computed once, and evicted
/// when it is stale or unused. KIP-1101's sample code checks the wrong collection when it evicts.
#[test]
fn topic_hashes_are_shared_between_groups_and_evicted() {
    let mut coordinator = Coordinator::new();
    let (foo, bar) = (TopicId::from_u128(1), TopicId::from_u128(2));
    coordinator.create_topic(foo, "foo", &[&[1]]);
    coordinator.create_topic(bar, "bar", &[&[2]]);
    coordinator.subscribe("g1", &["foo"]);
    coordinator.subscribe("g2", &["foo"]);
    coordinator.subscribe("g3", &["bar"]);
    assert_eq!(
        coordinator.subscriptions.computed_hashes(),
        2,
        "foo is hashed once for both groups"
    );

    coordinator.leave("g1", &[]);
    assert!(coordinator.cached_hash("foo").is_some(), "g2 still subscribes to it");
    coordinator.leave("g2", &[]);
    assert_eq!(coordinator.cached_hash("foo"), None);
    coordinator.apply_delta(|delta| _ = delta.add_partition(foo, 1, &[2]));
    coordinator.subscribe("g1", &["foo"]);
    coordinator.subscribe("g2", &["foo"]);
    assert_eq!(
        coordinator.cached_hash("foo"),
        Some(coordinator.topic_hash("foo")),
        "hashed from the current image"
    );
    assert_eq!(coordinator.subscriptions.computed_hashes(), 3);

    assert_eq!(
        coordinator.apply_delta(|delta| _ = delta.add_partition(foo, 2, &[3])),
        ["g1", "g2"]
    );
    assert_eq!(coordinator.cached_hash("foo"), None);
    assert!(
        coordinator.heartbeat_bumps_epoch("g1")
            && coordinator.heartbeat_bumps_epoch("g2")
            && !coordinator.heartbeat_bumps_epoch("g3")
    );
    assert_eq!(coordinator.subscriptions.computed_hashes(), 4);
    assert_eq!(coordinator.create_topic(TopicId::from_u128(3), "baz", &[&[1]]), [] as [&str; 0]);
    assert_eq!(
        coordinator.apply_delta(|delta| _ = delta.delete_topic(bar)),
        ["g3"],
        "matched by the name before the deletion"
    );

    assert_eq!(coordinator.report_isr_change(&["foo"]), ["g1", "g2"]);
    assert!(
        !coordinator.heartbeat_bumps_epoch("g1") && !coordinator.heartbeat_bumps_epoch("g2"),
        "an equal hash"
    );
    assert_eq!(coordinator.subscriptions.computed_hashes(), 5);
}

/// KAFKA-17747: a broker's rack changes, and no topic does. Kafka keeps the stale topic hash,
/// 6643931155295618906.
#[test]
fn a_rack_change_without_a_topic_change_refreshes_affected_groups() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.create_topic(PAYMENTS, "payments", &[&[1], &[3]]);
    coordinator.subscribe("g", &["orders"]);
    coordinator.subscribe("h", &["payments"]);
    assert_eq!(coordinator.apply_delta(|delta| _ = delta.register_broker(2, Some("eu-2b"))), ["g"]);
    assert!(
        coordinator.cached_hash("orders").is_none()
            && coordinator.cached_hash("payments").is_some(),
        "only topics with a replica on broker 2 are evicted"
    );
    assert!(coordinator.heartbeat_bumps_epoch("g") && !coordinator.heartbeat_bumps_epoch("h"));
    assert_eq!(coordinator.cached_hash("orders"), Some(4_447_117_463_861_274_824));
}

/// KAFKA-20778, Kafka PR 19611, librdkafka issue 4742: brokers that shut down and restart.
#[test]
fn a_rolling_restart_of_brokers_causes_no_rebalance() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    for _ in 0..2 {
        // The broker is fenced and unfenced: leaders and ISRs change, and its registration stays or
        // is replaced.
        coordinator.apply_delta(|delta| _ = delta.register_broker(2, Some("eu-1b")));
        assert_eq!(coordinator.report_isr_change(&["orders"]), ["g"]);
        assert!(!coordinator.heartbeat_bumps_epoch("g"));
        assert_eq!(
            (coordinator.topic_hash("orders"), coordinator.stored_hash("g")),
            (ORDERS_HASH, ORDERS_METADATA_HASH)
        );
    }

    assert_eq!(coordinator.apply_delta(|delta| _ = delta.unregister_broker(2)), ["g"]);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(coordinator.topic_hash("orders"), -4_084_918_471_558_011_492);
    assert_eq!(coordinator.stored_hash("g"), 3_445_557_729_512_758_306);
    assert_eq!(coordinator.apply_delta(|delta| _ = delta.register_broker(2, Some("eu-1b"))), ["g"]);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(
        (coordinator.topic_hash("orders"), coordinator.stored_hash("g")),
        (ORDERS_HASH, ORDERS_METADATA_HASH)
    );

    assert_eq!(coordinator.apply_delta(|delta| _ = delta.add_partition(ORDERS, 3, &[1, 2])), ["g"]);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(coordinator.topic_hash("orders"), 6_272_548_018_913_059_620);
    assert_eq!(coordinator.stored_hash("g"), -3_659_924_302_462_763_846);
}

/// KAFKA-18687, kafka-python issue 1174, franz-go issue 1259: the first heartbeat after a group was
/// loaded or converted.
#[test]
fn a_group_whose_hash_matches_the_image_is_not_bumped() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.load_group("converted", 7, ORDERS_METADATA_HASH, &["orders"]);
    coordinator.load_group("loaded", 10, ORDERS_METADATA_HASH, &["orders"]);
    for group in ["converted", "loaded"] {
        let epoch = coordinator.epoch(group);
        assert!(coordinator.groups[group].has_expired(coordinator.now()));
        let update = coordinator.heartbeat(group).unwrap();
        assert!(!update.is_bump());
        assert_eq!(
            (coordinator.epoch(group), coordinator.stored_hash(group)),
            (epoch, ORDERS_METADATA_HASH)
        );
        assert!(!coordinator.heartbeat_bumps_epoch(group));
    }
    coordinator.load_group("before 4.1", 10, 0, &["orders"]);
    assert!(coordinator.heartbeat_bumps_epoch("before 4.1"));
    assert_eq!(
        (coordinator.epoch("before 4.1"), coordinator.stored_hash("before 4.1")),
        (11, ORDERS_METADATA_HASH)
    );
    coordinator.load_group("without topics", 10, 0, &["missing"]);
    assert!(!coordinator.heartbeat_bumps_epoch("without topics"));
}

/// KAFKA-18687: the group epoch is bumped in the same update as the hash that caused the bump.
#[test]
fn epoch_and_hash_change_in_one_update() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.load_group("g", 10, ORDERS_METADATA_HASH, &["orders"]);
    coordinator.apply_delta(|delta| _ = delta.add_partition(ORDERS, 3, &[1, 2]));
    let update = coordinator.decide_refresh("g", GroupChange::Changed);
    assert_eq!((update.epoch(), update.metadata_hash().as_i64()), (11, -3_659_924_302_462_763_846));
    assert_eq!(
        (coordinator.epoch("g"), coordinator.stored_hash("g")),
        (10, ORDERS_METADATA_HASH),
        "nothing before it is written"
    );
    coordinator.metadata("g").commit(update).unwrap();
    assert_eq!(
        (coordinator.epoch("g"), coordinator.stored_hash("g")),
        (11, -3_659_924_302_462_763_846)
    );
    assert!(!coordinator.heartbeat_bumps_epoch("g"), "a member that changes its client id only");
}
