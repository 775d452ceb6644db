//! What an operator sees of producers: stats, events and config errors.

use crate::log::{Log, data_batch};
use kafka_coordination::producer::{EpochBump, ProducerConfig, ProducerStats};

#[test]
fn stats_follow_producers_and_verifications() {
    let mut log = Log::new(ProducerConfig::default());
    assert_eq!(log.states.stats(), ProducerStats::default());
    log.append_from_client(&data_batch(1, 0, 0, 0, 0));
    log.start_verification(2, 0, 0, EpochBump::Supported);
    let stats = log.states.stats();
    assert_eq!((stats.producers, stats.verifications, stats.ongoing_transactions), (1, 1, 0));
    assert!((200..500).contains(&stats.bytes), "{stats:?}");
    log.expire(i64::MAX);
    assert_eq!(log.states.stats(), ProducerStats::default());
}

#[test]
fn an_expiration_of_zero_is_an_invalid_config() {
    assert_eq!(ProducerConfig::default().validate(), Ok(()));
    let error = ProducerConfig::default().with_expiration_ms(0).unwrap().validate().unwrap_err();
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
