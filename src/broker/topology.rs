//! Connects the streams groups of a [`GroupShard`] to the [topology manager](crate::topology),
//! which stores their topology descriptions through the host's plugin (KIP-1331).
//!
//! The coordinator rejects the deletion or conversion of a group whose topology description may be
//! stored. The shard withholds that response, has the plugin delete the description, and retries
//! the request.

use alloc::boxed::Box;
use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

use super::GroupShard;
use crate::error_code::ErrorCode;
use crate::events::warn;
use crate::group::streams::{
    DescriptionEpochs, DescriptionEvent, StreamsGroupDescription, StreamsGroupError,
    StreamsHeartbeat, StreamsHeartbeatResponse, TopologyDescription, TopologyEpochs, TopologyNode,
};
use crate::group::{
    ClassicGroupError, DeleteGroupError, GroupCoordinator, GroupEnv, GroupFilter, GroupProtocol,
    GroupResponse, JoinAnswer, JoinGroup, ListedGroup,
};
use crate::request_id::RequestId;
use crate::time::Monotonic;
use crate::topology::{
    Belief, BeliefWrite, ClassicJoin, DeleteCall, Describe, Described, Description, Ending,
    GetEnding, Groups, Heartbeat, Life, OperationId, PushError, PushRequest, SetCall, StoredEpoch,
    StreamsGroup, TopologyConfig, TopologyEffect, TopologyEpoch, TopologyManager,
};

/// A call to the plugin that stores topology descriptions (KIP-1331). Calls may run concurrently,
/// and outside the shard's lock. Report the result of each call to the shard, then poll the shard.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a request waits for the end of the call"]
#[allow(clippy::exhaustive_enums, reason = "the methods of Kafka's plugin interface")]
pub enum PluginCall {
    /// Store the description, then call [`set_ended`](GroupShard::set_ended).
    Set(SetCall, TopologyDescription),
    /// Delete the group's description if there is one, then call
    /// [`delete_ended`](GroupShard::delete_ended).
    Delete(DeleteCall),
    /// Read the description, then call [`get_ended`](GroupShard::get_ended).
    Get(GetCall),
}

/// A plugin call that reads a group's topology description for one topology epoch.
#[derive(Debug, PartialEq, Eq)]
pub struct GetCall {
    /// The host may give the next shard the same request ids.
    leader_epoch: Option<i32>,
    request: RequestId,
    group_id: Box<str>,
    epoch: TopologyEpoch,
}

impl GetCall {
    /// The group id.
    pub fn group_id(&self) -> &str {
        &self.group_id
    }

    /// The topology epoch of the description.
    pub const fn epoch(&self) -> TopologyEpoch {
        self.epoch
    }
}

/// The topology manager of one shard, and the requests that depend on it.
#[derive(Debug)]
pub(super) struct TopologyDriver {
    manager: TopologyManager,
    /// Requests in progress in the coordinator, whose responses the shard intercepts for the
    /// manager.
    intercepted: BTreeMap<RequestId, Intercepted>,
    /// Requests that wait for an operation of the manager.
    pending: BTreeMap<OperationId, (RequestId, PendingRequest)>,
    /// `StreamsGroupDescribe` results that wait for a [`GetCall`], with their group ids.
    pending_describes: BTreeMap<RequestId, (Box<str>, Box<StreamsGroupDescription>)>,
    plugin_calls: VecDeque<PluginCall>,
    responses: VecDeque<(RequestId, GroupResponse)>,
}

type DeleteResults = Vec<(Box<str>, Result<(), DeleteGroupError>)>;

/// A request whose response the shard inspects before it is sent.
#[derive(Debug)]
enum Intercepted {
    /// A heartbeat of a group whose topology description is not stored.
    Heartbeat { group_id: Box<str>, version: i16, member_epoch: i32 },
    /// A classic `JoinGroup` for an empty streams group whose description may be stored.
    Join(Box<OwnedJoin>),
    /// The second attempt of a `DeleteGroups`, with the results of the first.
    DeleteGroups(DeleteResults),
}

