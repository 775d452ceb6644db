//! Many clients on a store that is slow, or that hangs.

use crate::broker::{Broker, Machine, Response};
use crate::disk::Coverage;
use crate::events::events;
use crate::topics::Change;
use kafka_coordination::wire::kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, GroupId, OffsetCommitRequest, ResponseKind, TopicName,
};
use kafka_coordination::{ErrorCode, TopicId};
use std::sync::atomic::Ordering::Relaxed;

/// A broker with a topic. Its groups are not loaded yet.
fn start() -> (Machine, Broker) {
    let machine = Machine::new(0, None, &Coverage::default());
    let mut broker = machine.start(0).unwrap();
    let create = Change::Create { id: TopicId::from_u128(7), partitions: 1 };
    broker.change("orders", create).unwrap().unwrap();
    (machine, broker)
}

/// Executes one job, and passes the host its result.
fn complete_job(broker: &mut Broker) {
    broker.step_writer().unwrap();
    broker.step_writer().unwrap();
}

/// The load of the new table, the write of its import, and the load after that.
fn load(broker: &mut Broker) {
    (0..3).for_each(|_| complete_job(broker));
}

fn commit(broker: &mut Broker, group: usize) -> Response {
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName("orders".into()))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let request = OffsetCommitRequest::default().with_group_id(GroupId(group.to_string().into()));
    broker.send(ApiKey::OffsetCommit, request.with_topics(vec![topic]))
}

/// The first commit is written at once, and the others wait for that write.
#[test]
fn commits_that_wait_share_a_write() {
    let (_, mut broker) = start();
    load(&mut broker);
    let responses: Vec<_> = (0..250).map(|group| commit(&mut broker, group)).collect();
    let acknowledged_counts = [(); 2].map(|()| {
        complete_job(&mut broker);
        let acknowledged = responses.iter().flat_map(Response::try_recv).filter(|response| {
            let ResponseKind::OffsetCommit(response) = response else { panic!("{response:?}") };
            response.topics[0].partitions[0].error_code == ErrorCode::None.code()
        });
        acknowledged.count()
    });
    assert_eq!(acknowledged_counts, [1, 249]);
}

#[test]
fn a_load_or_a_write_that_hangs_is_logged_in_each_minute() {
    for (is_loaded, call) in [(false, "StoredGroups::loaded"), (true, "StoredGroups::written")] {
        let (machine, mut broker) = start();
        if is_loaded {
            load(&mut broker);
        }
        for minute in 0..3 {
            let logged = events(|| {
                for _ in 0..60 {
                    machine.time.fetch_add(1000, Relaxed);
                    commit(&mut broker, 0);
                    broker.poll();
                }
            });
            let is_warning = |line: &String| line.starts_with("WARN") && line.contains(call);
            assert!(logged.iter().any(is_warning), "{call}, minute {minute}: {logged:?}");
        }
    }
}
