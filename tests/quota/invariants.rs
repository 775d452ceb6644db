//! The invariants of client quotas. Number 7, for replication, is in [`crate::replication`].

use crate::seed::cases;
use core::time::Duration;
use kafka_coordination::Monotonic;
use kafka_coordination::quota::{
    Client, ClientQuotas, QuotaConfig, QuotaConfigError, QuotaEntity, QuotaType,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::HashMap;

const NAMES: [&str; 3] = ["a", "b", ""];
const TYPES: [QuotaType; 3] = [QuotaType::Produce, QuotaType::Fetch, QuotaType::Request];
const ALICE: Client<'_> = Client { user: "alice", client_id: "checkout" };

#[derive(Clone, Copy, Debug)]
enum Op {
    Set(QuotaEntity<'static>, QuotaType, Option<f64>),
    /// A request with its bytes and its nanoseconds.
    Record(Client<'static>, QuotaType, u64, u64),
    Advance(i64),
    Timeout,
}

fn ops(
    limit: impl Strategy<Value = f64> + 'static,
    amount: impl Strategy<Value = (u64, u64)> + 'static,
    step_ms: impl Strategy<Value = i64> + 'static,
) -> impl Strategy<Value = Vec<Op>> {
    let name = || proptest::option::of(select(&NAMES[..]));
    let entity = prop_oneof![
        name().prop_map(QuotaEntity::User),
        name().prop_map(QuotaEntity::ClientId),
        (name(), name()).prop_map(|(user, id)| QuotaEntity::UserAndClientId(user, id)),
    ];
    let set = (entity, select(&TYPES[..]), proptest::option::weighted(0.8, limit));
    let record = (select(&NAMES[..]), select(&NAMES[..]), select(&TYPES[..]), amount);
    let op = prop_oneof![
        3 => set.prop_map(|(entity, quota_type, limit)| Op::Set(entity, quota_type, limit)),
        12 => record.prop_map(|(user, client_id, quota_type, (bytes, nanos))| {
            Op::Record(Client { user, client_id }, quota_type, bytes, nanos)
        }),
        4 => step_ms.prop_map(Op::Advance),
        1 => Just(Op::Timeout),
    ];
    vec(op, 0..300)
}

/// Operations with usage near the limits, and a clock that sometimes goes back.
fn ordinary_ops() -> impl Strategy<Value = Vec<Op>> {
    let step_ms = prop_oneof![8 => -100..1_500_i64, 4 => Just(1_000), 1 => 0..15_000_i64];
    ops(1.0..100.0, (0..500_u64, 0..2_000_000_000_u64), step_ms)
}

fn quotas(window_num: u32, window_size_seconds: u32) -> ClientQuotas {
    let mut config = QuotaConfig::default();
    (config.window_num, config.window_size_seconds) = (window_num, window_size_seconds);
    ClientQuotas::new(config).unwrap()
}

/// Executes an operation. Returns the throttle time of a request.
fn execute(quotas: &mut ClientQuotas, now: &mut Monotonic, op: Op) -> Option<i32> {
    match op {
        Op::Set(entity, quota_type, limit) => quotas.set(entity, quota_type, limit),
        Op::Advance(ms) => *now = now.saturating_add(ms),
        Op::Timeout => quotas.handle_timeout(*now),
        Op::Record(client, quota_type, bytes, nanos) => {
            let time = Duration::from_nanos(nanos);
            return Some(match quota_type {
                QuotaType::Produce => quotas.record_produce(client, bytes, Some(time), *now),
                QuotaType::Fetch => quotas.record_fetch(client, bytes, time, *now),
                _ => quotas.record_request(client, time, *now),
            });
        }
    }
    None
}

/// The start, the last event and the sum of a sample.
type Sample = (i64, i64, i64);

/// Client quotas with samples of one second, whose rates are independent and never expire.
#[derive(Default)]
struct Model {
    window_num: i64,
    now: i64,
    limits: HashMap<(QuotaType, QuotaEntity<'static>), f64>,
    /// The ring of each rate, and its current index.
    rates: HashMap<(QuotaType, QuotaEntity<'static>), (Vec<Sample>, usize)>,
}

impl Model {
    /// The limit that applies, and the key of its rate.
    fn quota(
        &self,
        client: Client<'static>,
        quota_type: QuotaType,
    ) -> Option<(f64, QuotaEntity<'static>)> {
        use QuotaEntity::{ClientId, User, UserAndClientId as Both};
        let (user, id) = (Some(client.user), Some(client.client_id));
        let mut levels = [
            (Both(user, id), Both(user, id)),
            (Both(user, None), Both(user, id)),
            (User(user), User(user)),
            (Both(None, id), Both(user, id)),
            (Both(None, None), Both(user, id)),
            (User(None), User(user)),
            (ClientId(id), ClientId(id)),
            (ClientId(None), ClientId(id)),
        ]
        .into_iter();
        levels.find_map(|(it, rate)| Some((*self.limits.get(&(quota_type, it))?, rate)))
    }

    fn record(&mut self, client: Client<'static>, quota_type: QuotaType, amount: i64) -> i32 {
        let Some((limit, rate)) = self.quota(client, quota_type) else { return 0 };
        let (now, count) = (self.now, self.window_num);
        let new = (now, now, 0);
        let (ring, current) =
            self.rates.entry((quota_type, rate)).or_insert_with(|| (vec![new], 0));
        if now - ring[*current].0 >= 1_000 {
            *current = (*current + 1) % (count as usize + 1);
            ring.resize(ring.len().max(*current + 1), new);
            ring[*current] = new;
        }
        ring[*current] = (ring[*current].0, now, ring[*current].2 + amount);
        ring.iter_mut().filter(|it| now - it.1 >= count * 1_000).for_each(|it| *it = new);
        let total = ring.iter().map(|it| it.2).sum::<i64>() as f64;
        let elapsed = now - ring.iter().map(|it| it.0).min().unwrap();
        let window = (elapsed + (count - 1 - elapsed / 1_000).max(0) * 1_000).max(1) as f64;
        let scale = if quota_type == QuotaType::Request { 1e-7 } else { 1.0 };
        let rate = total * scale / (window / 1_000.0);
        ((rate - limit) / limit * window).round().max(0.0) as i32
    }

    fn execute(&mut self, now: Monotonic, op: Op) -> Option<i32> {
        match op {
            Op::Set(entity, it, Some(limit)) => _ = self.limits.insert((it, entity), limit),
            Op::Set(entity, it, None) => _ = self.limits.remove(&(it, entity)),
            Op::Advance(_) => {}
            Op::Timeout => self.now = self.now.max(now.as_millis()),
            Op::Record(client, quota_type, bytes, nanos) => {
                self.now = self.now.max(now.as_millis());
                let mut throttle = self.record(client, QuotaType::Request, nanos as i64).min(1_000);
                let never_fits = self
                    .quota(client, quota_type)
                    .is_some_and(|(limit, _)| bytes as f64 > limit * (self.window_num - 1) as f64);
                let is_exempt = quota_type == QuotaType::Fetch
                    && never_fits
                    && throttle.max(self.record(client, quota_type, 0)) == 0;
                if quota_type != QuotaType::Request {
                    let for_bytes = self.record(client, quota_type, bytes as i64);
                    throttle = if is_exempt { 0 } else { throttle.max(for_bytes) };
                }
                if quota_type == QuotaType::Fetch && throttle > 0 {
                    self.record(client, quota_type, -(bytes as i64));
                }
                return Some(throttle);
            }
        }
        None
    }
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn invariant_1_a_client_without_a_limit_is_not_throttled_and_has_no_state(ops in ordinary_ops()) {
        let (mut quotas, mut now) = (quotas(11, 1), Monotonic::from_millis(0));
        for op in ops {
            let op = match op {
                // The quotas apply to another user only.
                Op::Set(_, it, limit) => Op::Set(QuotaEntity::User(Some(ALICE.user)), it, limit),
                op => op,
            };
            prop_assert_eq!(execute(&mut quotas, &mut now, op).unwrap_or(0), 0);
            let stats = quotas.stats();
            prop_assert_eq!((stats.rates, stats.bytes, quotas.next_deadline()), (0, 0, None));
            prop_assert_eq!(quotas.is_empty(), stats.limits == 0);
        }
    }

    #[test]
    fn invariant_2_a_greedy_producer_is_held_to_its_limit(
        limit in 1_000..100_000_000_u64,
        percents in vec(10..100_u64, 1..8),
        round_trip_ms in 1..50,
    ) {
        let (mut quotas, mut now, mut total) = (quotas(11, 1), Monotonic::from_millis(0), 0);
        quotas.set(QuotaEntity::User(None), QuotaType::Produce, Some(limit as f64));
        for bytes in percents.iter().cycle().map(|percent| limit * percent / 100) {
            total += bytes;
            let throttle_ms = quotas.record_produce(ALICE, bytes, None, now);
            now = now.saturating_add(throttle_ms.max(round_trip_ms).into());
            if now.as_millis() >= 600_000 {
                break;
            }
        }
        let share = total as f64 / (limit * 600) as f64;
        prop_assert!((0.95..=1.05).contains(&share), "{}", share);
    }

    #[test]
    fn invariant_2_a_client_at_half_its_limit_is_never_throttled(
        window_num in 2..12_u32,
        requests in vec((0..1_500_i64, 0..800_u64), 0..200),
    ) {
        let (mut quotas, mut now) = (quotas(window_num, 1), 0);
        quotas.set(QuotaEntity::User(None), QuotaType::Produce, Some(1_000.0));
        let mut sent = Vec::<(i64, u64)>::new();
        for (pause_ms, bytes) in requests {
            now += pause_ms;
            let recent: u64 = sent.iter().filter(|it| now - it.0 < 1_000).map(|it| it.1).sum();
            let bytes = bytes.min(500 - recent);
            sent.push((now, bytes));
            prop_assert_eq!(quotas.record_produce(ALICE, bytes, None, Monotonic::from_millis(now)), 0);
        }
    }

    #[test]
    fn invariants_3_and_5_rates_are_independent_and_expire_without_effect(
        window_num in select(&[1_u32, 2, 3, 11][..]),
        ops in ordinary_ops(),
    ) {
        let (mut quotas, mut now) = (quotas(window_num, 1), Monotonic::from_millis(0));
        let mut model = Model { window_num: window_num.into(), now: i64::MIN, ..Model::default() };
        let mut throttled = 0;
        for op in ops {
            let throttle_ms = execute(&mut quotas, &mut now, op);
            prop_assert_eq!(throttle_ms, model.execute(now, op), "{:?}", op);
            throttled += u64::from(throttle_ms > Some(0));
        }
        quotas.handle_timeout(Monotonic::from_millis(model.now + model.window_num * 1_000));
        let stats = quotas.stats();
        prop_assert_eq!((stats.rates, stats.bytes, quotas.next_deadline()), (0, 0, None));
        prop_assert_eq!((stats.limits, stats.throttled_requests), (model.limits.len(), throttled));
    }

    #[test]
    fn invariant_4_a_throttled_fetch_is_not_counted(
        used in 0..10_000_u64,
        bytes in 0..20_000_u64,
        seconds in 0..3_u64,
    ) {
        let (mut quotas, now) = (quotas(11, 1), Monotonic::from_millis(0));
        quotas.set(QuotaEntity::User(None), QuotaType::Fetch, Some(1_000.0));
        quotas.set(QuotaEntity::User(None), QuotaType::Request, Some(10.0));
        prop_assert_eq!(quotas.record_fetch(ALICE, used, Duration::ZERO, now), 0);
        let throttle_ms = quotas.record_fetch(ALICE, bytes, Duration::from_secs(seconds), now);
        let total = if throttle_ms > 0 { used } else { used + bytes };
        quotas.set(QuotaEntity::User(None), QuotaType::Request, None);
        // Beyond 10,000 bytes each byte costs a millisecond, which shows the total.
        prop_assert_eq!(quotas.record_fetch(ALICE, 10_000, Duration::ZERO, now) as u64, total);
    }

    #[test]
    fn a_consumer_gets_batches_of_any_size_and_is_held_to_its_limit(
        window_num in select(&[1_u32, 2, 11][..]),
        bytes in prop_oneof![Just(24_000), 19_990..20_010_u64, 2_000..2_000_000_u64],
    ) {
        let (mut quotas, mut now) = (quotas(window_num, 1), Monotonic::from_millis(0));
        quotas.set(QuotaEntity::User(None), QuotaType::Fetch, Some(2_000.0));
        let mut batches = 0;
        // The time for 100 batches at the limit.
        while now.as_millis() < bytes as i64 * 50 {
            let throttle_ms = quotas.record_fetch(ALICE, bytes, Duration::ZERO, now);
            batches += u64::from(throttle_ms == 0);
            now = now.saturating_add(throttle_ms.max(10).into());
        }
        // As in Kafka, the bytes that are withheld lengthen the throttle time too.
        prop_assert!((30..=115).contains(&batches), "{}", batches);
    }

    #[test]
    fn invariant_6_no_input_panics_or_gives_a_negative_time(
        window_num in select(&[1_u32, 11, 10_000][..]),
        window_size_seconds in select(&[1, u32::MAX][..]),
        ops in ops(
            prop_oneof![proptest::num::f64::ANY, Just(f64::NAN), Just(f64::INFINITY), Just(1.0)],
            any::<(u64, u64)>(),
            prop_oneof![any::<i64>(), 0..2_000_i64],
        ),
    ) {
        let (mut quotas, mut now) = (quotas(window_num, window_size_seconds), Monotonic::from_millis(i64::MIN));
        for op in ops {
            prop_assert!(execute(&mut quotas, &mut now, op).unwrap_or(0) >= 0);
            prop_assert!(quotas.max_fetch_bytes(ALICE) >= 0);
        }
        prop_assert!(quotas.record_request(ALICE, Duration::MAX, now) >= 0);
    }
}

#[test]
fn a_limit_that_is_not_above_zero_is_no_limit() {
    for limit in [0.0, -1.0, f64::NAN] {
        let mut quotas = quotas(11, 1);
        quotas.set(QuotaEntity::User(None), QuotaType::Fetch, Some(1.0));
        assert_eq!(quotas.max_fetch_bytes(ALICE), 10);
        quotas.set(QuotaEntity::User(None), QuotaType::Fetch, Some(limit));
        assert_eq!((quotas.is_empty(), quotas.max_fetch_bytes(ALICE)), (true, i32::MAX));
    }
}

#[test]
fn an_invalid_config_is_rejected() {
    let error = |change: fn(&mut QuotaConfig)| {
        let mut config = QuotaConfig::default();
        change(&mut config);
        ClientQuotas::new(config).err()
    };
    assert_eq!(error(|it| it.window_num = 0), Some(QuotaConfigError::WindowNum));
    assert_eq!(error(|it| it.window_num = 10_001), Some(QuotaConfigError::WindowNum));
    assert_eq!(error(|it| it.window_size_seconds = 0), Some(QuotaConfigError::WindowSize));
    assert_eq!(error(|it| it.bytes_max = 1_000), Some(QuotaConfigError::BytesMax));
}
