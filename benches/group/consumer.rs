//! Heartbeats of the consumer protocol that change nothing, and offset commits of members, in
//! coordinators with 1,000 to 1,000,000 groups.
//!
//! Baseline of a heartbeat: looks up the group and the member, compares the client id and host, and
//! stores the session deadline. Baseline of a commit: the same lookups, a comparison of member
//! epochs, and the commit baseline in [offsets](crate::offsets).

use criterion::Criterion;
use kafka_coordination::RequestId;
use kafka_coordination::TopicId;
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetsAnswer};
use kafka_coordination::group::{ConsumerHeartbeat, GroupAnswer};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::Arc;

use crate::classic::{Host, group_id, member_id};
use crate::offsets::{MULTI_PARTITION_GROUPS, OffsetsByTopic, PendingCommits, offsets_to_commit};
use crate::ratio::{compare_to_baseline, is_measuring};
use crate::table::Table;

/// The client id and host of all clients.
const CLIENT_ID_AND_HOST: (&str, &str) = ("consumer", "/10.0.0.1");

struct Member {
    epoch: i32,
    deadline: i64,
    client_id: Box<str>,
    client_host: Box<str>,
}

/// The members of each group, and a queue of responses.
pub(crate) struct Baseline {
    groups: Table<Table<Member>>,
    /// The request id, member epoch and heartbeat interval of each response.
    responses: VecDeque<(u64, i32, i32)>,
    now: i64,
}

impl Baseline {
    /// Creates the baseline from group ids, each with the ids and epochs of the group's members.
    pub(crate) fn new(
        groups: impl Iterator<Item = (String, Vec<(String, i32)>)>,
        client: (&str, &str),
    ) -> Self {
        let groups = groups.map(|(group_id, members)| {
            let members = members.into_iter().map(|(id, epoch)| {
                let (client_id, client_host) = (client.0.into(), client.1.into());
                (Arc::from(id), Member { epoch, deadline: 0, client_id, client_host })
            });
            (Arc::from(group_id), Table::new(members))
        });
        Self { groups: Table::new(groups), responses: VecDeque::new(), now: 0 }
    }

    pub(crate) fn heartbeat(
        &mut self,
        group_id: &str,
        member_id: &str,
        epoch: i32,
        client: (&str, &str),
    ) {
        let member = self.groups.get(group_id).get(member_id);
        let is_unchanged =
            member.epoch == epoch && (&*member.client_id, &*member.client_host) == client;
        assert!(is_unchanged, "the heartbeat changes nothing");
        member.deadline = self.now + 45_000;
        self.responses.push_back((1, member.epoch, 5_000));
        black_box(self.responses.pop_front());
    }
}

/// The member epochs and committed offsets of each group.
struct CommitBaseline {
    groups: Table<(Table<i32>, OffsetsByTopic)>,
    commits: PendingCommits,
}

impl CommitBaseline {
    fn new(epochs: &[i32]) -> Self {
        let groups = epochs.iter().enumerate().map(|(group, &epoch)| {
            let members = Table::new(std::iter::once((Arc::from(member_id(group, 0)), epoch)));
            (Arc::from(group_id(group)), (members, OffsetsByTopic::default()))
        });
        Self { groups: Table::new(groups), commits: PendingCommits::default() }
    }

    fn commit(&mut self, commit: &CommitOffsets<'_>) {
        let (members, topics) = self.groups.get(commit.group_id);
        assert_eq!(*members.get(commit.caller.member_id), commit.caller.epoch);
        self.commits.commit(topics, commit.group_id, commit.offsets);
    }
}

fn send_heartbeat(host: &mut Host, heartbeat: &ConsumerHeartbeat<'_>) -> i32 {
    let mut epoch = 0;
    host.call(
        |groups, env| groups.consumer_heartbeat(RequestId(1), heartbeat, env),
        |response| {
            if let GroupAnswer::ConsumerHeartbeat(response) = black_box(response) {
                epoch = response.expect("the heartbeat is accepted").member_epoch;
            }
        },
    );
    epoch
}

