//! The `tracing` events of the session cache.

use crate::events::events;
use crate::host::{BAR, Broker, FOO, at_hwm, fetch};

#[test]
fn a_session_eviction_and_the_next_fetch_in_that_session_are_logged() {
    let mut broker = Broker::with_one_shard(1, 1000);
    let stale_id = broker.open_session(&fetch(0, 0).with_partition(FOO, 0));
    let logged = events(|| {
        broker.at_time(1001).open_session(&fetch(0, 0).with_first_partitions(BAR, 3));
        broker.serve(&fetch(stale_id, 1), |_| at_hwm(10));
    });
    assert_eq!(
        logged,
        [
            "DEBUG fetch session removed session_id=1 why=Evicted(Stale)",
            "DEBUG fetch session created session_id=2 partitions=3 fetcher=Consumer",
            "DEBUG fetch refused session_id=1 epoch=1 error=FETCH_SESSION_ID_NOT_FOUND",
        ]
    );
}
