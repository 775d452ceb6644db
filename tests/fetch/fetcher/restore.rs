//! Export and import of a session, and the states that are rejected.

use crate::fetcher::fixture::{NO_ID, TOPIC_ID_A, TOPIC_ID_B, at_offset, metadata};
use kafka_coordination::fetch::{FetchMetadata, FetcherSession, RestoreError, SessionPartition};
use kafka_coordination::{TopicId, TopicName};

/// Restores a session. `next` is the session id and epoch of its next request.
fn restore(
    next: FetchMetadata,
    partitions: &[(TopicId, &str, i32)],
    names: &[(TopicId, &str)],
) -> Result<FetcherSession, RestoreError> {
    let partitions: Vec<_> = partitions
        .iter()
        .map(|(id, topic, partition)| (*id, TopicName::from(*topic), *partition))
        .collect();
    let names: Vec<_> = names.iter().map(|(id, topic)| (*id, TopicName::from(*topic))).collect();
    let partitions = partitions.iter().map(|(id, topic, partition)| SessionPartition {
        id: *id,
        topic,
        partition: *partition,
        params: at_offset(0),
    });
    FetcherSession::restore(1, next, partitions, names.iter().map(|(id, topic)| (*id, topic)))
}

#[test]
fn restoring_an_invalid_state_returns_the_error_of_the_violated_invariant() {
    let next = metadata(5, 3);
    let foo = || TopicName::from("foo");
    let epoch_error = |next| RestoreError::Epoch { next };
    let cases = [
        (restore(metadata(5, -2), &[], &[]), epoch_error(metadata(5, -2))),
        (restore(metadata(0, 1), &[], &[]), epoch_error(metadata(0, 1))),
        (
            restore(next, &[(TOPIC_ID_A, "foo", 1), (TOPIC_ID_B, "foo", 1)], &[]),
            RestoreError::DuplicatePartition { topic: foo(), partition: 1 },
        ),
        (
            restore(next, &[(TOPIC_ID_A, "foo", 1)], &[(NO_ID, "foo")]),
            RestoreError::ZeroTopicId { topic: foo() },
        ),
        (
            restore(next, &[(TOPIC_ID_A, "foo", 1)], &[(TOPIC_ID_A, "foo"), (TOPIC_ID_A, "foo")]),
            RestoreError::DuplicateTopicId { id: TOPIC_ID_A },
        ),
        (
            restore(next, &[], &[(TOPIC_ID_A, "foo")]),
            RestoreError::UnusedTopicId { id: TOPIC_ID_A, topic: foo() },
        ),
        (
            restore(
                next,
                &[(TOPIC_ID_A, "foo", 1), (TOPIC_ID_B, "foo", 2)],
                &[(TOPIC_ID_A, "foo")],
            ),
            RestoreError::UnnamedTopicId { id: TOPIC_ID_B, topic: foo(), partition: 2 },
        ),
    ];
    for (result, error) in cases {
        assert_eq!(result.err(), Some(error));
    }
}

#[test]
fn valid_states_are_imported() {
    for next in
        [metadata(0, 0), metadata(0, -1), metadata(-7, 0), metadata(5, -1), metadata(5, i32::MAX)]
    {
        // A session that does not use topic ids has no id-to-name map, even if partitions have ids.
        let partitions = [(TOPIC_ID_A, "foo", 0), (NO_ID, "foo", 1)];
        assert_eq!(restore(next, &partitions, &[]).map(|it| it.next_metadata()), Ok(next));
        // Two topic names may share an id. The map holds only one of them.
        let partitions = [(TOPIC_ID_A, "foo", 0), (TOPIC_ID_A, "bar", 0)];
        assert_eq!(
            restore(next, &partitions, &[(TOPIC_ID_A, "bar")]).map(|it| it.next_metadata()),
            Ok(next)
        );
    }
}
