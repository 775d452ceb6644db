//! Exhaustive checks of `GroupMetadata`: each call in each kind of state, and each order of calls.

use crate::reference::RESERVED_HASH;
use kafka_coordination::Monotonic;
use kafka_coordination::topic_hash::{
    GroupChange, GroupMetadata, GroupMetadataError, GroupMetadataState, GroupUpdate, MetadataHash,
    RefreshDeadline,
};
use std::collections::{HashSet, VecDeque};

const EPOCHS: [i32; 5] = [i32::MIN, -1, 0, i32::MAX - 1, i32::MAX];
const RESERVED: MetadataHash = MetadataHash::from_i64(RESERVED_HASH);
const HASHES: [MetadataHash; 3] = [MetadataHash::NONE, MetadataHash::from_i64(i64::MAX), RESERVED];
const TIMES: [Monotonic; 4] = [
    Monotonic::from_millis(i64::MIN),
    Monotonic::from_millis(-1),
    NOW,
    Monotonic::from_millis(i64::MAX),
];
const NOW: Monotonic = Monotonic::from_millis(0);

/// The reason why a host asks for an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Cause {
    Heartbeat,
    Join,
    Leave,
    /// The stored hash is kept.
    StreamsLeave,
}

impl Cause {
    const ALL: [Self; 4] = [Self::Heartbeat, Self::Join, Self::Leave, Self::StreamsLeave];

    fn decide(
        self,
        group: &GroupMetadata,
        hash: MetadataHash,
        now: Monotonic,
    ) -> Result<GroupUpdate, GroupMetadataError> {
        match self {
            Self::Heartbeat => group.decide_refresh(hash, GroupChange::Unchanged, now),
            Self::Join => group.decide_refresh(hash, GroupChange::Changed, now),
            Self::Leave => group.decide_leave(Some(hash)),
            Self::StreamsLeave => group.decide_leave(None),
        }
    }

    fn is_refresh(self) -> bool {
        matches!(self, Self::Heartbeat | Self::Join)
    }
}

/// Each combination of the extreme and the neighbouring values, also those that no calls lead to.
fn states() -> Vec<GroupMetadataState> {
    let deadlines = TIMES.map(|at| EPOCHS.map(|epoch| Some(RefreshDeadline { at, epoch })));
    let mut states = Vec::new();
    for deadline in deadlines.into_iter().flatten().chain([None]) {
        for epoch in EPOCHS {
            for metadata_hash in HASHES {
                for is_refresh_lost in [false, true] {
                    states.push(GroupMetadataState {
                        epoch,
                        metadata_hash,
                        deadline,
                        is_refresh_lost,
                    });
                }
            }
        }
    }
    states
}

/// A group is current before a written deadline, unless it has stored the reserved hash.
fn is_current(state: GroupMetadataState, now: Monotonic) -> bool {
    let written = state.deadline.filter(|it| it.epoch <= state.epoch && !state.is_refresh_lost);
    written.is_some_and(|deadline| now < deadline.at) && state.metadata_hash != RESERVED
}

#[test]
fn any_state_is_imported_and_is_current_only_before_a_written_deadline() {
    for state in states() {
        let mut group = GroupMetadata::from(state);
        assert_eq!(group.export(), state);
        assert_eq!(
            (group.epoch(), group.metadata_hash(), group.deadline()),
            (state.epoch, state.metadata_hash, state.deadline)
        );
        for now in TIMES {
            assert_eq!(group.has_expired(now), !is_current(state, now), "{state:?} at {now:?}");
        }
        group.request_refresh();
        assert_eq!(group.export(), GroupMetadataState { deadline: None, ..state });
    }
}

