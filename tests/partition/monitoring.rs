//! The `tracing` events of ISR changes and log truncations.

use crate::events::events;
use crate::host::{Host, batch, response};
use kafka_coordination::partition::{Acks, FetchedPartition};
use kafka_coordination::{ErrorCode, OffsetAndEpoch};

#[test]
fn an_isr_expansion_and_a_rejected_isr_shrink_are_logged() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 0), &[1]);
    let expansion = events(|| {
        host.fetch(2, 0);
        host.respond_to_alter_partition(Ok(1));
    });
    assert_eq!(
        expansion,
        [
            "INFO proposing an ISR topic=orders partition=0 isr=[\
             IsrMember { broker_id: 1, broker_epoch: 100 }, \
             IsrMember { broker_id: 2, broker_epoch: 200 }]",
            "INFO ISR updated topic=orders partition=0 isr=[1, 2]",
        ]
    );

    // Follower 2 lags for longer than `replica.lag.time.max.ms`.
    host.append(2, Acks::Leader);
    let shrink = events(|| {
        host.advance(60_000);
        host.respond_to_alter_partition(Err(ErrorCode::FencedLeaderEpoch));
    });
    assert_eq!(
        shrink,
        [
            "INFO proposing an ISR topic=orders partition=0 \
             isr=[IsrMember { broker_id: 1, broker_epoch: 100 }]",
            "INFO ISR change failed topic=orders partition=0 error=FencedLeaderEpoch",
        ]
    );
}

#[test]
fn an_isr_with_an_outdated_partition_epoch_is_logged() {
    let mut host = Host::new(1);
    host.apply_registration(1, (0, 5), &[1]);
    host.fetch(2, 0);
    assert_eq!(
        events(|| host.respond_to_alter_partition(Ok(4))).last().unwrap(),
        "INFO ISR ignored topic=orders partition=0 leader_epoch=0 partition_epoch=4 isr=[1, 2]"
    );
}

#[test]
fn a_follower_logs_a_truncation_but_not_an_append() {
    let mut host = Host::new(1);
    host.apply_registration(2, (1, 0), &[1, 2]);
    let append = events(|| {
        host.fetch_from_leader(response(0, 4), &[batch(0, 5, 0), batch(6, 9, 0)]);
    });
    assert_eq!(append, [""; 0]);

    let diverging_epoch = Some(OffsetAndEpoch::new(6, 0));
    let truncation = events(|| {
        host.fetch_from_leader(FetchedPartition { diverging_epoch, ..response(0, 4) }, &[]);
    });
    // `log_end_offset` is the offset before the truncation.
    assert_eq!(
        truncation,
        ["INFO log truncated topic=orders partition=0 log_end_offset=10 high_watermark=4 \
          operation=Truncate { end_offset: 6 }"]
    );
}
