//! The guide's import of the producers that a host's former code knows.

include!("import_host.rs");

use super::{Broker, Disk, header, transactional};
use crate::host::TODAY;
use kafka_coordination::producer::MarkerKind::Abort;

#[test]
fn imported_producers_keep_their_deleted_batches_and_their_transactions() {
    let mut former = Broker::new();
    (0..2).for_each(|it| former.send(0, header(7, 0, it)));
    former.send(0, transactional(8, 3, 0));
    former.commit();
    former.verify(Ok(()));
    former.commit();
    former.transact(9, 0, Abort);
    let batch = |last_sequence, last_offset| CachedBatch {
        last_sequence,
        last_offset,
        offset_delta: 0,
        timestamp: TODAY,
    };
    let producers = vec![
        FormerProducer {
            id: 7,
            epoch: 0,
            batches: vec![batch(0, 0), batch(1, 1)],
            transaction: None,
        },
        FormerProducer { id: 8, epoch: 3, batches: vec![batch(0, 2)], transaction: Some(2) },
    ];
    let checkpoint = import(producers, &former.disk().batches[4].0, TODAY).ok();

    let mut broker = Broker::leading(Disk { checkpoint, start: 3, ..former.disk().clone() });
    (0..2).for_each(|it| broker.send(0, header(7, 0, it)));
    assert_eq!((broker.commit(), broker.last_stable_offset()), (vec![Ok(0), Ok(1)], Ok(3)));
    broker.send_marker(8, 4, Abort);
    assert_eq!((broker.commit(), broker.listed(3)), (vec![Ok(5)], vec![(3, 4), (2, 5)]));
}
