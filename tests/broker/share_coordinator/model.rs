//! Compares the share coordinator with a model that has a value for each offset, and no snapshots,
//! through refused writes, late commits, periodic jobs, and loads of a pruned log.
//!
//! 1. Batches are sorted and disjoint, at or above the start offset, and no equal ones are adjacent.
//! 2. Each offset has the highest `(count, state)` that was written since the last initialization,
//!    and the start offset is the highest, whatever the order of the writes and the snapshot limit.
//! 3. The state epoch never decreases. After a read, no earlier leader can read or write.
//! 4. A load from any reported redundant offset gives the same state as a load of the whole log.
//! 5. No response and no `DeleteRecords` depends on a record that is not committed.

use super::host::ShareHost;
use super::{TOPIC, host};
use crate::seed::cases;
use alloc::collections::BTreeMap;
use kafka_coordination::broker::ShareStateOperation::{
    self, Delete, Initialize, Read, ReadSummary, Write,
};
use kafka_coordination::broker::{ShareState, ShareStateRequest, StateBatch};
use kafka_coordination::{ErrorCode, RequestId, TopicIdPartition};
use proptest::prelude::*;

const PARTITIONS: i32 = 3;

#[derive(Clone, Debug)]
enum Step {
    Request {
        operation: ShareStateOperation,
        partition: i32,
        state: ShareState,
        is_refused: bool,
    },
    Timeout {
        is_refused: bool,
    },
    /// The high watermark moves to the log end offset.
    Commit,
    /// Another leader takes over, with all records or only with the committed ones.
    Load {
        truncates: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let batch = (0..24_i64, 0..6_i64, 0..5_i8, 0..3_i16).prop_map(|(first, more, state, count)| {
        let (delivery_state, delivery_count) = (state, count);
        StateBatch {
            first_offset: first,
            last_offset: first + more,
            delivery_state,
            delivery_count,
        }
    });
    let state = (0..3, 0..4, -1..8_i64, prop::collection::vec(batch, 0..4)).prop_map(|fields| {
        let mut it = ShareState::default();
        (it.state_epoch, it.leader_epoch, it.start_offset, it.batches) = fields;
        it
    });
    let operation = prop_oneof![
        3 => Just(Initialize), 5 => Just(Read), 12 => Just(Write), 1 => Just(Delete), 1 => Just(ReadSummary)
    ];
    let request = (operation, 0..PARTITIONS, state, prop::bool::weighted(0.1)).prop_map(
        |(operation, partition, state, is_refused)| Step::Request {
            operation,
            partition,
            state,
            is_refused,
        },
    );
    prop_oneof![
        10 => request,
        4 => prop::bool::weighted(0.2).prop_map(|is_refused| Step::Timeout { is_refused }),
        4 => Just(Step::Commit),
        1 => any::<bool>().prop_map(|truncates| Step::Load { truncates }),
    ]
}

#[derive(Clone, Debug, Default)]
struct Partition {
    state_epoch: i32,
    /// The epoch of the last read since the initialization. Earlier leaders must be fenced.
    leader_epoch: i32,
    /// The epoch of the last read. Earlier leaders may be fenced, until the log is pruned.
    highest_leader_epoch: i32,
    start_offset: i64,
    offsets: BTreeMap<i64, (i16, i8)>,
}

type Model = BTreeMap<i32, Partition>;

/// Applies a request, and returns its result. `is_fenced` decides the case that pruning may change.
fn apply(
    model: &mut Model,
    operation: ShareStateOperation,
    index: i32,
    new: &ShareState,
    is_fenced: bool,
) -> Result<ShareState, ErrorCode> {
    let mut result = ShareState::default();
    if let Read | Write = operation {
        let stored = model.get(&index).ok_or(ErrorCode::InvalidRequest)?;
        if new.leader_epoch
            < if is_fenced { stored.highest_leader_epoch } else { stored.leader_epoch }
        {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
    }
    if let (Initialize | Write, Some(stored)) = (operation, model.get(&index))
        && new.state_epoch < stored.state_epoch
    {
        return Err(ErrorCode::FencedStateEpoch);
    }
    match (operation, model.get_mut(&index)) {
        (Initialize, Some(it)) if (new.state_epoch, new.start_offset) == (it.state_epoch, -1) => {}
        (Initialize, stored) => {
            let highest_leader_epoch = stored.map_or(0, |it| it.highest_leader_epoch);
            let ShareState { state_epoch, start_offset, .. } = *new;
            let partition =
                Partition { state_epoch, highest_leader_epoch, start_offset, ..<_>::default() };
            model.insert(index, partition);
        }
        (Delete, _) => _ = model.remove(&index),
        (Write, Some(stored)) => {
            stored.start_offset = stored.start_offset.max(new.start_offset);
            for batch in &new.batches {
                for offset in batch.first_offset..=batch.last_offset {
                    let value = stored.offsets.entry(offset).or_default();
                    *value = (batch.delivery_count, batch.delivery_state).max(*value);
                }
            }
        }
        (Read, Some(stored)) => {
            stored.leader_epoch = new.leader_epoch;
            stored.highest_leader_epoch = stored.highest_leader_epoch.max(new.leader_epoch);
            (result.state_epoch, result.start_offset) = (stored.state_epoch, stored.start_offset);
            for (&offset, &(count, state)) in stored.offsets.range(stored.start_offset..) {
                match result.batches.last_mut() {
                    Some(it)
                        if (it.last_offset + 1, it.delivery_count, it.delivery_state)
                            == (offset, count, state) =>
                    {
                        it.last_offset = offset;
                    }
                    _ => result.batches.push(StateBatch {
                        first_offset: offset,
                        last_offset: offset,
                        delivery_state: state,
                        delivery_count: count,
                    }),
                }
            }
        }
        (ReadSummary, Some(stored)) => {
            (result.state_epoch, result.start_offset) = (stored.state_epoch, stored.start_offset);
            result.leader_epoch = stored.leader_epoch;
        }
        _ => {}
    }
    Ok(result)
}

/// A request whose response has not come yet.
struct Waiting {
    request: (ShareStateOperation, i32, ShareState),
    is_rolled_back: bool,
    /// The log end offset after the request.
    end_offset: i64,
}

/// The host, and the model of its committed state.
struct Run {
    host: ShareHost,
    model: Model,
    waiting: BTreeMap<RequestId, Waiting>,
}

impl Run {
    fn request(
        &mut self,
        id: RequestId,
        operation: ShareStateOperation,
        index: i32,
        state: ShareState,
    ) {
        let partitions = vec![(TopicIdPartition::new(TOPIC, index), state.clone())];
        self.host.handle(id, &ShareStateRequest { operation, group_id: "g".into(), partitions });
        let refusal = Some(Err(ErrorCode::CoordinatorNotAvailable));
        let result = self.host.responses.last().map(|(_, it)| it.partitions[0].1.clone());
        let is_rolled_back = self.host.refuses && result == refusal;
        let (request, end_offset) = ((operation, index, state), self.host.log.end_offset());
        self.waiting.insert(id, Waiting { request, is_rolled_back, end_offset });
    }

    fn check_responses(&mut self) {
        for (id, mut response) in self.host.responses.drain(..) {
            let Waiting { request: (operation, index, state), is_rolled_back, end_offset } =
                self.waiting.remove(&id).unwrap();
            if !is_rolled_back {
                assert!(end_offset <= self.host.log.high_watermark());
                let mut result = response.partitions.remove(0).1;
                // The vectors check the count.
                if let Ok(it) = &mut result {
                    it.delivery_complete_count = -1;
                }
                let is_fenced = result == Err(ErrorCode::FencedLeaderEpoch);
                assert_eq!(result, apply(&mut self.model, operation, index, &state, is_fenced));
            }
        }
    }

    fn commit(&mut self) {
        self.host.log.advance_high_watermark(self.host.log.end_offset());
        self.host.poll();
        self.check_responses();
        assert!(self.waiting.is_empty());
    }

    fn load(&mut self, truncates: bool) {
        if truncates {
            self.host.records.truncate(self.host.log.high_watermark() as usize);
            self.waiting.clear();
        } else {
            self.commit();
        }
        self.host.load(self.host.redundant_offset());
        self.commit();
    }
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn the_share_coordinator_equals_its_model(
        updates_per_snapshot in 0..5_u32,
        steps in prop::collection::vec(step(), 0..120),
    ) {
        let mut host = host(|config| {
            config.updates_per_snapshot = updates_per_snapshot;
            config.write_timeout_ms = u32::MAX;
        });
        host.holds = true;
        let mut run = Run { host, model: Model::new(), waiting: BTreeMap::new() };
        for (id, step) in (0..).map(RequestId).zip(steps) {
            match step {
                Step::Request { operation, partition, state, is_refused } => {
                    run.host.refuses = is_refused;
                    run.request(id, operation, partition, state);
                }
                Step::Timeout { is_refused } => {
                    use kafka_coordination::broker::Shard as _;
                    // If both jobs wait for a commit, the next deadline is the timeout of a write.
                    let deadline = run.host.shard.next_deadline().unwrap().as_millis();
                    run.host.refuses = is_refused;
                    if deadline < u32::MAX.into() {
                        run.host.time_out();
                    }
                }
                Step::Commit => run.commit(),
                Step::Load { truncates } => run.load(truncates),
            }
            run.host.refuses = false;
            run.check_responses();
        }
        run.load(true);
        for index in 0..PARTITIONS {
            let mut state = ShareState::default();
            state.leader_epoch = 9;
            run.request(RequestId(0), Read, index, state);
            run.commit();
        }
    }
}
