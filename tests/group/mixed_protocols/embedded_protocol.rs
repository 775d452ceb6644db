//! The embedded consumer protocol: subscriptions and assignments in `JoinGroup` and `SyncGroup`.

use crate::mixed_protocols::invariants::fraction_of_cases;
use kafka_coordination::group::protocol::{
    Assignment, HIGHEST_VERSION, Subscription, TopicPartitions,
};
use kafka_coordination::group_record::{List, Text};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

/// Decodes the bytes as a subscription and as an assignment, truncated at each index and with each
/// byte replaced. GM-15: decoding neither panics nor allocates.
fn decode_corrupted(bytes: &[u8], byte: u8) {
    let count = |topics: List<'_, TopicPartitions<'_>>| -> usize {
        topics.iter().map(|topic| 1 + topic.partitions.iter().count()).sum()
    };
    for index in 0..bytes.len() {
        let mut changed = bytes.to_vec();
        changed[index] = byte;
        for bytes in [&bytes[..index], &changed] {
            let allocated = allocation_counter::measure(|| {
                let subscribed = Subscription::decode(bytes)
                    .map_or(0, |it| it.topics.iter().count() + count(it.owned));
                let assigned = Assignment::decode(bytes).map_or(0, |it| count(it.partitions));
                assert!(subscribed.max(assigned) <= bytes.len(), "GM-15: {bytes:?}");
            });
            assert_eq!(allocated.bytes_total, 0, "GM-15: {bytes:?}");
        }
    }
}

proptest! {
    #![proptest_config(fraction_of_cases(1))]

    #[test]
    fn embedded_messages_round_trip_and_corrupt_bytes_do_not_panic(
        version in 0..=HIGHEST_VERSION,
        topics in vec((".{0,5}", vec(any::<i32>(), 0..4)), 0..4),
        user_data in option::of(vec(any::<u8>(), 0..5)),
        generation in any::<i32>(),
        rack_id in option::of(".{0,5}"),
        corrupt_byte in any::<u8>(),
    ) {
        let names: Vec<Text<'_>> = topics.iter().map(|(name, _)| name.as_str().into()).collect();
        let partitions: Vec<_> = { names.iter().zip(&topics) }
            .map(|(&topic, (_, it))| TopicPartitions { topic, partitions: List::from(&**it) })
            .collect();
        let (partitions, user_data) = (List::from(&*partitions), user_data.as_deref());
        let subscription = Subscription {
            version,
            topics: List::from(&*names),
            user_data,
            owned: if version >= 1 { partitions } else { List::default() },
            generation: if version >= 2 { generation } else { -1 },
            rack_id: rack_id.as_deref().filter(|_| version >= 3).map(Text::from),
        };
        let assignment = Assignment { version, partitions, user_data };
        let (mut subscription_bytes, mut assignment_bytes) = (Vec::new(), Vec::new());
        subscription.encode(&mut subscription_bytes).unwrap();
        assignment.encode(&mut assignment_bytes).unwrap();
        assert_eq!(Subscription::decode(&subscription_bytes), Ok(subscription), "GM-15");
        assert_eq!(Assignment::decode(&assignment_bytes), Ok(assignment), "GM-15");
        decode_corrupted(&subscription_bytes, corrupt_byte);
        decode_corrupted(&assignment_bytes, corrupt_byte);
    }
}
