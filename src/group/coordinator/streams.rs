//! The requests to streams groups, and the epochs and events for the topology description plugin.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::config::GroupConfig;
use super::modern::SupportedType;
use super::output::GroupResponse;
use super::rollback::{CommittedGroup, Undo};
use super::table::{Group, GroupTable, Kind};
use super::{DeferredEvent, GroupCoordinator};
use crate::error_code::ErrorCode;
use crate::events::{WarningInterval, info, warn};
use crate::group::modern::{GroupType, JOIN_EPOCH, ModernUndo};
use crate::group::runtime::{GroupEnv, GroupKey, Usage};
use crate::group::streams::{
    DescriptionEpochs, DescriptionEvent, EffectiveConfig, Streams, StreamsGroup,
    StreamsGroupDescription, StreamsGroupError, StreamsHeartbeat, StreamsHeartbeatResponse,
    StreamsSettings, TopologyEpochs, to_change,
};
use crate::group_record::{GroupRecordError, StreamsGroupRecord, StreamsRecordValue};
use crate::heap;
use crate::request_id::RequestId;

/// The coordinator-wide state of streams groups.
#[derive(Clone, Debug)]
pub(super) struct StreamsState {
    default_config: EffectiveConfig,
    /// The effective configs of the groups with overrides, by group id.
    overrides: HashMap<Box<str>, EffectiveConfig, FixedState>,
    has_plugin: bool,
    plugin_warning: WarningInterval,
    /// The ids of the groups with a `Changed` [`DescriptionEvent`] that the host has not polled.
    changed_ids: BTreeSet<Box<str>>,
    written_events: VecDeque<DescriptionEvent>,
}

impl StreamsState {
    pub(super) fn new(config: &GroupConfig) -> Self {
        let streams = config.streams.clone().unwrap_or_default();
        Self {
            default_config: streams.with_overrides(StreamsSettings::default()),
            overrides: HashMap::with_hasher(FixedState::with_seed(config.offsets.hash_seed)),
            has_plugin: streams.has_description_plugin,
            plugin_warning: WarningInterval::default(),
            changed_ids: BTreeSet::new(),
            written_events: VecDeque::new(),
        }
    }

    pub(super) fn config(&self, group_id: &str) -> &EffectiveConfig {
        self.overrides.get(group_id).unwrap_or(&self.default_config)
    }

    /// Whether the plugin may store a topology description of the group, which blocks its deletion.
    ///
    /// Deviation: `DeleteGroups` and a group type conversion also check this when they write their
    /// tombstones. Kafka checks only before the plugin call, and leaks a description pushed later.
    pub(super) fn may_hold_description(&self, group: &StreamsGroup) -> bool {
        let stored = Streams::state(group).epochs.description.stored;
        self.has_plugin && stored != DescriptionEpochs::NONE.stored
    }

    /// Queues a `Changed` event for each group whose topology epochs differ from those in its undo
    /// entries, `changes`. Call it before these entries are rolled back.
    pub(super) fn queue_topology_epoch_changes<'u>(
        &mut self,
        changes: impl Iterator<Item = &'u Undo>,
        groups: &GroupTable,
    ) {
        if !self.has_plugin {
            return;
        }
        for change in changes {
            let live = groups.get(change.group());
            match change {
                Undo::Group { before, .. } => {
                    self.queue_changed(live.into_iter().chain(before.as_deref()));
                }
                Undo::Streams(ModernUndo { state, .. }) => {
                    let with_new_epochs =
                        live.filter(|it| epochs_of(&it.kind) != Some(state.epochs));
                    self.queue_changed(with_new_epochs);
                }
                Undo::Consumer(_) => {}
                #[cfg(feature = "share")]
                Undo::Share(_) => {}
            }
        }
    }

    /// Queues a `Changed` event for each streams group in `groups`.
    pub(super) fn queue_changed<'g>(&mut self, groups: impl IntoIterator<Item = &'g Group>) {
        for group in groups {
            if self.has_plugin && matches!(group.kind, Kind::Streams(_)) {
                self.changed_ids.insert((*group.id).into());
            }
        }
    }

    pub(super) fn queue_written(&mut self, tag: u64, result: Result<(), ErrorCode>) {
        self.written_events.push_back(DescriptionEvent::Written { tag, result });
    }
}

fn epochs_of(kind: &Kind) -> Option<TopologyEpochs> {
    Streams::downcast(kind).map(|group| Streams::state(group).epochs)
}

