//! Allocations, and the memory limit of rates.

use allocation_counter::measure;
use core::time::Duration;
use kafka_coordination::Monotonic;
use kafka_coordination::quota::{Client, ClientQuotas, QuotaConfig, QuotaEntity, QuotaType};

const BYTES_MAX: usize = 1 << 20;
const START: Monotonic = Monotonic::from_millis(0);

/// Gives each client id a quota of each type.
fn quotas() -> ClientQuotas {
    let mut config = QuotaConfig::default();
    config.bytes_max = BYTES_MAX;
    let mut quotas = ClientQuotas::new(config).unwrap();
    for quota_type in [QuotaType::Produce, QuotaType::Fetch, QuotaType::Request] {
        quotas.set(QuotaEntity::ClientId(None), quota_type, Some(1_000.0));
    }
    quotas
}

const fn client(client_id: &str) -> Client<'_> {
    Client { user: "alice", client_id }
}

#[test]
fn recording_for_a_known_client_allocates_nothing() {
    let (mut quotas, time) = (quotas(), Duration::from_millis(1));
    let ids: Vec<_> = (0..50).map(|index| format!("client-{index}")).collect();
    let mut round = |now| {
        for client in ids.iter().map(|id| client(id)) {
            let bytes = quotas.max_fetch_bytes(client) as u64 / 4;
            _ = quotas.record_produce(client, bytes, Some(time), now);
            _ = quotas.record_fetch(client, bytes, time, now);
            _ = quotas.record_request(client, time, now);
        }
        quotas.handle_timeout(now);
    };
    assert!(measure(|| round(START)).count_total > 0);
    // The rings fill up and wrap around.
    let steady = measure(|| (1..100).for_each(|step| round(START.saturating_add(step * 400))));
    assert_eq!(steady.count_total, 0);
    assert!(quotas.stats().throttled_requests > 0);
}

#[test]
fn a_flood_of_client_ids_stays_within_the_memory_limit() {
    let mut quotas = quotas();
    let record = |quotas: &mut ClientQuotas, id: &str, bytes| {
        quotas.record_produce(client(id), bytes, Some(Duration::ZERO), START)
    };
    let mut allocated =
        measure(|| assert_eq!(record(&mut quotas, "idle", 11_000), 1_000)).bytes_current;
    // Short ids make the tables large, and the long ids that follow must make do with the rest.
    for index in 0..20_000 {
        let length = if (10_000..10_500).contains(&index) { 32_767 } else { 8 };
        let id = "x".repeat(length - 8) + &format!("{index:08}");
        let memory = measure(|| {
            assert_eq!(record(&mut quotas, &id, 10_000), 0);
            // A client that stays active keeps its usage, and gets none of the others.
            let bytes = if index == 0 { 12_000 } else { 0 };
            assert_eq!(record(&mut quotas, "active", bytes), 2_000);
        });
        allocated += memory.bytes_current;
        assert_eq!(quotas.stats().bytes, allocated as usize);
        assert!(allocated as usize <= BYTES_MAX);
    }
    let stats = quotas.stats();
    assert!(stats.rates > 2_000, "{stats:?}");
    assert_eq!(stats.rates as u64 + stats.evictions, 2 * 20_002);
    allocated += measure(|| assert_eq!(record(&mut quotas, "idle", 0), 0)).bytes_current;

    let deadline = quotas.next_deadline().unwrap();
    assert_eq!(deadline, START.saturating_add(11_000));
    allocated += measure(|| quotas.handle_timeout(deadline)).bytes_current;
    assert_eq!((allocated, quotas.stats().bytes), (0, 0));
}

#[test]
fn requests_remove_expired_rates_two_at_a_time() {
    let mut quotas = quotas();
    for index in 0..10 {
        assert_eq!(quotas.record_produce(client(&index.to_string()), 1, None, START), 0);
    }
    let mut rates_after_request = |ms| {
        assert_eq!(quotas.record_produce(client("late"), 1, None, START.saturating_add(ms)), 0);
        quotas.stats().rates
    };
    assert_eq!([10_999, 11_000, 11_000].map(&mut rates_after_request), [11, 9, 7]);
    assert_eq!(quotas.stats().evictions, 0);
}
