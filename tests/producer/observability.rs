//! What an operator sees of producers: stats, events and config errors.

use crate::log::{Log, data_batch};
use kafka_coordination::producer::{EpochBump, ProducerConfig};

#[test]
fn stats_follow_producers_and_verifications() {
    let mut log = Log::new(ProducerConfig::default());
    let empty = log.states.stats();
    log.append_from_client(&data_batch(1, 0, 0, 0, 0));
    log.start_verification(2, 0, 0, EpochBump::Supported);
    let stats = log.states.stats();
    assert_eq!((stats.producers, stats.verifications, stats.ongoing_transactions), (1, 1, 0));
    assert!((200..2_000).contains(&(stats.bytes - empty.bytes)), "{stats:?}");
    log.expire(i64::MAX);
    let stats = log.states.stats();
    assert_eq!((stats.producers, stats.verifications), (0, 0));
}

#[test]
fn an_expiration_of_zero_is_an_invalid_config() {
    assert_eq!(ProducerConfig::default().validate(), Ok(()));
    let config =
        |ms| ProducerConfig::default().with_expiration(core::time::Duration::from_millis(ms));
    assert_eq!(config(1).validate(), Ok(()));
    let error = config(0).validate().unwrap_err();
    assert!(error.to_string().starts_with("expiration_ms is 0"), "{error}");
}

#[cfg(feature = "std")]
#[test]
fn rejected_batches_and_expired_producers_are_logged() {
    let mut log = Log::new(ProducerConfig::default());
    log.append_from_client(&data_batch(1, 3, 0, 0, 0));
    let events = crate::events::events(|| {
        log.append_from_client(&data_batch(1, 2, 0, 0, 1));
        log.expire(i64::MAX);
    });
    assert!(
        events[0].starts_with("INFO batch refused producer_id=1 producer_epoch=2"),
        "{events:?}"
    );
    assert_eq!(events[1..], ["DEBUG producers expired count=1"]);
}

#[cfg(feature = "std")]
#[test]
fn what_a_follower_accepts_despite_the_rules_is_logged() {
    use crate::log::{marker, transactional};
    use kafka_coordination::producer::MarkerKind;

    let mut log = Log::without_verification();
    let mut events = |batch| crate::events::events(|| log.replicate(&[batch]));
    for (epoch, offset) in [(3, 0), (3, 1), (4, 2)] {
        assert!(events(data_batch(1, epoch, 0, 0, offset)).is_empty());
    }
    assert_eq!(
        events(transactional(data_batch(1, 3, 0, 0, 3))),
        ["DEBUG a replicated batch has an older epoch producer_id=1 epoch=3 current=4"]
    );
    let accepted = "DEBUG a replicated batch is accepted despite an error producer_id=1 error=";
    assert_eq!(
        events(data_batch(1, 3, 1, 1, 4)),
        [format!("{accepted}producer 1 has had a transaction open since offset 3")]
    );
    assert!(events(marker(1, 3, MarkerKind::Abort, 7, 5)).is_empty());
    assert_eq!(
        events(marker(1, 3, MarkerKind::Abort, 6, 6)),
        [format!("{accepted}coordinator epoch 6 is fenced by 7")]
    );
}

#[cfg(feature = "std")]
#[test]
fn evictions_are_logged() {
    use crate::events::events;
    use crate::log::transactional;

    let mut log = Log::with_max_producers(1);
    let mut append = |id| events(|| log.replicate(&[transactional(data_batch(id, 0, 0, 0, id))]));
    assert!(append(1).is_empty() && append(2).is_empty(), "no producer can be evicted");

    let mut log = Log::with_max_producers(1);
    let mut append = |id| events(|| log.replicate(&[data_batch(id, 0, 0, 0, id)]));
    assert!(append(1).is_empty());
    let [warning] = &append(2)[..] else { panic!("no single event") };
    assert!(warning.starts_with("WARN") && warning.ends_with("count=1 max=1"), "{warning}");
    assert_eq!(append(3), ["DEBUG producers evicted at the producer limit count=1 max=1"]);
}
