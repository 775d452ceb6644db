//! The model's requests, up to the first write of their operations.

use super::super::environment::{Environment, MEMBER_ID};
use super::{Model, Operation, Phase, Request, Target, count, needs_cleanup};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{
    Belief, BeliefWrite, ClassicJoin, Cleanup, Describe, Described, Description, DescriptionStatus,
    GetEnding, Groups, Heartbeat, Life, OperationId, PushError, PushRequest, StoredEpoch,
    TopologyEffect, TopologyEpoch,
};
use std::sync::Arc;

/// The status of a member whose topology is older than its group's.
const STALE_TOPOLOGY: i8 = 0;

impl Model {
    pub(crate) fn push(
        &mut self,
        request: &PushRequest<'_>,
        environment: &Environment,
    ) -> OperationId {
        let operation = self.next_id();
        let group_id = request.group_id;
        let error = match self.validate_push(request, environment) {
            Ok(epoch) => {
                let is_stored = is_stored(group_id, epoch, environment);
                let may_call_plugin = self.may_call_plugin(environment);
                if !self.is_busy(group_id) && (is_stored || may_call_plugin) {
                    let phase = if is_stored { Phase::Confirmation } else { Phase::Barrier };
                    let group_ids = vec![group_id.into()];
                    self.begin(operation, Request::Push(epoch), phase, group_ids, environment);
                    return operation;
                }
                if may_call_plugin {
                    self.open_window(group_id, epoch.get(), environment);
                }
                PushError::Busy
            }
            Err(error) => error,
        };
        self.emit(TopologyEffect::AnswerPush { operation, result: Err(error) });
        operation
    }

    fn validate_push(
        &self,
        request: &PushRequest<'_>,
        environment: &Environment,
    ) -> Result<TopologyEpoch, PushError> {
        let &PushRequest { group_id, member_id, topology_epoch: pushed, description } = request;
        let is_blank = |id: &str| id.bytes().all(|byte| byte <= b' ');
        let group = environment.latest(group_id);
        let current = group.and_then(|it| it.current);
        let error = match (description, current.filter(|it| it.get() == pushed)) {
            _ if !self.has_plugin() => PushError::NoPlugin,
            _ if is_blank(member_id) => PushError::MemberIdEmpty,
            _ if is_blank(group_id) => PushError::GroupIdEmpty,
            (Description::Missing, _) => PushError::NoDescription,
            _ if self.state.shard.is_none() => PushError::Write(ErrorCode::NotCoordinator),
            _ if group.is_none() => PushError::GroupNotFound(group_id.into()),
            _ if member_id != MEMBER_ID => {
                PushError::UnknownMember { group_id: group_id.into(), member_id: member_id.into() }
            }
            (_, None) => PushError::WrongEpoch { pushed, current },
            (Description::UnknownNodeType(kind), _) => PushError::UnknownNodeType(kind),
            (Description::MalformedGlobalStore, _) => PushError::MalformedGlobalStore,
            (Description::WellFormed, Some(epoch)) => return Ok(epoch),
        };
        Err(error)
    }

    pub(crate) fn delete_groups(
        &mut self,
        requested: Vec<Arc<str>>,
        environment: &Environment,
    ) -> OperationId {
        let operation = self.next_id();
        let deletable = self.deletable(&requested, environment);
        if self.has_plugin() && self.state.shard.is_none() {
            let code = ErrorCode::NotCoordinator;
            self.emit(TopologyEffect::RefuseDeleteGroups { operation, code });
        } else if deletable.is_empty() {
            let (failed, remaining) = (Vec::new(), requested);
            self.emit(TopologyEffect::DeleteGroups { operation, failed, remaining });
        } else {
            let request = Request::DeleteGroups(requested);
            self.begin(operation, request, Phase::Barrier, deletable, environment);
        }
        operation
    }

    pub(crate) fn classic_join(
        &mut self,
        group_id: &str,
        environment: &Environment,
    ) -> ClassicJoin {
        let latest = environment.latest(group_id);
        let is_empty = latest.is_some_and(|it| it.life == Life::Empty);
        if !(self.is_active() && is_empty) || self.may_remove(group_id, latest) {
            return ClassicJoin::Admitted;
        }
        let deletable = self.deletable(&[group_id.into()], environment);
        if deletable.is_empty() || self.is_conversion_delayed(group_id, environment) {
            return ClassicJoin::Refused;
        }
        let operation = self.next_id();
        self.begin(operation, Request::Join, Phase::Barrier, deletable, environment);
        ClassicJoin::Pending(operation)
    }

