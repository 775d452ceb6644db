//! The coordinator over many retentions, while applications come and go and the log is loaded again.

use super::{Broker, FENCINGS, MEMBER, below};
use crate::events::without_host_mistakes;
use crate::seed::seeds;
use kafka_coordination::TopicId;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
use kafka_coordination::topology::StoredEpoch;
use std::collections::BTreeMap;

const HOUR_MS: i64 = 3_600_000;

/// Times in hours.
const DAY: usize = 24;
const RETENTION: usize = 7 * DAY;

/// A load starts each session and the intervals of the expiration and the cleanup again. So a shard has
/// to stay loaded for the longest of them, which is ten minutes. Timers fire once an hour here.
const LEAST_BETWEEN_LOADS: usize = 2;

/// The time from an application's stop until nothing is left of it. The log and the plugin fail for
/// half of each day, which can delay both the removal of its member and the cleanup.
const GONE_WITHIN: usize = RETENTION + 2 * DAY;

const GROUPS_MAX: usize = 8;

impl Broker {
    /// Starts an application, which commits an offset and stops. Returns whether it was accepted.
    fn run_application(&mut self, group_id: &'static str) -> bool {
        self.flush().unwrap();
        self.send_heartbeat(group_id, 0);
        self.flush().unwrap();
        let Ok(group) = self.shard.as_ref().unwrap().groups.describe_streams_group(group_id) else {
            return false;
        };
        // Some applications stop before they send their description.
        if below(&mut self.random, 4) > 0 {
            self.push(group_id);
        }
        let (topic_id, epoch) = (TopicId::ZERO, group.members[0].epoch);
        let offset = OffsetToCommit {
            topic: "in-0",
            topic_id,
            partition: 0,
            offset: 1,
            leader_epoch: None,
            metadata: "",
        };
        let caller = Caller { version: 9, member_id: MEMBER, instance_id: None, epoch };
        let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets: &[offset] };
        self.call(|shard, it, env| shard.groups.commit_offsets(it.open(group_id, 0), &commit, env));
        self.flush().unwrap();
        if below(&mut self.random, 4) == 0 {
            self.send_heartbeat(group_id, -1);
            self.flush().unwrap();
        }
        true
    }

    fn run_for_an_hour(&mut self, has_faults: bool) {
        self.wait(HOUR_MS);
        if !has_faults {
            return self.flush().unwrap();
        }
        for _ in 0..below(&mut self.random, 6) {
            self.is_failing = below(&mut self.random, 3) == 0;
            self.append();
            self.commit(self.batches.len());
            if self.plugin.has_calls() {
                self.end_call(true);
            }
        }
    }

    fn age(&mut self, seed: u64) {
        // The hour at which each application has stopped, and what the plugin had of it then.
        let mut stopped = BTreeMap::new();
        let (mut hour, mut loads_at, mut refused, mut served_after_refusal) = (0, 0, 0, 0);
        while hour < 8 * RETENTION || !stopped.is_empty() {
            if hour == loads_at {
                self.crash(self.committed);
                self.load();
                let longest = [DAY, 6 * DAY][below(&mut self.random, 2)];
                loads_at += LEAST_BETWEEN_LOADS + below(&mut self.random, longest);
            }
            if hour < 8 * RETENTION && below(&mut self.random, 8) == 0 {
                let group_id = &*format!("application-{hour}").leak();
                if self.run_application(group_id) {
                    stopped.insert(group_id, (hour, self.recorded(group_id).unwrap()));
                    served_after_refusal += usize::from(refused > 0);
                } else {
                    assert!(stopped.len() >= GROUPS_MAX, "seed {seed}: refused at hour {hour}");
                    refused += 1;
                }
            }
            self.run_for_an_hour(hour % DAY < DAY / 2);
            hour += 1;
            stopped.retain(|group_id, &mut (since, stored)| {
                let (age, groups) = (hour - since, &self.shard.as_ref().unwrap().groups);
                if age < RETENTION {
                    assert!(groups.has_offsets(group_id), "seed {seed}: {group_id} at {age}");
                    assert_eq!(self.plugin.check(group_id, stored), Ok(()), "seed {seed}");
                } else if age == GONE_WITHIN {
                    assert_eq!(self.recorded(group_id), None, "seed {seed}: {group_id} is kept");
                    assert_eq!(
                        self.plugin.check(group_id, StoredEpoch::None),
                        Ok(()),
                        "seed {seed}"
                    );
                }
                age < GONE_WITHIN
            });
        }
        assert!(served_after_refusal > 0, "seed {seed}: {refused} were refused");
        let table: BTreeMap<_, _> = self.batches.iter().flat_map(|it| it.1.clone()).collect();
        assert!(table.values().all(Option::is_none), "seed {seed}: a record is left");
        let shard = self.shard.as_ref().unwrap();
        let stats = shard.manager.stats();
        let left =
            [shard.groups.stats().all_groups, stats.backoff_windows, stats.cleanup_candidates];
        assert_eq!(left, [0; 3], "seed {seed}");
    }
}

#[test]
fn abandoned_groups_and_their_descriptions_go_in_time_across_loads() {
    for fencing in FENCINGS {
        for seed in seeds(1) {
            let mut broker = Broker::new(seed, fencing, true);
            broker.config = GroupConfig::default().with_groups_max(GROUPS_MAX);
            // A group that becomes empty in the first minute of 1970 cannot store that time.
            broker.wait(HOUR_MS);
            without_host_mistakes(|| broker.age(seed));
        }
    }
}
