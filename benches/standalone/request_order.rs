//! `RequestOrder` with many senders: transactional producers that take turns on one connection.

use crate::client::text;
use crate::timing::{is_measuring, measure, print_median};
use criterion::Criterion;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::wire::dispatch::{Context, RequestOrder};
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, EndTxnRequest, RequestHeader};
use std::hint::black_box;
use std::time::{Duration, Instant};

/// An order forgets senders after this many requests of others.
const SENDERS_MAX: i64 = 100_000;

/// Benchmarks a few senders, as many as an order is sure to remember, and ten times as many.
pub(crate) fn bench(criterion: &mut Criterion) {
    let header = RequestHeader::default().with_request_api_key(ApiKey::EndTxn as i16);
    let image = ClusterImage::new();
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    for senders in [100, SENDERS_MAX / 2, SENDERS_MAX * 5] {
        let mut order = RequestOrder::new(7);
        let (connection, mut ids) = (order.accept(), (0..senders).cycle());
        let request = EndTxnRequest::default().with_transactional_id(text("transactional"));
        let mut begin = || {
            let request = request.clone().with_producer_id(ids.next().unwrap().into());
            drop(black_box(connection.begin(request.into(), &context, || &mut order).unwrap()));
        };
        (0..senders).for_each(|_| begin());
        measure(criterion, &format!("request order/request/{senders}"), &mut begin);

        let name = format!("request order/longest call/{senders}");
        if is_measuring(&name) {
            print_median(&name, (0..11).map(|_| longest_call(&mut begin)), 1);
        }
    }
}

fn longest_call(call: &mut impl FnMut()) -> Duration {
    let times = (0..SENDERS_MAX).map(|_| {
        let start = Instant::now();
        call();
        start.elapsed()
    });
    times.max().unwrap()
}