fn commit(host: &mut Host, commit: &CommitOffsets<'_>) {
    host.call(
        |groups, env| groups.commit_offsets(RequestId(1), commit, env),
        |response| assert!(matches!(response, GroupAnswer::Offsets(OffsetsAnswer::Commit(Ok(_))))),
    );
}

/// Returns the next group index. A large stride defeats the CPU cache.
pub(crate) fn next_index(cursor: &mut usize, groups: usize) -> usize {
    *cursor = (*cursor + 611_953) % groups;
    *cursor
}

pub(crate) fn bench(criterion: &mut Criterion) {
    let mut image = ClusterImage::new();
    let orders = TopicId::from_u128(1);
    let mut delta = ImageDelta::new(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta).expect("it is new");
    for count in [1_000, 100_000, 1_000_000] {
        let name = format!("consumer/heartbeat/{count}");
        let commits = [1, 10, 100].map(|size| (size, format!("consumer/commit of {size}/{count}")));
        let is_selected = is_measuring(&name) || commits.iter().any(|(_, name)| is_measuring(name));
        if !is_selected && count > 1_000 {
            continue;
        }
        let ids: Vec<_> = (0..count).map(|group| (group_id(group), member_id(group, 0))).collect();
        let heartbeat = |group: usize, member_epoch| ConsumerHeartbeat {
            group_id: &ids[group].0,
            member_id: &ids[group].1,
            member_epoch,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: -1,
            topics: None,
            expression: None,
            assignor: None,
            owned: None,
            client_id: CLIENT_ID_AND_HOST.0,
            client_host: CLIENT_ID_AND_HOST.1,
            version: 1,
        };
        let mut host = Host::empty(image.clone());
        let epochs = (0..count).map(|group| {
            let join_request = ConsumerHeartbeat {
                rebalance_timeout_ms: 300_000,
                topics: Some(&["orders"]),
                owned: Some(&[]),
                ..heartbeat(group, 0)
            };
            send_heartbeat(&mut host, &join_request)
        });
        let epochs: Vec<i32> = epochs.collect();
        let groups = ids.iter().cloned().zip(&epochs);
        let groups = groups.map(|((group, member), &epoch)| (group, vec![(member, epoch)]));
        let mut baseline = Baseline::new(groups, CLIENT_ID_AND_HOST);
        let (mut baseline_cursor, mut coordinator_cursor) = (0, 0);
        compare_to_baseline(
            criterion,
            &name,
            || {
                let group = next_index(&mut baseline_cursor, count);
                baseline.heartbeat(
                    &ids[group].0,
                    &ids[group].1,
                    epochs[group],
                    black_box(CLIENT_ID_AND_HOST),
                );
            },
            || {
                let group = next_index(&mut coordinator_cursor, count);
                _ = send_heartbeat(&mut host, &heartbeat(group, epochs[group]));
            },
        );
        let mut baseline = CommitBaseline::new(&epochs);
        for (size, name) in commits {
            let (offsets, active_groups) =
                (&*offsets_to_commit(size), if size == 1 { count } else { MULTI_PARTITION_GROUPS });
            let request = |group: usize| {
                let ((group_id, member_id), epoch) = (&ids[group], epochs[group]);
                let caller = Caller { version: 9, member_id, instance_id: None, epoch };
                CommitOffsets { group_id, caller, retention_ms: None, offsets: black_box(offsets) }
            };
            (0..active_groups).for_each(|group| baseline.commit(&request(group)));
            (0..active_groups).for_each(|group| commit(&mut host, &request(group)));
            compare_to_baseline(
                criterion,
                &name,
                || baseline.commit(&request(next_index(&mut baseline_cursor, active_groups))),
                || commit(&mut host, &request(next_index(&mut coordinator_cursor, active_groups))),
            );
        }
    }
}