/// A request that waits for an operation of the topology manager.
#[derive(Debug)]
enum PendingRequest {
    /// A `StreamsGroupTopologyDescriptionUpdate`. Holds the description until the plugin is called.
    Push(Option<TopologyDescription>),
    /// A `JoinGroup`, with the response of the first attempt.
    Join(Box<OwnedJoin>, JoinAnswer),
    /// A `DeleteGroups`, with the results of the first attempt.
    DeleteGroups(DeleteResults),
}

impl GroupShard {
    /// Handles `StreamsGroupHeartbeat`. Unlike the coordinator's method, it requests the topology
    /// description from the member if the plugin needs it. The extra cost is O(1), with no
    /// allocation if the description is already stored.
    pub fn streams_heartbeat(
        &mut self,
        request: RequestId,
        heartbeat: &StreamsHeartbeat<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        let StreamsHeartbeat { group_id, version, member_epoch, .. } = *heartbeat;
        self.coordinator.streams_heartbeat(request, heartbeat, env);
        if self.topology_driver.manager.config().has_plugin()
            && let Some(group) = (&self.coordinator).latest(group_id)
            && group.current.is_some_and(|epoch| group.belief.stored.wants_push(epoch))
        {
            let heartbeat =
                Intercepted::Heartbeat { group_id: group_id.into(), version, member_epoch };
            self.topology_driver.intercepted.insert(request, heartbeat);
        }
    }

    /// Handles `JoinGroup`. Unlike the coordinator's method, it has the plugin delete the topology
    /// description of an empty streams group, so that the group can become a classic group.
    pub fn join(&mut self, request: RequestId, join: &JoinGroup<'_>, env: &mut GroupEnv<'_>) {
        self.join_with_reason(request, join, None, env);
    }

    /// Like `join`. A rebalance that the request causes is logged with the client's `reason`.
    pub(crate) fn join_with_reason(
        &mut self,
        request: RequestId,
        join: &JoinGroup<'_>,
        reason: Option<&str>,
        env: &mut GroupEnv<'_>,
    ) {
        let group = (&self.coordinator).latest(join.group_id);
        if group.is_some_and(|group| group.wants_cleanup()) {
            self.topology_driver
                .intercepted
                .insert(request, Intercepted::Join(OwnedJoin::new(join).into()));
        }
        self.coordinator.join_with_reason(request, join, reason, env);
    }

    /// Handles `StreamsGroupTopologyDescriptionUpdate`. The response is emitted when the plugin has
    /// stored the description and the record with the stored epoch is committed. O(n log n) in the
    /// size of the description.
    pub fn push_topology_description(
        &mut self,
        request: RequestId,
        group_id: &str,
        member_id: &str,
        topology_epoch: i32,
        mut description: TopologyDescription,
        env: &mut GroupEnv<'_>,
    ) {
        let Self { coordinator, topology_driver, .. } = self;
        if let Err(error) = coordinator.check_streams_available() {
            return topology_driver.respond_to_push(request, Err(PushError::Write(error.code())));
        }
        let validity = normalize_and_validate(&mut description);
        let push = PushRequest { group_id, member_id, topology_epoch, description: validity };
        let operation = topology_driver.manager.push(&push, &&*coordinator, env.random, env.now);
        topology_driver
            .pending
            .insert(operation, (request, PendingRequest::Push(Some(description))));
        topology_driver.process_effects(coordinator, env);
    }

    /// Handles one group of `StreamsGroupDescribe`. The response is emitted by the next poll, or
    /// after a [`PluginCall::Get`] if the topology description is requested and stored.
    pub fn describe_streams_group(
        &mut self,
        request: RequestId,
        group_id: &str,
        include_topology_description: bool,
    ) {
        let topology_driver = &mut self.topology_driver;
        let mut group = match self.coordinator.describe_streams_group(group_id) {
            Ok(group) => Box::new(group),
            Err(error) => return topology_driver.respond_to_describe(request, Err(error)),
        };
        let StreamsGroup { current, belief, .. } = streams_group(group.topology_epochs);
        match topology_driver.manager.describe(&Described {
            is_requested: include_topology_description,
            error: ErrorCode::None,
            current,
            stored: Some(belief.stored),
        }) {
            Describe::Answer(status) => {
                group.topology_description_status = status.code();
                topology_driver.respond_to_describe(request, Ok(group));
            }
            Describe::Ask(epoch) => {
                topology_driver.pending_describes.insert(request, (group_id.into(), group));
                let leader_epoch = self.leader_epoch;
                let call = GetCall { leader_epoch, request, group_id: group_id.into(), epoch };
                topology_driver.plugin_calls.push_back(PluginCall::Get(call));
            }
        }
    }