#[test]
fn a_load_loses_the_refresh_exactly_below_the_epoch_of_the_deadline() {
    for state in states() {
        for epoch in EPOCHS {
            for metadata_hash in HASHES {
                let mut group = GroupMetadata::from(state);
                group.load(epoch, metadata_hash);
                let mut expected = GroupMetadataState { epoch, metadata_hash, ..state };
                if state.deadline.is_some_and(|deadline| deadline.epoch > epoch) {
                    expected.is_refresh_lost = true;
                }
                assert_eq!(group.export(), expected, "{state:?}");
            }
        }
    }
}

/// The state after an update that is committed at once. `None` if the epoch would overflow.
fn state_after(
    mut state: GroupMetadataState,
    cause: Cause,
    hash: MetadataHash,
    now: Monotonic,
) -> Option<GroupMetadataState> {
    if hash == RESERVED && cause != Cause::StreamsLeave {
        // It completes no refresh. A heartbeat leaves a due one as it is, and all else stores the hash.
        if cause != Cause::Heartbeat || is_current(state, now) {
            (state.epoch, state.metadata_hash) = (state.epoch.checked_add(1)?, RESERVED);
        }
        return Some(state);
    }
    if cause != Cause::Heartbeat || hash != state.metadata_hash {
        state.epoch = state.epoch.checked_add(1)?;
    }
    if cause == Cause::Leave && state.is_refresh_lost {
        let extend =
            |it: RefreshDeadline| RefreshDeadline { epoch: it.epoch.max(state.epoch), ..it };
        state.deadline = state.deadline.map(extend);
    }
    if cause != Cause::StreamsLeave {
        state.metadata_hash = hash;
        state.is_refresh_lost = false;
    }
    if cause.is_refresh() {
        let at = Monotonic::from_millis(now.as_millis().saturating_add(i32::MAX.into()));
        state.deadline = Some(RefreshDeadline { at, epoch: state.epoch });
    }
    Some(state)
}

fn check_update(state: GroupMetadataState, cause: Cause, hash: MetadataHash, now: Monotonic) {
    let input = (state, cause, hash, now);
    let mut group = GroupMetadata::from(state);
    let decision = cause.decide(&group, hash, now);
    let Some(expected) = state_after(state, cause, hash, now) else {
        assert_eq!(decision, Err(GroupMetadataError::EpochExhausted), "{input:?}");
        return;
    };
    let update = decision.unwrap();
    assert_eq!(
        (update.epoch(), update.metadata_hash(), update.is_bump()),
        (expected.epoch, expected.metadata_hash, expected.epoch > state.epoch),
        "{input:?}"
    );
    assert_eq!(group.commit(update), Ok(()), "{input:?}");
    assert_eq!(group.export(), expected, "{input:?}");
    if hash == RESERVED && cause != Cause::StreamsLeave {
        assert!(group.has_expired(now), "{input:?}");
    }
}

