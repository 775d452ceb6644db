//! Several connections commit, delete and fetch offsets, while writes fail and the process restarts.
//!
//! The model lists the changes of each offset in the order of their requests. A fetch returns none that
//! was refused, and none before the last one that was acknowledged or fetched.

use crate::fixture::{Fixture, apply, commit, delete, error, fetch, image, old_offset};
use crate::seed::cases;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::metadata::{ChangedTopic, ClusterImage};
use kafka_coordination::wire::kafka_protocol::messages::ResponseKind;
use kafka_coordination::wire::stored_groups::{RowWrite, StoredGroupsOutput};
use kafka_coordination::{ErrorCode, RequestId, TopicId, WriteOutcome};
use proptest::prelude::*;
use proptest::sample::select;
use std::mem::take;

const CONNECTIONS: usize = 4;
/// A group and a partition of "orders".
const KEYS: [(&str, i32); 5] = [("a", 0), ("a", 1), ("b", 0), ("b", 1), ("c", 0)];
/// The offsets from before the import. -1 stands for none.
const OLD_OFFSETS: [i64; 5] = [1, 2, 3, 4, -1];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Api {
    Commit,
    Delete,
    Fetch,
}

/// How a write ends. `true` means that it has taken effect.
#[derive(Clone, Copy, Debug)]
enum End {
    Stored,
    NotStored,
    Unknown(bool),
    Dropped(bool),
}

#[derive(Clone, Debug)]
enum Step {
    Send {
        connection: usize,
        api: Api,
        key: usize,
    },
    /// Executes the output for the table, if there is one.
    Execute(End),
    Wait(i64),
    Restart {
        closes: bool,
        write_lands: bool,
    },
    CreateTopicAgain,
    /// Passes in an image without the topic, and then the right one.
    OmitTopic,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let api = select(&[Api::Commit, Api::Commit, Api::Delete, Api::Fetch, Api::Fetch][..]);
    let failure = prop_oneof![
        Just(End::NotStored),
        any::<bool>().prop_map(End::Unknown),
        any::<bool>().prop_map(End::Dropped),
    ];
    let step = prop_oneof![
        30 => (0..CONNECTIONS, api, 0..KEYS.len())
            .prop_map(|(connection, api, key)| Step::Send { connection, api, key }),
        30 => Just(Step::Execute(End::Stored)),
        4 => failure.prop_map(Step::Execute),
        10 => select(&[100, 1000, 1000, 6000][..]).prop_map(Step::Wait),
        1 => any::<(bool, bool)>().prop_map(|(closes, write_lands)| Step::Restart { closes, write_lands }),
        1 => select(vec![Step::CreateTopicAgain, Step::OmitTopic]),
    ];
    prop::collection::vec(step, 0..200)
}

#[derive(Debug)]
struct History {
    /// The offset after each change, or `None` if it was refused.
    changes: Vec<Option<i64>>,
    /// The last change that a client knows to be durable.
    durable: usize,
}

impl History {
    fn new(offset: i64) -> Self {
        Self { changes: vec![Some(offset)], durable: 0 }
    }

    fn fetched(&mut self, offset: i64) {
        let later = self.changes[self.durable..].iter().position(|it| *it == Some(offset));
        self.durable += later.unwrap_or_else(|| panic!("{offset} is fetched after {self:?}"));
    }
}

struct Waiting {
    id: RequestId,
    key: usize,
    topic_id: u128,
    /// `None` for a fetch.
    change: Option<usize>,
}

struct Run {
    host: Fixture,
    topic_id: u128,
    histories: [History; KEYS.len()],
    connections: [Option<Waiting>; CONNECTIONS],
    job: Option<StoredGroupsOutput>,
    last_offset: i64,
    has_served: bool,
}

impl Run {
    fn image(&self) -> ClusterImage {
        image(&[("orders", self.topic_id, 2)])
    }

    /// If `is_refusal`, each error that arrives now means that its change is not stored.
    fn poll(&mut self, is_refusal: bool) {
        while let Some(job) = self.host.poll() {
            assert!(self.job.replace(job).is_none(), "the table has two jobs");
        }
        for (id, response) in take(&mut self.host.responses) {
            let is_its = |it: &mut Waiting| it.id == id;
            let waiting = self.connections.iter_mut().find_map(|it| it.take_if(is_its)).unwrap();
            if waiting.topic_id == self.topic_id {
                self.receive(&waiting, &response.unwrap(), is_refusal);
            }
        }
    }

    fn receive(&mut self, waiting: &Waiting, response: &ResponseKind, is_refusal: bool) {
        use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
        let history = &mut self.histories[waiting.key];
        self.has_served |= error(response) == ErrorCode::None;
        match (error(response), waiting.change, response) {
            (ErrorCode::None, Some(change), _) => history.durable = history.durable.max(change),
            (ErrorCode::None, None, ResponseKind::OffsetFetch(it)) => {
                history.fetched(it.groups[0].topics[0].partitions[0].committed_offset);
            }
            (ErrorCode::GroupIdNotFound, Some(change), ResponseKind::OffsetDelete(_)) => {
                history.changes[change] = None;
            }
            (CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator, change, _) => {
                if let Some(change) = change.filter(|_| is_refusal) {
                    history.changes[change] = None;
                }
            }
            _ => panic!("a client does not retry after {response:?}"),
        }
    }

