//! The baseline for classic groups: only the necessary hash table lookups, updates, responses and
//! records, without validation.

use bytes::Bytes;
use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::Arc;

use crate::classic::{group_id, member_id};
use crate::table::Table;

struct Member {
    deadline: i64,
    pending_request: u64,
    protocols: Vec<(Box<str>, Bytes)>,
    assignment: Bytes,
}

struct Group {
    generation: i32,
    protocol: Arc<str>,
    protocol_type: Arc<str>,
    members: Table<Member>,
}

/// A `JoinGroup` response.
struct JoinResponse {
    request: u64,
    generation: i32,
    /// The protocol type, the protocol name, the leader's id and the member id.
    strings: [Arc<str>; 4],
    members: Vec<(Arc<str>, Bytes)>,
}

pub(crate) struct Baseline {
    groups: Table<Group>,
    responses: VecDeque<JoinResponse>,
    heartbeats: VecDeque<(u64, i16)>,
    syncs: VecDeque<(u64, [Arc<str>; 2], Bytes)>,
    now: i64,
}

impl Baseline {
    /// Creates `small_groups` groups of one member, followed by `large_groups` groups of `members`
    /// members.
    pub(crate) fn new(
        small_groups: usize,
        large_groups: usize,
        members: usize,
        protocols: [&str; 2],
    ) -> Self {
        let groups = (0..small_groups + large_groups).map(|group| {
            let count = if group < small_groups { 1 } else { members };
            let members = (0..count).map(|member| {
                let protocols = protocols.map(|name| (Box::from(name), Bytes::new())).to_vec();
                let assignment = Bytes::new();
                let member_id = Arc::from(member_id(group, member));
                (member_id, Member { deadline: 0, pending_request: 0, protocols, assignment })
            });
            let members = Table::new(members);
            let (protocol, protocol_type) = (protocols[0].into(), "consumer".into());
            (Arc::from(group_id(group)), Group { generation: 1, protocol, protocol_type, members })
        });
        Self {
            groups: Table::new(groups),
            responses: VecDeque::new(),
            heartbeats: VecDeque::new(),
            syncs: VecDeque::new(),
            now: 0,
        }
    }

    pub(crate) fn heartbeat(&mut self, group: &str, member: &str) {
        let group = self.groups.get(group);
        group.members.get(member).deadline = self.now + 45_000;
        let code = i16::from(group.generation != 1);
        self.heartbeats.push_back((1, code));
        black_box(self.heartbeats.pop_front());
    }

    /// Runs a rebalance: all members join with these protocols, and then sync.
    pub(crate) fn rebalance(
        &mut self,
        group_id: &str,
        members: &[String],
        protocols: &[(&str, &Bytes)],
        assignment: &Bytes,
    ) {
        for (request, member) in (0..).zip(members) {
            let member = self.groups.get(group_id).members.get(member);
            for ((name, metadata), (new_name, new_metadata)) in
                member.protocols.iter_mut().zip(protocols)
            {
                if **name != **new_name || metadata != *new_metadata {
                    (*name, *metadata) = ((*new_name).into(), (*new_metadata).clone());
                }
            }
            member.pending_request = request;
        }
        let member_list = self.begin_generation(group_id);
        for (request, member) in (0..).zip(members) {
            let group = self.groups.get(group_id);
            if request == 0 {
                for (member, _) in &member_list {
                    group.members.get(member).assignment = assignment.clone();
                }
                black_box(encode_group_metadata(group));
            }
            let strings = [&group.protocol_type, &group.protocol].map(Arc::clone);
            let member = group.members.get(member);
            member.pending_request = request;
            member.deadline = self.now + 45_000;
            self.syncs.push_back((request, strings, member.assignment.clone()));
            black_box(self.syncs.pop_front());
        }
    }

    /// Bumps the generation and builds all `JoinGroup` responses. Returns the member list of the
    /// leader's response.
    fn begin_generation(&mut self, group_id: &str) -> Vec<(Arc<str>, Bytes)> {
        let group = self.groups.get(group_id);
        group.generation += 1;
        let members = &mut group.members.entries;
        let leader = members[0].0.clone();
        let all_members =
            members.iter().map(|(id, member)| (id.clone(), member.protocols[0].1.clone()));
        let mut all_members: Vec<_> = all_members.collect();
        for (id, member) in members {
            member.deadline = self.now + 45_000;
            self.responses.push_back(JoinResponse {
                request: member.pending_request,
                generation: group.generation,
                strings: [&group.protocol_type, &group.protocol, &leader, &*id].map(Arc::clone),
                members: std::mem::take(&mut all_members),
            });
        }
        let mut member_list = Vec::new();
        while let Some(JoinResponse { request, generation, strings, members }) =
            self.responses.pop_front()
        {
            black_box((request, generation, strings));
            if !members.is_empty() {
                member_list = members;
            }
        }
        member_list
    }
}

fn encode_group_metadata(group: &Group) -> Vec<u8> {
    let mut out = Vec::new();
    let put_string = |string: &str, out: &mut Vec<u8>| {
        out.extend_from_slice(&(string.len() as i16).to_be_bytes());
        out.extend_from_slice(string.as_bytes());
    };
    out.extend_from_slice(&[0, 3]);
    put_string(&group.protocol_type, &mut out);
    out.extend_from_slice(&group.generation.to_be_bytes());
    put_string(&group.protocol, &mut out);
    put_string(&group.members.entries[0].0, &mut out);
    out.extend_from_slice(&[0; 12]);
    for (id, member) in &group.members.entries {
        put_string(id, &mut out);
        out.extend_from_slice(&[0xff; 2]);
        put_string("consumer", &mut out);
        put_string("/10.0.0.1", &mut out);
        out.extend_from_slice(&[0; 8]);
        for bytes in [&member.protocols[0].1, &member.assignment] {
            out.extend_from_slice(&(bytes.len() as i32).to_be_bytes());
            out.extend_from_slice(bytes);
        }
    }
    out
}