impl GroupCoordinator {
    /// `StreamsGroupHeartbeat`: a thread of a Kafka Streams application joins with its topology,
    /// reports its tasks, receives its assignment, or leaves. The response comes from
    /// [`poll`](Self::poll).
    ///
    /// The host must first check that the feature `streams.version` is enabled (else
    /// `UNSUPPORTED_VERSION`), and that the client may read the group and describe the
    /// [topics](crate::group_record::StreamsTopology::topics) of its topology.
    ///
    /// A heartbeat of a stable member without optional fields is O(1), and allocates nothing unless
    /// the response has a status. Reported tasks and task offsets cost O(n log n) in their count. A
    /// new target assignment costs O(members and tasks), plus the assignor's cost.
    ///
    /// Responses that wait for the log can take memory that is quadratic in the members, and that
    /// [no limit](GroupConfig#limits) counts. Each join of a member with an endpoint builds a new
    /// list of all the group's endpoints, and its response keeps that list.
    pub fn streams_heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &StreamsHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        self.check_host_calls(env);
        let result = self.handle_streams_heartbeat(heartbeat, env);
        let Err(error) = &result else {
            let response = GroupResponse::StreamsGroupHeartbeat(result);
            return self.respond_when_committed(request, response, env);
        };
        if matches!(
            error,
            StreamsGroupError::FencedEpoch { .. } | StreamsGroupError::FencedInstance
        ) {
            let (group, member) = (heartbeat.group_id, heartbeat.member_id);
            info!(group, member, reason = %error, "member fenced");
        }
        if let StreamsGroupError::Limit(limit) = *error {
            self.warn_of_limit(heartbeat.group_id, limit, env.now);
        }
        self.roll_back_operation();
        self.respond(request, GroupResponse::StreamsGroupHeartbeat(result));
    }

    /// Checks that streams groups are enabled and that the coordinator is available. O(1).
    ///
    /// # Errors
    /// `Disabled`; `Unavailable` while the partition is loading, and after the coordinator is
    /// closed.
    pub fn check_streams_available(&self) -> Result<(), StreamsGroupError> {
        self.config.streams.as_ref().ok_or(StreamsGroupError::Disabled)?;
        self.runtime.check_available().map_err(|code| StreamsGroupError::Unavailable { code })
    }

    fn handle_streams_heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat<'_>,
        env: &GroupEnv<'_>,
    ) -> Result<StreamsHeartbeatResponse, StreamsGroupError> {
        self.check_streams_available()?;
        heartbeat.validate()?;
        let (id, joins) = (heartbeat.group_id, heartbeat.member_epoch == JOIN_EPOCH);
        if joins {
            // Even a retried join may write, so check the backlog of pending writes.
            self.quota().check(Usage::NONE)?;
        }
        let found = self.groups.find(id);
        let (is_unused_id, is_new) =
            (found.is_none(), !matches!(found, Some((_, Kind::Streams(_)))));
        let key = match found {
            Some((key, Kind::Streams(_))) => key,
            Some((key, Kind::Classic(group))) if joins && group.is_empty() => {
                self.replace_classic_group::<Streams>(key, id);
                key
            }
            // Deviation: a removed member rejoins if a classic group that has taken the id is empty.
            // Kafka responds with `GROUP_ID_NOT_FOUND`, which is fatal.
            Some((_, Kind::Classic(group)))
                if heartbeat.member_epoch > JOIN_EPOCH && group.is_empty() =>
            {
                return Err(StreamsGroupError::UnknownMember);
            }
            None if joins => {
                self.quota().check(Group::new_usage(id))?;
                self.create_group(None, id, self.new_modern::<Streams>())
            }
            _ => return Err(StreamsGroupError::GroupNotFound),
        };
        let mut handle =
            self.modern::<Streams>(key, env).ok_or(StreamsGroupError::GroupNotFound)?;
        if heartbeat.member_epoch < JOIN_EPOCH {
            return handle.leave(heartbeat);
        }
        if is_new {
            handle.mark_created();
        }
        let mut response = handle.heartbeat(heartbeat)?;
        if is_new {
            handle.reset_transient_state();
        }
        if is_unused_id {
            response.endpoint_epoch = 0;
        }
        Ok(response)
    }

    /// Whether streams groups are served, and the committed group with this id is of another type.
    #[cfg(feature = "wire")]
    pub(crate) fn is_other_than_streams_group(&self, group_id: &str) -> bool {
        self.check_streams_available().is_ok()
            && self.committed_group(group_id).is_some_and(|it| !matches!(it.kind, Kind::Streams(_)))
    }

    /// `StreamsGroupDescribe`: returns the committed state of a streams group. O(size of the
    /// group), plus a [committed read](Self#reads-of-committed-state).
    ///
    /// # Errors
    /// `GroupNotFound`, `Disabled`, `Unavailable`.
    pub fn describe_streams_group(
        &self,
        group_id: &str,
    ) -> Result<StreamsGroupDescription, StreamsGroupError> {
        self.check_streams_available()?;
        match self.committed_group(group_id) {
            Some(ref committed @ CommittedGroup { kind: Kind::Streams(group), .. }) => Ok(group
                .before(committed.undo_log())
                .describe(self.per_type.streams.config(group_id))),
            _ => Err(StreamsGroupError::GroupNotFound),
        }
    }

    /// Sets a streams group's config overrides, from its next heartbeat on; default `settings`
    /// remove them. The group need not exist. The host calls this for each group with `streams.*`
    /// configs before it calls [`loaded_at`](Self::loaded_at), and whenever the configs change.
    pub fn configure_streams(&mut self, group_id: &str, settings: StreamsSettings) {
        let overrides = &mut self.per_type.streams.overrides;
        let before =
            match self.config.streams.as_ref().filter(|_| settings != StreamsSettings::default()) {
                Some(config) => overrides.insert(group_id.into(), config.with_overrides(settings)),
                None => overrides.remove(group_id),
            };
        heap::trim_to(overrides, 0);
        // A change of the group's other configs does not repeat the warning.
        if let Some(assignor) = self.per_type.streams.config(group_id).missing_assignor.as_deref()
            && before.and_then(|it| it.missing_assignor).as_deref() != Some(assignor)
        {
            warn!(
                group = group_id,
                assignor,
                "streams.assignor.name names an assignor that this broker lacks, so the group uses \
                 the default one: correct that config, or add the assignor to the broker"
            );
        }
    }

    /// The topology epochs of a streams group, including uncommitted changes. O(1).
    pub fn topology_epochs(&self, group_id: &str) -> Option<TopologyEpochs> {
        epochs_of(self.groups.find(group_id)?.1)
    }

    /// The committed topology epochs of a streams group. It costs a
    /// [committed read](Self#reads-of-committed-state): O(1) for a group without uncommitted changes.
    pub fn committed_topology_epochs(&self, group_id: &str) -> Option<TopologyEpochs> {
        let committed = self.committed_group(group_id)?;
        Some(committed.state(Streams::downcast(committed.kind)?).epochs)
    }

    /// Whether a streams group has this member, committed or not. O(1).
    pub fn has_streams_member(&self, group_id: &str, member_id: &str) -> bool {
        let group = self.groups.find(group_id).and_then(|(_, kind)| Streams::downcast(kind));
        group.is_some_and(|group| group.find(member_id).is_some())
    }

    /// Whether a group has committed offsets, offsets in an open transaction, or changes of offsets
    /// that may still be rolled back. O(1).
    pub fn has_offsets(&self, group_id: &str) -> bool {
        self.runtime.journal.store.has_offsets(group_id.into())
    }

    /// Rewrites the group records of these streams groups, changing only their description epochs.
    /// Skips groups that no longer exist. O(groups).
    ///
    /// [`DescriptionEvent::Written`] returns `tag` when these records and all earlier records are
    /// committed. With empty `epochs`, the call only waits for the earlier records. The records may
    /// be split into several batches, so a failed write can leave the first batches in the log.
    ///
    /// Unless the host [declares its plugin](crate::group::streams::StreamsConfig::with_description_plugin),
    /// groups are removed while the plugin has their descriptions. This call then logs a warning.
    pub fn write_description_epochs(
        &mut self,
        tag: u64,
        epochs: &[(&str, DescriptionEpochs)],
        env: &mut GroupEnv<'_>,
    ) {
        if let Err(code) = self.runtime.check_available() {
            return self.per_type.streams.queue_written(tag, Err(code));
        }
        let StreamsState { has_plugin, plugin_warning, .. } = &mut self.per_type.streams;
        let uses_plugin = epochs.iter().any(|(_, epochs)| *epochs != DescriptionEpochs::NONE);
        if uses_plugin && !*has_plugin && plugin_warning.is_due(env.now) {
            warn!(
                host_must = "StreamsConfig::with_description_plugin",
                "the host stores topology descriptions and has not declared its plugin, so groups \
                 are removed while the plugin has their descriptions"
            );
        }
        for &(group_id, epochs) in epochs {
            if let Some(mut handle) = self.find_modern::<Streams>(group_id, env) {
                handle.write_description_epochs(epochs);
                handle.journal.split_point();
            }
        }
        self.finish_operation(Some(DeferredEvent::DescriptionEpochsWritten(tag)), env);
    }

    /// Returns the next change or write result of a group's topology epochs. A host with a
    /// [plugin](crate::group::streams::StreamsConfig::with_description_plugin) calls this after
    /// every other call, until it returns `None`. `Changed` events come before `Written` events.
    /// O(log n).
    #[must_use = "the event is returned only once, and the topology manager needs it"]
    pub fn poll_description_event(&mut self) -> Option<DescriptionEvent> {
        let StreamsState { changed_ids, written_events, .. } = &mut self.per_type.streams;
        let event = changed_ids.pop_first().map(|group_id| DescriptionEvent::Changed { group_id });
        heap::trim(written_events);
        event.or_else(|| written_events.pop_front())
    }

    /// Replays a record of a streams group.
    pub(super) fn replay_streams(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), GroupRecordError> {
        let record = StreamsGroupRecord::decode(key, value)?;
        if record.value == StreamsRecordValue::Metadata(None) {
            // As in Kafka, this tombstone removes the group before the topology's tombstone does.
            let topology = to_change(StreamsRecordValue::Topology(None));
            self.replay_modern(record.group_id, topology, true);
        }
        self.replay_modern(record.group_id, to_change(record.value), value.is_none());
        Ok(())
    }

    /// Ends the initial rebalance delay of a streams group.
    pub(super) fn initial_delay_expired(&mut self, group: GroupKey, env: &mut GroupEnv<'_>) {
        if let Some(mut handle) = self.existing_modern::<Streams>(group, env) {
            handle.end_initial_delay();
        }
        self.finish_operation(None, env);
    }
}
