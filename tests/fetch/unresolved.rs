//! How a request updates or forgets a partition whose topic id is resolved or not (KAFKA-13111).

use crate::host::{Broker, FOO, Topic, at_hwm, fetch};
use kafka_coordination::fetch::FetchParams;

/// The topic `foo` after it was created again.
const NEW_FOO: Topic = Topic { id: 9, name: "foo" };

#[derive(Clone, Copy, Debug)]
enum Change {
    Update(Topic),
    Forget(Topic),
}

/// Opens a session with partition 0 of `FOO` at offset 0, and changes it with a request at offset 5.
/// The metadata has `at_first` and `later` at these two times. Returns the topic id, the name and the
/// offset of each partition that is then read.
fn reads_after(
    at_first: &[Topic],
    later: &[Topic],
    change: Change,
) -> Vec<(u128, Option<String>, i64)> {
    let mut broker = Broker::with_one_shard(1, 0);
    broker.names = at_first.iter().map(|it| (it.id, it.name)).collect();
    let session_id = broker.serve(&fetch(0, 0).with_partition(FOO, 0), |_| at_hwm(10)).session_id;
    broker.names = later.iter().map(|it| (it.id, it.name)).collect();
    let next = fetch(session_id, 1);
    let context = broker.begin(&match change {
        Change::Update(topic) => next.with_partition_params(topic, 0, FetchParams::new(5, 1000)),
        Change::Forget(topic) => next.with_forgotten(topic, 0),
    });
    assert!(context.error().is_none());
    let visit = broker.cache.visit(&context);
    visit
        .map(|it| {
            (it.topic_id.as_u128(), it.topic.map(ToString::to_string), it.params.fetch_offset)
        })
        .collect()
}

#[test]
fn a_partition_is_found_by_its_topic_id_and_keeps_the_first_name_that_it_gets() {
    use Change::{Forget, Update};
    let named = |topic: Topic, offset| (topic.id, Some(topic.name.to_owned()), offset);
    let (known, unknown): (&[Topic], &[Topic]) = (&[FOO], &[]);
    let cases = [
        // The session's metadata, the request's metadata, the request, and the reads.
        (known, known, Update(FOO), vec![named(FOO, 5)]),
        (unknown, unknown, Update(FOO), vec![(FOO.id, None, 5)]),
        (unknown, known, Update(FOO), vec![named(FOO, 5)]),
        (known, unknown, Update(FOO), vec![named(FOO, 5)]),
        (known, &[NEW_FOO], Update(NEW_FOO), vec![named(FOO, 0), named(NEW_FOO, 5)]),
        (known, known, Forget(FOO), vec![]),
        (unknown, unknown, Forget(FOO), vec![]),
        (unknown, known, Forget(FOO), vec![]),
        (known, unknown, Forget(FOO), vec![]),
        (known, &[NEW_FOO], Forget(NEW_FOO), vec![named(FOO, 0)]),
    ];
    for (at_first, later, change, reads) in cases {
        assert_eq!(
            reads_after(at_first, later, change),
            reads,
            "{at_first:?} {later:?} {change:?}"
        );
    }
}
