use kafka_coordination::group::streams::*;
use kafka_coordination::group::{
    ClassicGroupError, GroupConfig, GroupCoordinator, GroupEnv, JoinAnswer,
};
use kafka_coordination::topology::*;
use kafka_coordination::{ErrorCode, RequestId};

/// Your plugin and your connections.
trait Host {
    /// Starts the plugin call of a `Set` or a `Delete`, or sends the response of an `AnswerPush` or
    /// a `RefuseDeleteGroups`.
    fn send(&mut self, effect: TopologyEffect);
    /// The `DeleteGroups` request for which `TopologyManager::delete_groups` has returned this id.
    fn request(&mut self, operation: OperationId) -> RequestId;
}

struct Shard {
    groups: GroupCoordinator,
    manager: TopologyManager,
}

impl Shard {
    fn new(config: GroupConfig, streams: StreamsConfig, fencing: Fencing) -> Self {
        // Without this, the coordinator removes groups whose descriptions are still in the plugin.
        let config = config.with_streams_groups(streams.with_description_plugin(true));
        let topology = TopologyConfig::default().with_plugin(Plugin::Present(fencing));
        Self { groups: GroupCoordinator::new(config), manager: TopologyManager::new(topology) }
    }

    /// Call this after the replay.
    fn loaded(
        &mut self,
        leader_epoch: i32,
        end_offset: i64,
        high_watermark: i64,
        env: &mut GroupEnv<'_>,
    ) -> Result<(), TopologyLoadError> {
        // Until this call, the manager ignores the groups that `run` reports.
        self.manager.loaded(leader_epoch, env.now)?;
        self.groups.loaded_at(end_offset, high_watermark, env);
        Ok(())
    }

    /// Call this after each call of the coordinator or the manager, and at the manager's
    /// `next_deadline`. Then poll the coordinator.
    fn run(&mut self, host: &mut impl Host, env: &mut GroupEnv<'_>) {
        loop {
            if let Some(effect) = self.manager.poll_effect() {
                self.execute(effect, host, env);
            } else if let Some(event) = self.groups.poll_description_event() {
                self.report(event, env);
            } else if self.manager.next_deadline().is_some_and(|deadline| deadline <= env.now) {
                self.manager.handle_timeout(&&self.groups, env.random, env.now);
            } else {
                return;
            }
        }
    }

    fn execute(&mut self, effect: TopologyEffect, host: &mut impl Host, env: &mut GroupEnv<'_>) {
        match effect {
            TopologyEffect::Write { operation, beliefs, .. } => {
                let epochs = beliefs.iter().map(|write| {
                    let (stored, failed) = write.belief.to_record();
                    (&*write.group_id, DescriptionEpochs { stored, failed })
                });
                let epochs: Vec<_> = epochs.collect();
                self.groups.write_description_epochs(operation.number(), &epochs, env);
            }
            TopologyEffect::AwaitCommit { operation } => {
                self.groups.write_description_epochs(operation.number(), &[], env);
            }
            // The coordinator responds, and refuses each group that may still have a description.
            TopologyEffect::DeleteGroups { operation, failed, remaining } => {
                let group_ids: Vec<_> = remaining.iter().chain(&failed).map(|id| &**id).collect();
                self.groups.delete_groups(host.request(operation), &group_ids, env);
            }
            // No request waits for these: the classic member has its response, and joins again.
            TopologyEffect::Join { .. }
            | TopologyEffect::RefuseJoin { .. }
            | TopologyEffect::CleanupEnded { .. } => {}
            TopologyEffect::Set { .. }
            | TopologyEffect::Delete(_)
            | TopologyEffect::AnswerPush { .. }
            | TopologyEffect::RefuseDeleteGroups { .. } => host.send(effect),
        }
    }

    fn report(&mut self, event: DescriptionEvent, env: &mut GroupEnv<'_>) {
        let groups = &self.groups;
        match event {
            DescriptionEvent::Changed { group_id } => {
                self.manager.observe(&group_id, groups.latest(&group_id).as_ref());
            }
            DescriptionEvent::Written { tag, result } => {
                let operation = OperationId::from_number(tag);
                self.manager.written(operation, result, &groups, env.random, env.now);
            }
        }
    }

    /// Call this before you send a response to `StreamsGroupHeartbeat`. It asks the member for the
    /// description if the plugin needs it.
    fn on_heartbeat_response(
        &mut self,
        request: &StreamsHeartbeat<'_>,
        response: &mut StreamsHeartbeatResponse,
        env: &mut GroupEnv<'_>,
    ) {
        let (groups, StreamsHeartbeat { group_id, version, member_epoch, .. }) =
            (&self.groups, *request);
        let Some(StreamsGroup { current, belief, .. }) = groups.latest(group_id) else { return };
        let statuses: Vec<_> = response.status.iter().map(|status| status.code.number()).collect();
        let (error, statuses) = (ErrorCode::None, &*statuses);
        let heartbeat =
            Heartbeat { group_id, version, member_epoch, error, statuses, current, belief };
        response.is_description_required =
            self.manager.heartbeat(&heartbeat, &groups, env.random, env.now);
    }

    /// Call this before you send a response to `JoinGroup`. The coordinator refuses to convert an
    /// empty streams group until the plugin has deleted its description.
    fn on_join_response(&mut self, group_id: &str, response: &JoinAnswer, env: &GroupEnv<'_>) {
        if response.result == Err(ClassicGroupError::Rebalancing) {
            _ = self.manager.classic_join(group_id, &&self.groups, env.now);
        }
    }
}