#[test]
fn an_update_of_any_state_bumps_the_epoch_by_one_or_fails_at_the_last_epoch() {
    for state in states() {
        for cause in Cause::ALL {
            for hash in HASHES {
                for now in TIMES {
                    check_update(state, cause, hash, now);
                }
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The hash of the group's topics changes, and the host requests a refresh.
    ChangeTopics,
    /// The host decides and commits.
    Update(Cause),
    /// The same, with an outdated image.
    UpdateOutdated(Cause),
    /// The host decides, and keeps the update.
    Decide(Cause),
    /// The host commits the update that it has kept, perhaps once more.
    Commit,
    /// The group's latest record becomes durable.
    Persist,
    /// The host loads the last durable record.
    RollBack,
    /// The host exports and imports the group, with no update outstanding.
    Import,
}

/// The circumstances of a decision. They determine the update.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Decision {
    cause: Cause,
    epoch: i32,
    stored_hash: MetadataHash,
    topics: MetadataHash,
    have_topics_changed: bool,
}

#[derive(Clone)]
struct Host {
    group: GroupMetadata,
    /// The hash that the group's topics have now.
    topics: MetadataHash,
    durable: (i32, MetadataHash),
    kept: Option<(Decision, GroupUpdate)>,
    steps: Vec<Step>,
}

impl Host {
    fn decide(&self, cause: Cause) -> Option<(Decision, GroupUpdate)> {
        // At the last epoch nothing can be decided, which bounds the search.
        let update = cause.decide(&self.group, self.topics, NOW).ok()?;
        let decision = Decision {
            cause,
            epoch: self.group.epoch(),
            stored_hash: self.group.metadata_hash(),
            topics: self.topics,
            have_topics_changed: false,
        };
        Some((decision, update))
    }

    fn commit(&mut self, (decision, update): (Decision, GroupUpdate)) {
        let before = self.group;
        let result = self.group.commit(update);
        let (expected, actual) = (decision.epoch, before.epoch());
        if expected != actual {
            let superseded = GroupMetadataError::Superseded { expected, actual };
            assert_eq!((result, self.group), (Err(superseded), before), "{:?}", self.steps);
            return;
        }
        // Only a bump has a record.
        let recorded =
            if update.is_bump() { update.metadata_hash() } else { before.metadata_hash() };
        assert_eq!(
            (result, self.group.epoch(), self.group.metadata_hash()),
            (Ok(()), update.epoch(), recorded),
            "{:?}",
            self.steps
        );
        if decision.cause.is_refresh() {
            let is_late =
                decision.have_topics_changed || decision.stored_hash != before.metadata_hash();
            assert_eq!(self.group.has_expired(NOW), is_late, "{:?}", self.steps);
        }
    }

    /// The host after a step, if the step is possible.
    fn after(&self, step: Step) -> Option<Self> {
        let mut host = self.clone();
        host.steps.push(step);
        match step {
            Step::ChangeTopics => {
                host.topics = HASHES[usize::from(self.topics == HASHES[0])];
                host.group.request_refresh();
                if let Some((decision, _)) = &mut host.kept {
                    decision.have_topics_changed = true;
                }
            }
            Step::Update(cause) => host.commit(self.decide(cause)?),
            Step::UpdateOutdated(cause) => {
                host.group.commit(cause.decide(&self.group, RESERVED, NOW).ok()?).unwrap();
            }
            Step::Decide(cause) => host.kept = Some(self.decide(cause)?),
            Step::Commit => host.commit(self.kept?),
            Step::Persist => host.durable = (self.group.epoch(), self.group.metadata_hash()),
            Step::RollBack => host.group.load(self.durable.0, self.durable.1),
            Step::Import => {
                host.group = self.group.export().into();
                host.kept = None;
            }
        }
        Some(host)
    }
}

/// Visits every state that a host can reach within three epochs, by the shortest run of steps.
#[test]
fn in_any_order_of_calls_a_group_has_the_hash_of_its_topics_or_has_expired() {
    let mut steps = vec![Step::ChangeTopics, Step::Commit, Step::Persist, Step::RollBack];
    steps.extend(Cause::ALL.map(Step::Update));
    steps.extend(Cause::ALL.map(Step::UpdateOutdated));
    steps.extend(Cause::ALL.map(Step::Decide));
    steps.push(Step::Import);
    let durable = (i32::MAX - 3, MetadataHash::NONE);
    let group = GroupMetadata::new(durable.0, durable.1);
    let first = Host { group, topics: durable.1, durable, kept: None, steps: Vec::new() };
    let mut queue = VecDeque::from([first]);
    let mut seen = HashSet::new();
    while let Some(host) = queue.pop_front() {
        for next in steps.iter().filter_map(|&step| host.after(step)) {
            let Host { group, topics, durable, kept, .. } = next;
            assert!(group.has_expired(NOW) || group.metadata_hash() == topics, "{:?}", next.steps);
            if seen.insert((group.export(), topics, durable, kept.map(|(decision, _)| decision))) {
                queue.push_back(next);
            }
        }
    }
}
