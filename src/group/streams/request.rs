//! A heartbeat of a streams group, and what is wrong with it whatever the group.

use super::configure::TopologyError;
use super::response::StreamsGroupError;
use super::tasks::{TaskList, TaskReport};
use crate::codec::SHORT_STRING_MAX;
use crate::group::modern::{AWAY, JOIN, is_blank};
use crate::group_record::StreamsTopology;
use crate::topic::{is_internal, is_valid_name};

/// `StreamsGroupHeartbeat`: all that a member of a streams group sends. `None` is null, which means
/// that nothing has changed. The default has nulls, and version 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the request")]
#[doc(alias = "StreamsGroupHeartbeatRequest")]
pub struct StreamsHeartbeat<'a> {
    /// The group's id: the `application.id`.
    pub group_id: &'a str,
    /// The member's id, which the client makes.
    pub member_id: &'a str,
    /// The member's epoch: 0 to join, -1 to leave, -2 if a static member leaves temporarily.
    pub member_epoch: i32,
    /// The epoch of the endpoints that the client has.
    pub endpoint_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The rack of the client.
    pub rack_id: Option<&'a str>,
    /// How long the member may take to revoke tasks, in milliseconds; -1 if that has not changed.
    pub rebalance_timeout_ms: i32,
    /// The topology of the application, if the member joins.
    pub topology: Option<&'a StreamsTopology>,
    /// The active tasks that it runs. The three lists are all present or all null.
    pub active_tasks: Option<TaskList<'a>>,
    /// Its standby tasks.
    pub standby_tasks: Option<TaskList<'a>>,
    /// Its warm-up tasks.
    pub warmup_tasks: Option<TaskList<'a>>,
    /// The instance of the application that the member is a thread of.
    pub process_id: Option<&'a str>,
    /// The host and port at which its process serves interactive queries. In a join, null means
    /// that it has none.
    pub user_endpoint: Option<(&'a str, u16)>,
    /// Its tags, as keys and values.
    pub client_tags: Option<&'a [(&'a str, &'a str)]>,
    /// How much of each task's changelogs it has on disk.
    pub task_offsets: Option<&'a [TaskOffset<'a>]>,
    /// Where those changelogs end.
    pub task_end_offsets: Option<&'a [TaskOffset<'a>]>,
    /// Whether all members are to shut down.
    pub shutdown_application: bool,
    /// The client id in the header of the request.
    pub client_id: &'a str,
    /// Where it connects from: `/` and the address.
    pub client_host: &'a str,
    /// The version of the request.
    pub version: i16,
}

/// The sum of the offsets of a task's changelogs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "the fields of the request")]
pub struct TaskOffset<'a> {
    /// The id of the task's subtopology.
    pub subtopology: &'a str,
    /// The task's partition.
    pub partition: i32,
    /// The sum.
    pub offset: i64,
}

impl Default for StreamsHeartbeat<'_> {
    fn default() -> Self {
        Self {
            group_id: "",
            member_id: "",
            member_epoch: 0,
            endpoint_epoch: 0,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: -1,
            topology: None,
            active_tasks: None,
            standby_tasks: None,
            warmup_tasks: None,
            process_id: None,
            user_endpoint: None,
            client_tags: None,
            task_offsets: None,
            task_end_offsets: None,
            shutdown_application: false,
            client_id: "",
            client_host: "",
            version: 1,
        }
    }
}

impl<'a> StreamsHeartbeat<'a> {
    pub(super) const fn joins(&self) -> bool {
        self.member_epoch == JOIN
    }

    /// The tasks that the client runs, if the request has them.
    pub fn report(&self) -> Option<TaskReport<'a>> {
        let (active, standby, warmup) =
            (self.active_tasks?, self.standby_tasks?, self.warmup_tasks?);
        Some(TaskReport { active, standby, warmup })
    }

    /// Checks everything that does not depend on the group, in Kafka's order. The coordinator
    /// does this itself. O(size of the topology).
    ///
    /// # Errors
    /// `Request`, `Topology`; `Failed` for an id that no record can hold.
    pub fn validate(&self) -> Result<(), StreamsGroupError> {
        let error = |field, fault| Err(StreamsGroupError::Request { field, fault });
        let subtopologies = || self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let is_forbidden = |name: &&str| is_internal(name) || !is_valid_name(name);
        if let Some(name) = self.topology.and_then(|it| it.topics().find(is_forbidden)) {
            return Err(TopologyError::TopicName(name.chars().take(256).collect()).into());
        }
        if subtopologies().any(|subtopology| !subtopology.source_topic_regex.is_empty()) {
            return error("SourceTopicRegex", "is not supported yet");
        }
        for (field, id) in [
            ("MemberId", Some(self.member_id)),
            ("GroupId", Some(self.group_id)),
            ("InstanceId", self.instance_id),
            ("RackId", self.rack_id),
        ] {
            if id.is_some_and(is_blank) {
                return error(field, "can't be empty");
            }
        }
        let lists = [
            ("ActiveTasks", self.active_tasks),
            ("StandbyTasks", self.standby_tasks),
            ("WarmupTasks", self.warmup_tasks),
        ];
        if self.joins() {
            if self.rebalance_timeout_ms == -1 {
                return error("RebalanceTimeoutMs", "must be provided by a member that joins");
            }
            if let Some((field, _)) =
                lists.iter().find(|(_, it)| it.is_none_or(|it| !it.is_empty()))
            {
                return error(field, "must be empty when a member joins");
            }
            if self.topology.is_none() {
                return error("Topology", "must be provided by a member that joins");
            }
            let mut changelogs = subtopologies().flat_map(|it| &it.state_changelog_topics);
            if let Some(changelog) = changelogs.find(|changelog| changelog.partitions != 0) {
                return Err(TopologyError::FixedChangelog(changelog.name.clone()).into());
            }
        }
        if self.member_epoch < AWAY {
            return error("MemberEpoch", "is invalid");
        }
        if self.member_epoch == AWAY && self.instance_id.is_none() {
            return error("InstanceId", "can't be null");
        }
        if self.report().is_none() && lists.iter().any(|(_, list)| list.is_some()) {
            return error("ActiveTasks, StandbyTasks and WarmupTasks", "must all be null, or none");
        }
        if !self.joins() && self.topology.is_some() {
            return error("Topology", "can only be provided by a member that joins");
        }
        if self.group_id.len().max(self.member_id.len()) > SHORT_STRING_MAX {
            return Err(StreamsGroupError::Failed);
        }
        Ok(())
    }
}