    /// Returns the next plugin call. Call this whenever [`poll`](Self::poll) has returned `None`.
    /// There are no calls unless the shard was created [with a plugin](Self::with_topology). O(1).
    pub fn poll_plugin_call(&mut self) -> Option<PluginCall> {
        self.topology_driver.plugin_calls.pop_front()
    }

    /// Reports the result of a [`PluginCall::Set`]. A call that has timed out is ignored.
    pub fn set_ended(&mut self, call: &SetCall, ending: Ending, env: &mut GroupEnv<'_>) {
        let groups = &self.coordinator;
        self.topology_driver.manager.set_ended(call, ending, &groups, env.random, env.now);
        self.topology_driver.process_effects(&mut self.coordinator, env);
    }

    /// Reports the result of a [`PluginCall::Delete`]. A call that has timed out is ignored.
    ///
    /// If the call fails or times out, its `DeleteGroups` gets `GROUP_DELETION_FAILED`. Until then,
    /// another `DeleteGroups` of the group gets `COORDINATOR_LOAD_IN_PROGRESS`. So while a call
    /// hangs, Java's `Admin` retries until its own timeout.
    pub fn delete_ended(&mut self, call: &DeleteCall, ending: Ending, env: &mut GroupEnv<'_>) {
        let groups = &self.coordinator;
        self.topology_driver.manager.delete_ended(call, ending, &groups, env.random, env.now);
        self.topology_driver.process_effects(&mut self.coordinator, env);
    }

    /// Reports the result of a [`PluginCall::Get`]: the description, `None` if the plugin has no
    /// description for that epoch, or the plugin's error, which is logged. After `None`, a
    /// heartbeat response asks a member to send the description again. The shard does not time out
    /// this call. A call of another partition or leader epoch is ignored.
    pub fn get_ended(
        &mut self,
        call: GetCall,
        result: Result<Option<TopologyDescription>, String>,
        env: &mut GroupEnv<'_>,
    ) {
        let Self { coordinator, topology_driver, .. } = self;
        let GetCall { leader_epoch, request, group_id, epoch } = call;
        let Entry::Occupied(pending) = topology_driver.pending_describes.entry(request) else {
            return;
        };
        if leader_epoch != self.leader_epoch || pending.get().0 != group_id {
            return;
        }
        let (_, mut group) = pending.remove();
        let outcome = match &result {
            Ok(Some(_)) => GetEnding::Found,
            Ok(None) => GetEnding::Missing,
            Err(error) => {
                warn!(group_id, error, "topology description not read");
                GetEnding::Failed
            }
        };
        let status = topology_driver.manager.described(&group_id, epoch, outcome, &&*coordinator);
        group.topology_description = result.unwrap_or_default();
        group.topology_description_status = status.code();
        topology_driver.respond_to_describe(request, Ok(group));
        topology_driver.process_effects(coordinator, env);
    }

