//! Recording the usage of random clients, each of which has the quota of the default client id.
//!
//! `cargo bench --features access --bench quota`

#![allow(
    clippy::cast_possible_truncation,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    reason = "a benchmark, with small numbers"
)]

#[path = "../support/timing.rs"]
mod timing;

use core::hint::black_box;
use core::num::NonZeroU32;
use core::time::Duration;
use kafka_coordination::quota::{Client, ClientQuotas, QuotaConfig, QuotaEntity, QuotaType};
use kafka_coordination::{Monotonic, Random as _, SeededRandom};

/// Returns a closure that records one `Produce` request. Each client sends about 16 in a second,
/// and all its samples are in use.
fn produce(clients: u32, time: Option<Duration>) -> impl FnMut() {
    let mut quotas = ClientQuotas::new(QuotaConfig::default()).expect("the config is valid");
    quotas.set(QuotaEntity::ClientId(None), QuotaType::Produce, Some(1e9));
    quotas.set(QuotaEntity::ClientId(None), QuotaType::Request, Some(100.0));
    let ids: Vec<_> = (0..clients).map(|index| format!("producer-{index:09}")).collect();
    let count = NonZeroU32::new(clients).expect("there are clients");
    let (mut random, mut micros) = (SeededRandom::new(1), 0);
    let step_micros = i64::from(62_500 / clients);
    let mut record = move || {
        let client = Client { user: "ANONYMOUS", client_id: &ids[random.below(count) as usize] };
        micros += step_micros;
        let now = Monotonic::from_millis(micros / 1_000);
        assert_eq!(quotas.record_produce(black_box(client), 1_000, time, now), 0);
    };
    (0..clients * 16 * 13).for_each(|_| record());
    record
}

fn main() {
    let mut criterion = timing::criterion();
    for (row, time) in [("bytes", None), ("bytes and time", Some(Duration::from_micros(50)))] {
        for clients in [10, 1_000] {
            let name = format!("quota/{row}/{clients}");
            timing::measure(&mut criterion, &name, produce(clients, time));
        }
    }
    criterion.final_summary();
}