    pub(crate) fn start_cleanup(&mut self, environment: &Environment) -> Cleanup {
        if !self.is_active() {
            return Cleanup::Idle;
        }
        if self.operations.iter().any(Operation::is_running_cleanup) {
            return Cleanup::Skipped;
        }
        count(&mut self.state.counters.cleanup_cycles);
        if !self.may_call_plugin(environment) {
            return Cleanup::Idle;
        }
        self.state.uncleaned.retain(|id| {
            needs_cleanup(environment.latest(id)) || needs_cleanup(environment.committed(id))
        });
        let mut eligible = self.state.uncleaned.clone();
        eligible
            .retain(|id| needs_cleanup(environment.committed(id)) && !environment.has_offsets(id));
        if eligible.is_empty() {
            return Cleanup::Idle;
        }
        for _ in &eligible {
            count(&mut self.state.counters.cleanup_eligible);
        }
        let operation = self.next_id();
        let deletable = self.deletable(&eligible, environment);
        self.begin(operation, Request::Cleanup, Phase::Barrier, deletable, environment);
        Cleanup::Started(operation)
    }

    pub(crate) fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat<'_>,
        environment: &Environment,
    ) -> bool {
        let Some(current) = heartbeat.current else { return false };
        self.may_call_plugin(environment)
            && heartbeat.version >= 1
            && heartbeat.member_epoch >= 0
            && heartbeat.error == ErrorCode::None
            && !heartbeat.statuses.contains(&STALE_TOPOLOGY)
            && heartbeat.belief.stored != StoredEpoch::Held(current)
            && heartbeat.belief.failed != Some(current)
            && self.open_window(heartbeat.group_id, current.get(), environment)
    }

    pub(crate) fn describe(&self, described: &Described) -> Describe {
        match *described {
            Described { is_requested: true, error: ErrorCode::None, current, stored } => {
                let is_stored = |epoch: &TopologyEpoch| stored == Some(StoredEpoch::Held(*epoch));
                let served = current.filter(is_stored).filter(|_| self.has_plugin());
                served.map_or(Describe::Answer(DescriptionStatus::NotStored), Describe::Ask)
            }
            _ => Describe::Answer(DescriptionStatus::NotRequested),
        }
    }

    pub(crate) fn described(
        &mut self,
        group_id: &str,
        epoch: TopologyEpoch,
        ending: GetEnding,
        environment: &Environment,
    ) -> DescriptionStatus {
        let counters = &mut self.state.counters;
        let (status, counter) = match ending {
            GetEnding::Found => (DescriptionStatus::Available, &mut counters.gets),
            GetEnding::Missing => (DescriptionStatus::NotStored, &mut counters.gets),
            GetEnding::Failed | GetEnding::Unreadable => {
                (DescriptionStatus::Error, &mut counters.failed_gets)
            }
        };
        count(counter);
        let is_lost = ending == GetEnding::Missing && is_stored(group_id, epoch, environment);
        if is_lost && self.is_active() && !self.is_busy(group_id) {
            let operation = Operation {
                id: self.next_id(),
                is_unloaded: false,
                request: Request::None,
                phase: Phase::Commit,
                targets: Vec::new(),
            };
            self.write(operation, barriers(&[group_id.into()], environment));
        }
        status
    }

    const fn next_id(&mut self) -> OperationId {
        let id = OperationId::from_number(self.state.next_operation);
        self.state.next_operation += 1;
        id
    }

    /// Returns those of these groups whose description can be deleted now, each once.
    fn deletable(&self, group_ids: &[Arc<str>], environment: &Environment) -> Vec<Arc<str>> {
        let mut deletable = Vec::new();
        for group_id in group_ids {
            if self.may_call_plugin(environment)
                && needs_cleanup(environment.latest(group_id))
                && !self.is_busy(group_id)
                && !deletable.contains(group_id)
            {
                deletable.push(group_id.clone());
            }
        }
        deletable
    }

    fn begin(
        &mut self,
        id: OperationId,
        request: Request,
        phase: Phase,
        group_ids: Vec<Arc<str>>,
        environment: &Environment,
    ) {
        for earlier in &mut self.operations {
            for target in &mut earlier.targets {
                target.is_superseded |= group_ids.contains(&target.group_id);
            }
        }
        let records =
            if phase == Phase::Barrier { barriers(&group_ids, environment) } else { Vec::new() };
        let target = |group_id| Target { group_id, outcome: None, is_superseded: false };
        let targets = group_ids.into_iter().map(target).collect();
        self.write(Operation { id, is_unloaded: false, request, phase, targets }, records);
    }
}

fn is_stored(group_id: &str, epoch: TopologyEpoch, environment: &Environment) -> bool {
    environment.latest(group_id).is_some_and(|it| it.belief.stored == StoredEpoch::Held(epoch))
}

/// Returns the records after which the stored epochs of these groups are uncertain.
fn barriers(group_ids: &[Arc<str>], environment: &Environment) -> Vec<BeliefWrite> {
    let barrier = |group_id: &Arc<str>| {
        let before = environment.latest(group_id)?.belief;
        let belief = Belief { stored: StoredEpoch::Uncertain, ..before };
        (belief != before).then(|| BeliefWrite { group_id: group_id.clone(), belief })
    };
    group_ids.iter().filter_map(barrier).collect()
}
