//! Who owns what when a classic group becomes a consumer group.

use super::host::{GROUP, Host, Partitions, commit, joining};
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig};

const BOTH: &[&str] = &["a", "b"];
const ALL: Partitions<'_> = &[("a", &[0, 1]), ("b", &[0, 1])];

/// A stable classic group whose only member has these partitions.
fn group(instance_id: &str, topics: &[&str], partitions: Partitions<'_>) -> Host {
    let mut host = Host::new(GroupConfig::default());
    host.join(instance_id, topics, &[]);
    host.pass(3_000);
    host.sync(instance_id, partitions);
    host
}

/// How many partitions a static member owns.
fn owned(host: &mut Host, instance_id: &str) -> usize {
    let mut members = host.group().members.into_iter();
    members.find(|it| it.instance_id.as_deref() == Some(instance_id)).unwrap().assignment.len()
}

/// The only member of the consumer protocol leaves, and another one joins.
fn move_back_and_forth(host: &mut Host) {
    host.beat(&ConsumerHeartbeat { member_epoch: -1, ..joining("m", BOTH) });
    host.beat(&joining("n", BOTH));
}

#[test]
fn a_partition_stays_with_its_reader_and_not_with_the_member_that_waits_for_it() {
    // One id comes before any that the coordinator draws, and one after.
    for reader in ["!", "~"] {
        let mut host = group(reader, BOTH, ALL);
        host.beat(&joining("m", BOTH));
        host.join("waits", BOTH, &[]);
        move_back_and_forth(&mut host);
        assert_eq!(owned(&mut host, reader), 4, "{reader}");
    }
}

#[test]
fn a_member_that_gives_up_parts_of_several_topics_keeps_the_rest() {
    let mut host = group("i", BOTH, ALL);
    let by_range =
        |member_id| ConsumerHeartbeat { assignor: Some("range"), ..joining(member_id, BOTH) };
    host.beat(&by_range("m"));
    host.join("i", BOTH, ALL);
    host.sync("i", &[]);
    // With these members the target leaves it none of the partitions that it has.
    for other in ["a", "b"] {
        host.join(other, BOTH, &[]);
    }
    move_back_and_forth(&mut host);
    assert_eq!(owned(&mut host, "i"), 4);
}

#[test]
fn partitions_that_nobody_subscribes_to_do_not_stand_in_for_those_without_a_reader() {
    let others: [Partitions<'_>; 2] = [&[("b", &[0, 1])], &[("a", &[0, 7])]];
    for partitions in others {
        let mut host = group("i", &["a"], partitions);
        host.beat(&ConsumerHeartbeat { instance_id: Some("i"), ..joining("m", &["a"]) });
        let member = host.group().members.remove(0);
        let numbers: Vec<_> = member.assignment.iter().map(|it| it.partition).collect();
        assert_eq!(numbers, [0, 1], "{partitions:?}");
    }
}

/// GM-5.
#[test]
fn moves_change_no_committed_offset() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit(GROUP, 0..2));
    let before = host.groups.inspect().offsets().committed;
    assert_eq!(before.len(), 2);
    host.join("i", BOTH, &[]);
    host.beat(&joining("m", BOTH));
    move_back_and_forth(&mut host);
    assert_eq!(host.groups.inspect().offsets().committed, before);
    host.reload();
    assert_eq!(host.groups.inspect().offsets().committed, before);
}