    /// Compares the groups with `stored`: the group id and topology epoch of each description that
    /// the plugin now holds for this shard. The call is optional. It is for a plugin that has lost
    /// or restored data, and for groups that a coordinator without the plugin has deleted. Poll the
    /// shard afterwards. O(n log n) in the groups and descriptions.
    ///
    /// A heartbeat response requests each missing description again. Returns the ids of the
    /// descriptions that no group has, which the host deletes. Returns `None`, in O(1), while the
    /// shard is loading and after it is closed.
    ///
    /// # With fencing tokens
    /// Call it at any time after the load. Delete each returned description with
    /// `Token::new(leader_epoch - 1, u64::MAX)`, and keep that token as after any other deletion. It
    /// lies between the calls of all former coordinators and those of this shard. The token
    /// `(leader_epoch, 0)` is that of the shard's first call, so it could delete a new description.
    ///
    /// - That token's epoch can be -1. If a signed column has the number, store `i64::MAX`.
    /// - A former coordinator's late call can still store a description that no group has. Only a
    ///   later call of this method finds it.
    /// - If restored data has a token of this leader epoch, that token fences the deletion. A call
    ///   in a later leader epoch deletes the description.
    ///
    /// # Without fencing tokens
    /// With [`Fencing::Lifetime`](crate::topology::Fencing::Lifetime), call it only once no call of a
    /// former coordinator can take effect. Delete the returned descriptions before the plugin
    /// executes a later call. These rules also hold for an
    /// [`InMemoryPlugin`](crate::topology::InMemoryPlugin), which takes no token without a call.
    #[must_use = "nothing else deletes these descriptions"]
    pub fn reconcile_descriptions<'a>(
        &mut self,
        stored: impl IntoIterator<Item = (&'a str, TopologyEpoch)>,
        env: &mut GroupEnv<'_>,
    ) -> Option<Vec<&'a str>> {
        let Self { coordinator, topology_driver, .. } = self;
        let (groups, filter) = (&*coordinator, GroupFilter::default());
        coordinator.check_streams_available().ok()?;
        let stored: BTreeMap<_, _> = stored.into_iter().collect();
        let recorded = |id| groups.latest(id).map_or(StoredEpoch::None, |it| it.belief.stored);
        for ListedGroup { group_id, .. } in coordinator.list(&filter).ok()? {
            if let StoredEpoch::Held(epoch) = recorded(group_id)
                && stored.get(group_id) != Some(&epoch)
            {
                topology_driver.manager.mark_lost(group_id, epoch, &groups);
            }
        }
        let orphans = stored.into_keys().filter(|id| recorded(id) == StoredEpoch::None).collect();
        topology_driver.process_effects(coordinator, env);
        Some(orphans)
    }

    /// The topology manager, for its [stats](TopologyManager::stats).
    pub const fn topology(&self) -> &TopologyManager {
        &self.topology_driver.manager
    }
}

impl TopologyDriver {
    pub(super) fn new(config: TopologyConfig) -> Self {
        Self {
            manager: TopologyManager::new(config),
            intercepted: BTreeMap::new(),
            pending: BTreeMap::new(),
            pending_describes: BTreeMap::new(),
            plugin_calls: VecDeque::new(),
            responses: VecDeque::new(),
        }
    }

    /// Reports that the log is replayed. Only the first call has an effect.
    pub(super) fn on_loaded(&mut self, leader_epoch: i32, now: Monotonic) {
        _ = self.manager.loaded(leader_epoch, now);
    }