    fn send(&mut self, connection: usize, api: Api, key: usize) {
        let (group, partition) = KEYS[key];
        self.last_offset += 1;
        let (frame, offset) = match api {
            Api::Commit => {
                (commit((group, "orders", partition), self.last_offset), self.last_offset)
            }
            Api::Delete => (delete((group, "orders", partition)), -1),
            Api::Fetch => (fetch((group, "orders", partition)), -1),
        };
        let changes = &mut self.histories[key].changes;
        let change = (api != Api::Fetch).then_some(changes.len());
        changes.extend(change.map(|_| Some(offset)));
        let id = self.host.send(frame);
        self.connections[connection] = Some(Waiting { id, key, topic_id: self.topic_id, change });
        self.poll(true);
    }

    fn execute(&mut self, end: End) {
        let Fixture { groups, table, clock, .. } = &mut self.host;
        match self.job.take() {
            Some(StoredGroupsOutput::Load) => groups.loaded(table.iter().rev(), clock).unwrap(),
            Some(StoredGroupsOutput::Import) => {
                assert!(!self.has_served, "the offsets are imported twice");
                let offsets = KEYS.into_iter().zip(OLD_OFFSETS).filter(|it| it.1 >= 0);
                let offsets = offsets.map(|((group, partition), offset)| {
                    let mut pair = old_offset((group, "orders", partition), offset);
                    pair.1.topic_id = TopicId::from_u128(1);
                    pair
                });
                let left_out = groups.import(offsets, clock).unwrap();
                assert_eq!(left_out.is_empty(), self.topic_id == 1);
            }
            Some(StoredGroupsOutput::Write(write)) => self.end_write(write, end),
            other => assert!(other.is_none(), "{other:?}"),
        }
        self.poll(matches!(end, End::NotStored));
    }

    fn end_write(&mut self, write: RowWrite, end: End) {
        if matches!(end, End::Stored | End::Unknown(true) | End::Dropped(true)) {
            apply(&mut self.host.table, &write);
        }
        let outcome = match end {
            End::Stored => WriteOutcome::Stored,
            End::NotStored => WriteOutcome::NotStored,
            End::Unknown(_) => WriteOutcome::Unknown,
            End::Dropped(_) => return,
        };
        self.host.groups.written(write, outcome, &self.host.clock);
    }

    fn restart(&mut self, closes: bool, write_lands: bool) {
        if closes {
            self.host.groups.close(&self.host.clock);
            self.poll(false);
            assert!(self.connections.iter().all(Option::is_none), "a request outlives `close`");
        }
        if let Some(StoredGroupsOutput::Write(write)) = self.job.take().filter(|_| write_lands) {
            apply(&mut self.host.table, &write);
        }
        self.connections = Default::default();
        self.host.restart(self.image());
    }

    fn set_image(&mut self, image: ClusterImage, deleted: &[ChangedTopic]) {
        self.host.groups.set_image(image, deleted, &self.host.clock);
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Send { connection, .. } if self.connections[connection].is_some() => {}
            Step::Send { connection, api, key } => self.send(connection, api, key),
            Step::Execute(end) => self.execute(end),
            Step::Wait(ms) => self.host.clock.advance(ms),
            Step::Restart { closes, write_lands } => self.restart(closes, write_lands),
            Step::CreateTopicAgain => {
                let id = TopicId::from_u128(self.topic_id);
                self.topic_id += 1;
                self.histories = KEYS.map(|_| History::new(-1));
                self.set_image(self.image(), &[ChangedTopic { id, name: "orders".into() }]);
            }
            Step::OmitTopic => {
                self.set_image(image(&[]), &[]);
                self.set_image(self.image(), &[]);
            }
        }
        self.poll(false);
    }

    /// Without failures each request gets its response, and each fetch succeeds. Returns the offsets.
    fn settle(&mut self) -> [i64; KEYS.len()] {
        self.step(&Step::Wait(1000));
        while self.job.is_some() {
            self.execute(End::Stored);
        }
        assert!(self.connections.iter().all(Option::is_none), "a request has no response");
        let offsets = KEYS.map(|(group, partition)| self.host.offset((group, "orders", partition)));
        for (offset, history) in offsets.into_iter().zip(&mut self.histories) {
            history.fetched(offset);
        }
        offsets
    }
}

proptest! {
    #![proptest_config(cases(200))]

    /// The small batches split the import, and the commits that wait.
    #[test]
    fn no_offset_is_lost_or_returns(steps in steps(), batch_bytes in select(&[200, 1 << 20][..])) {
        let config = GroupConfig::default().with_batch_max_bytes(batch_bytes);
        let mut run = Run {
            host: Fixture::new(config, image(&[("orders", 1, 2)])),
            topic_id: 1,
            histories: OLD_OFFSETS.map(History::new),
            connections: Default::default(),
            job: None,
            last_offset: 100,
            has_served: false,
        };
        for step in &steps {
            run.step(step);
        }
        let served = run.settle();
        run.restart(false, false);
        prop_assert_eq!(run.settle(), served, "the table has other offsets than were served");
    }
}
