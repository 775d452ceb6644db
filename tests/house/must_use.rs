//! A host that drops a result which it has to act on gets a warning. If one of these statements gave
//! none, this file would not compile.
#![deny(unfulfilled_lint_expectations)]

use kafka_coordination::fetch::{FetchCache, FetchContext};
use kafka_coordination::group::GroupCoordinator;
use kafka_coordination::kraft::Replica;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::voters::{
    Endpoints, ReplicaKey, SupportedVersions, VoterChangeError, VoterNode, VoterSet,
};
use kafka_coordination::producer::{ClientBatch, ProducerBatch, ProducerEntry};
use kafka_coordination::topology::{Caller, TopologyManager, mark};

#[test]
fn a_dropped_voter_set_changes_nothing_and_gives_a_warning() -> Result<(), VoterChangeError> {
    let node = |id| VoterNode {
        key: ReplicaKey::from_wire(id, 7),
        endpoints: Endpoints::empty(),
        supported_versions: SupportedVersions::ALL,
    };
    let voters = VoterSet::new([node(1), node(2)]);
    #[expect(unused_must_use)]
    voters.add_voter(node(3))?;
    #[expect(unused_must_use)]
    voters.remove_voter(&node(2).key)?;
    assert_eq!(voters.ids().collect::<Vec<_>>(), [1, 2]);
    Ok(())
}

const _: fn(&mut Replica, OffsetAndEpoch) = |replica, snapshot| {
    #[expect(unused_must_use)]
    replica.may_make_snapshot(snapshot);
    #[expect(unused_must_use)]
    replica.delete_before(snapshot);
};

const _: fn(&mut ClientBatch, &mut ProducerEntry, &ProducerBatch) = |client, entry, batch| {
    #[expect(unused_must_use)]
    client.take_receipt();
    #[expect(unused_must_use)]
    entry.apply(batch);
};

const _: fn(&mut FetchCache, FetchContext) = |cache, context| {
    #[expect(unused_must_use)]
    cache.visit(&context);
    #[expect(unused_must_use)]
    cache.throttle(context, 0);
};

const _: fn(&mut GroupCoordinator) = |groups| {
    #[expect(unused_must_use)]
    groups.poll();
};

const _: fn(&TopologyManager) = |manager| {
    #[expect(unused_must_use)]
    manager.may_remove("words", None);
    #[expect(unused_must_use)]
    mark(None, Caller::Push);
};