    /// Fails every waiting request. The results of plugin calls in flight are not recorded: the
    /// stored topology epochs of their groups stay `Uncertain` in the log, and the next coordinator
    /// resolves them.
    pub(super) fn close(&mut self) {
        let code = ErrorCode::NotCoordinator;
        self.manager.unloaded();
        self.plugin_calls.clear();
        while let Some(&operation) = self.pending.keys().next() {
            self.fail_pending(operation, code);
        }
        while let Some((request, _)) = self.pending_describes.pop_first() {
            self.respond_to_describe(request, Err(StreamsGroupError::Unavailable { code }));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        self.manager.next_deadline()
    }

    pub(super) fn handle_timeout(
        &mut self,
        coordinator: &mut GroupCoordinator,
        env: &mut GroupEnv<'_>,
    ) {
        self.manager.handle_timeout(&&*coordinator, env.random, env.now);
        self.process_effects(coordinator, env);
    }

    /// Returns the next response that does not come from the coordinator.
    pub(super) fn poll(
        &mut self,
        coordinator: &mut GroupCoordinator,
        env: &mut GroupEnv<'_>,
    ) -> Option<(RequestId, GroupResponse)> {
        self.process_effects(coordinator, env);
        self.responses.pop_front()
    }

    /// Passes events and effects between the coordinator and the manager until both queues are
    /// empty. Runs after each call to the manager, so that the manager's records are written before
    /// another request reads the group.
    fn process_effects(&mut self, coordinator: &mut GroupCoordinator, env: &mut GroupEnv<'_>) {
        loop {
            if let Some(effect) = self.manager.poll_effect() {
                self.execute_effect(effect, coordinator, env);
                continue;
            }
            match coordinator.poll_description_event() {
                Some(DescriptionEvent::Changed { group_id }) => {
                    self.manager.observe(&group_id, (&*coordinator).latest(&group_id).as_ref());
                }
                Some(DescriptionEvent::Written { tag, result }) => {
                    let (operation, groups) = (OperationId::from_number(tag), &*coordinator);
                    self.manager.written(operation, result, &groups, env.random, env.now);
                }
                None => return,
            }
        }
    }

    fn execute_effect(
        &mut self,
        effect: TopologyEffect,
        coordinator: &mut GroupCoordinator,
        env: &mut GroupEnv<'_>,
    ) {
        match effect {
            TopologyEffect::Write { operation, beliefs, .. } => {
                let epochs = beliefs.iter().map(|BeliefWrite { group_id, belief: epochs }| {
                    let (stored, failed) = epochs.to_record();
                    (&**group_id, DescriptionEpochs { stored, failed })
                });
                coordinator.write_description_epochs(
                    operation.number(),
                    &epochs.collect::<Vec<_>>(),
                    env,
                );
            }
            TopologyEffect::AwaitCommit { operation } => {
                coordinator.write_description_epochs(operation.number(), &[], env);
            }
            TopologyEffect::Set { operation, call } => {
                if let Some((_, PendingRequest::Push(description))) =
                    self.pending.get_mut(&operation)
                {
                    self.plugin_calls
                        .extend(description.take().map(|it| PluginCall::Set(call, it)));
                }
            }
            TopologyEffect::Delete(call) => self.plugin_calls.push_back(PluginCall::Delete(call)),
            TopologyEffect::AnswerPush { operation, result } => {
                if let Some((request, _)) = self.pending.remove(&operation) {
                    self.respond_to_push(request, result);
                }
            }
            TopologyEffect::DeleteGroups { operation, remaining, .. } => {
                // A group whose plugin call has failed keeps the result of the first attempt.
                if let Some((request, PendingRequest::DeleteGroups(first_attempt))) =
                    self.pending.remove(&operation)
                {
                    self.intercepted.insert(request, Intercepted::DeleteGroups(first_attempt));
                    let group_ids: Vec<&str> = remaining.iter().map(Arc::as_ref).collect();
                    coordinator.delete_groups(request, &group_ids, env);
                }
            }
            TopologyEffect::Join { operation, .. } => {
                if let Some((request, PendingRequest::Join(join, _))) =
                    self.pending.remove(&operation)
                {
                    join.with_request(|join| coordinator.join(request, join, env));
                }
            }
            TopologyEffect::RefuseDeleteGroups { operation, code }
            | TopologyEffect::RefuseJoin { operation, code } => self.fail_pending(operation, code),
            TopologyEffect::CleanupEnded { .. } => {}
        }
    }

    /// Intercepts a response of the coordinator. Returns the response to send, or `None` if the
    /// request is retried or waits for the manager.
    ///
    /// Deviation: `DeleteGroups` first deletes the groups that have no description. In Kafka those
    /// groups also fail if another group's barrier record (which marks its stored epoch as
    /// uncertain) cannot be written.
    pub(super) fn on_response(
        &mut self,
        request: RequestId,
        mut response: GroupResponse,
        coordinator: &mut GroupCoordinator,
        env: &mut GroupEnv<'_>,
    ) -> Option<GroupResponse> {
        match (self.intercepted.remove(&request), &mut response) {
            (
                Some(Intercepted::Heartbeat { group_id, version, member_epoch }),
                GroupResponse::StreamsGroupHeartbeat(Ok(heartbeat)),
            ) => {
                let StreamsHeartbeatResponse { status, topology_epochs, .. } = &*heartbeat;
                let statuses: Vec<i8> = status.iter().map(|it| it.code.number()).collect();
                let StreamsGroup { current, belief, .. } = streams_group(*topology_epochs);
                let (group_id, error, statuses) = (&*group_id, ErrorCode::None, &*statuses);
                let input =
                    Heartbeat { group_id, version, member_epoch, error, statuses, current, belief };
                heartbeat.is_description_required =
                    self.manager.heartbeat(&input, &&*coordinator, env.random, env.now);
            }
            (Some(Intercepted::Join(join)), GroupResponse::JoinGroup(first_attempt))
                if first_attempt.result == Err(ClassicGroupError::Rebalancing) =>
            {
                match self.manager.classic_join(&join.group_id, &&*coordinator, env.now) {
                    ClassicJoin::Refused => return Some(response),
                    // The group has changed while the response waited for a commit.
                    ClassicJoin::Admitted => {
                        join.with_request(|join| coordinator.join(request, join, env));
                    }
                    ClassicJoin::Pending(operation) => {
                        self.pending.insert(
                            operation,
                            (request, PendingRequest::Join(join, first_attempt.clone())),
                        );
                    }
                }
                return None;
            }
            (
                Some(Intercepted::DeleteGroups(mut first_attempt)),
                GroupResponse::DeleteGroups(second_attempt),
            ) => {
                // Both result lists are in the order of the request.
                let mut retried = second_attempt.drain(..).peekable();
                for (group_id, result) in &mut first_attempt {
                    if let Some((_, retry_result)) = retried.next_if(|(id, _)| id == group_id) {
                        *result = retry_result.map_err(second_attempt_error);
                    }
                }
                return Some(GroupResponse::DeleteGroups(first_attempt));
            }
            (None, GroupResponse::DeleteGroups(first_attempt))
                if first_attempt.iter().any(is_blocked_by_description) =>
            {
                let groups_with_description = first_attempt
                    .iter()
                    .filter(|it| is_blocked_by_description(it))
                    .map(|(id, _)| &**id);
                let operation =
                    self.manager.delete_groups(groups_with_description, &&*coordinator, env.now);
                self.pending.insert(
                    operation,
                    (request, PendingRequest::DeleteGroups(core::mem::take(first_attempt))),
                );
                return None;
            }
            _ => {}
        }
        Some(response)
    }

    /// Fails the request that waits for an operation.
    fn fail_pending(&mut self, operation: OperationId, code: ErrorCode) {
        match self.pending.remove(&operation) {
            Some((request, PendingRequest::Push(_))) => {
                self.respond_to_push(request, Err(PushError::Write(code)));
            }
            Some((request, PendingRequest::Join(_, mut response))) => {
                if code != ErrorCode::RebalanceInProgress {
                    response.result = Err(ClassicGroupError::Coordinator { code });
                }
                self.responses.push_back((request, GroupResponse::JoinGroup(response)));
            }
            Some((request, PendingRequest::DeleteGroups(mut results))) => {
                for (_, result) in results.iter_mut().filter(|it| is_blocked_by_description(it)) {
                    *result = Err(DeleteGroupError::Coordinator { code });
                }
                self.responses.push_back((request, GroupResponse::DeleteGroups(results)));
            }
            None => {}
        }
    }

    fn respond_to_push(&mut self, request: RequestId, result: Result<(), PushError>) {
        let code = result.as_ref().err().map_or(ErrorCode::None, PushError::code);
        let message = result.err().and_then(|error| error.message());
        let response = GroupResponse::StreamsGroupTopologyDescriptionUpdate { code, message };
        self.responses.push_back((request, response));
    }

    fn respond_to_describe(
        &mut self,
        request: RequestId,
        result: Result<Box<StreamsGroupDescription>, StreamsGroupError>,
    ) {
        self.responses.push_back((request, GroupResponse::StreamsGroupDescribe(result)));
    }
}

/// Whether a group was not deleted because its topology description may be stored.
fn is_blocked_by_description((_, result): &(Box<str>, Result<(), DeleteGroupError>)) -> bool {
    *result == Err(DeleteGroupError::DescriptionStored)
}

/// The error of a group in the second attempt of a `DeleteGroups`. That attempt has only groups for
/// which no plugin call of the request has failed.
const fn second_attempt_error(error: DeleteGroupError) -> DeleteGroupError {
    match error {
        // Another operation is in progress, the fencing delay lasts, or a write has failed. All of
        // these pass, and clients do not retry after `GROUP_DELETION_FAILED`.
        DeleteGroupError::DescriptionStored => {
            DeleteGroupError::Coordinator { code: ErrorCode::CoordinatorLoadInProgress }
        }
        error => error,
    }
}

/// Validates the node types of a description. As Kafka does, it drops duplicate names, and the
/// fields that do not apply to a node's type.
fn normalize_and_validate(description: &mut TopologyDescription) -> Description {
    let TopologyDescription { subtopologies, global_stores } = description;
    let store_nodes = global_stores.iter_mut().flat_map(|(source, processor)| [source, processor]);
    let mut types = Vec::new();
    for node in subtopologies.iter_mut().flat_map(|(_, nodes)| nodes).chain(store_nodes) {
        let TopologyNode { node_type, source_topics, sink_topic, stores, successors, .. } = node;
        types.push(*node_type);
        sink_topic.take_if(|_| *node_type != TopologyNode::SINK);
        for (names, applies_to_node) in [
            (source_topics, *node_type == TopologyNode::SOURCE),
            (stores, *node_type == TopologyNode::PROCESSOR),
            (successors, true),
        ] {
            let mut seen = BTreeSet::new();
            names.retain(|name| applies_to_node && seen.insert(Box::<str>::from(name.as_str())));
        }
    }
    let stores = global_stores.iter().map(|it| (it.0.node_type, it.1.node_type));
    Description::of(types, stores)
}

/// The coordinator's streams groups, as a [`TopologyManager`] reads them. Pass `&&coordinator`.
// On the coordinator itself, `Groups::committed` would hide `GroupCoordinator::committed` from each
// caller that imports the trait.
impl Groups for &GroupCoordinator {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        self.topology_epochs(group_id).map(streams_group)
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.committed_topology_epochs(group_id).map(streams_group)
    }

