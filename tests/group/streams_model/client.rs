//! A simulated stream thread of a Kafka Streams application. It implements only the group protocol.

use crate::{client_fields, rebalance_timeout_ms};
use kafka_coordination::group::streams::{
    EndpointPartitions, StreamsHeartbeat, StreamsHeartbeatResponse, Task, TaskOffset, TaskRole,
    Tasks,
};
use kafka_coordination::group_record::{InternalTopic, StreamsTopology, Subtopology};

pub(super) const SOURCE_TOPIC: &str = "lines";
/// A second source, with at most as many partitions. So it can grow while the tasks stay the same.
pub(super) const SMALL_TOPIC: &str = "titles";

/// The repartition topic and the changelog of a group.
pub(super) fn internal_topics(group_id: &str) -> [String; 2] {
    [format!("{group_id}-repartition"), format!("{group_id}-changelog")]
}

/// Returns a word count topology: the subtopology "0" is stateless, and "1" is stateful.
pub(super) fn topology(group_id: &str) -> StreamsTopology {
    let [repartition, changelog] = internal_topics(group_id);
    let internal = |name| vec![InternalTopic { name, ..InternalTopic::default() }];
    let split = Subtopology {
        id: "0".into(),
        source_topics: vec![SOURCE_TOPIC.into(), SMALL_TOPIC.into()],
        repartition_sink_topics: vec![repartition.clone()],
        ..Subtopology::default()
    };
    let count = Subtopology {
        id: "1".into(),
        repartition_source_topics: internal(repartition),
        state_changelog_topics: internal(changelog),
        ..Subtopology::default()
    };
    StreamsTopology { epoch: 0, subtopologies: vec![split, count] }
}

/// Returns the process id in a member id, or `None` for a static member that has changed processes.
pub(super) fn process_of(member_id: &str) -> Option<&str> {
    member_id.split_once('@').map(|(_, process)| process)
}

#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) index: usize,
    pub(super) group_id: &'static str,
    pub(super) instance_id: Option<&'static str>,
    pub(super) member_id: String,
    pub(super) process_id: String,
    /// Whether this static member has restarted in another process, keeping its tasks.
    pub(super) has_changed_process: bool,
    pub(super) is_stopped: bool,
    pub(super) epoch: i32,
    pub(super) endpoint_epoch: i32,
    /// The endpoints of the last response that had a list.
    pub(super) endpoints: Vec<EndpointPartitions>,
    /// The tasks of the last response that had any.
    pub(super) assigned: Tasks,
    /// The assigned tasks, and the tasks that the client has not revoked yet.
    pub(super) running: Tasks,
    /// The owned tasks in the last successful heartbeat. The client reports its tasks only when
    /// they change, and after each error.
    pub(super) reported: Option<Tasks>,
    /// The id of the request in flight, and the tasks that it reported.
    pub(super) in_flight: Option<(u64, Tasks)>,
    /// The member's assigned tasks on the coordinator when that request was sent.
    pub(super) tasks_before_request: Option<Tasks>,
    /// Whether a response since the last successful one was lost, or reported a failed write.
    pub(super) has_lost_response: bool,
}

impl Client {
    /// Restarts the client with a new member id.
    pub(super) fn restart(&mut self, unique_id: u64, process: u8) {
        let process_id = format!("p{process}");
        let is_other_process = !self.process_id.is_empty() && self.process_id != process_id;
        let has_changed_process =
            self.has_changed_process || self.instance_id.is_some() && is_other_process;
        let member_id = if has_changed_process {
            format!("m{unique_id}")
        } else {
            format!("m{unique_id}@{process_id}")
        };
        *self = Self {
            index: self.index,
            group_id: self.group_id,
            instance_id: self.instance_id,
            member_id,
            process_id,
            has_changed_process,
            ..Self::default()
        };
        self.endpoint_epoch = -1;
    }

    /// Drops all tasks, so that the client rejoins with the same member id.
    pub(super) fn rejoin(&mut self) {
        (self.epoch, self.assigned, self.running) = (0, Tasks::EMPTY, Tasks::EMPTY);
        self.reported = None;
    }

    /// Handles a failed request, which may still have changed the group.
    pub(super) fn on_failure(&mut self) {
        (self.in_flight, self.reported, self.has_lost_response) = (None, None, true);
    }

    /// Starts new tasks at once, and promotes standbys. Tasks are revoked in a later step.
    pub(super) fn on_response(&mut self, response: StreamsHeartbeatResponse, sent: Tasks) {
        (self.epoch, self.reported) = (response.member_epoch, Some(sent));
        (self.endpoint_epoch, self.has_lost_response) = (response.endpoint_epoch, false);
        if let Some(list) = response.endpoints {
            self.endpoints = list.to_vec();
        }
        if let Some(tasks) = response.tasks {
            let is_promoted = |(role, task): &(TaskRole, &Task)| {
                *role != TaskRole::Active && tasks.contains(TaskRole::Active, task)
            };
            let all = self.running.iter().filter(|it| !is_promoted(it)).chain(tasks.iter());
            self.running = all.map(|(role, task)| (role, task.clone())).collect();
            self.assigned = tasks;
        }
    }

    /// Calls `send` with the next heartbeat, which includes `tasks` unless they were already
    /// reported.
    pub(super) fn with_heartbeat(&self, tasks: &Tasks, send: impl FnOnce(StreamsHeartbeat<'_>)) {
        let partitions = TaskRole::ALL.map(|role| {
            let lists = Task::by_subtopology(tasks.of(role));
            let lists =
                lists.map(|(id, tasks)| (id, tasks.iter().map(|it| it.partition).collect()));
            lists.collect::<Vec<(&str, Vec<i32>)>>()
        });
        let lists = partitions
            .each_ref()
            .map(|list| list.iter().map(|(id, it)| (*id, &**it)).collect::<Vec<_>>());
        let reports_tasks = self.reported.as_ref() != Some(tasks);
        let [active_tasks, standby_tasks, warmup_tasks] =
            lists.each_ref().map(|list| reports_tasks.then_some(&**list));
        let offsets = tasks.standby.iter().map(|Task { subtopology, partition }| TaskOffset {
            subtopology,
            partition: *partition,
            offset: self.epoch.into(),
        });
        let offsets: Vec<_> = offsets.collect();
        let (topology, is_joining) = (topology(self.group_id), self.epoch == 0);
        let [client_id, client_host, rack_id] = &client_fields(self.index);
        send(StreamsHeartbeat {
            group_id: self.group_id,
            member_id: &self.member_id,
            member_epoch: self.epoch,
            endpoint_epoch: self.endpoint_epoch,
            instance_id: self.instance_id,
            rebalance_timeout_ms: if is_joining { rebalance_timeout_ms(self.index) } else { -1 },
            topology: is_joining.then_some(&topology),
            active_tasks,
            standby_tasks,
            warmup_tasks,
            process_id: is_joining.then_some(&self.process_id),
            user_endpoint: (is_joining && self.process_id != "p0")
                .then_some((&self.process_id, 80)),
            task_offsets: reports_tasks.then_some(&offsets),
            client_id,
            client_host,
            rack_id: is_joining.then_some(rack_id),
            ..StreamsHeartbeat::default()
        });
    }
}