    fn has_member(&self, group_id: &str, member_id: &str) -> bool {
        self.has_streams_member(group_id, member_id)
    }

    fn has_offsets(&self, group_id: &str) -> bool {
        GroupCoordinator::has_offsets(self, group_id)
    }
}

/// Converts the coordinator's topology epochs of a group to the manager's view of the group.
fn streams_group(epochs: TopologyEpochs) -> StreamsGroup {
    let DescriptionEpochs { stored, failed } = epochs.description;
    // An unknown sentinel value, written by a later version, may mean that a description is stored.
    let stored = StoredEpoch::from_record(stored).unwrap_or(StoredEpoch::Uncertain);
    StreamsGroup {
        current: TopologyEpoch::new(epochs.current),
        belief: Belief { stored, failed: TopologyEpoch::new(failed) },
        life: if epochs.is_empty { Life::Empty } else { Life::Live },
    }
}

/// An owned copy of a [`JoinGroup`] request that waits for a streams group to be converted to a
/// classic group.
#[derive(Debug)]
struct OwnedJoin {
    version: i16,
    group_id: String,
    member_id: String,
    instance_id: Option<String>,
    client_id: String,
    client_host: String,
    session_timeout_ms: i32,
    rebalance_timeout_ms: i32,
    protocol_type: String,
    protocols: Vec<(String, Bytes)>,
}

impl OwnedJoin {
    fn new(join: &JoinGroup<'_>) -> Self {
        let protocols = join.protocols.iter().map(|it| (it.name.into(), it.metadata.clone()));
        Self {
            version: join.version,
            group_id: join.group_id.into(),
            member_id: join.member_id.into(),
            instance_id: join.instance_id.map(Into::into),
            client_id: join.client_id.into(),
            client_host: join.client_host.into(),
            session_timeout_ms: join.session_timeout_ms,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            protocol_type: join.protocol_type.into(),
            protocols: protocols.collect(),
        }
    }

    fn with_request(&self, call: impl FnOnce(&JoinGroup<'_>)) {
        let protocols =
            self.protocols.iter().map(|(name, metadata)| GroupProtocol { name, metadata });
        call(&JoinGroup {
            version: self.version,
            group_id: &self.group_id,
            member_id: &self.member_id,
            instance_id: self.instance_id.as_deref(),
            client_id: &self.client_id,
            client_host: &self.client_host,
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            protocol_type: &self.protocol_type,
            protocols: &protocols.collect::<Vec<_>>(),
        });
    }
}
