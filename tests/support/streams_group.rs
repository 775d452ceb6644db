//! A coordinator of streams groups with its log, and the stream threads of an application.

use kafka_coordination::group::streams::{
    StreamsConfig, StreamsGroupError, StreamsHeartbeat, StreamsHeartbeatResponse, Task, TaskRole,
    Tasks,
};
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse, GroupWrite,
};
use kafka_coordination::group_record::{InternalTopic, StreamsTopology, Subtopology};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

pub(crate) const GROUP: &str = "words";

/// A key and a value; a tombstone has no value.
pub(crate) type Record = (Vec<u8>, Option<Vec<u8>>);

pub(crate) type Response = Result<StreamsHeartbeatResponse, StreamsGroupError>;

/// A config without initial rebalance delay or assignment interval.
pub(crate) fn config_without_delays() -> StreamsConfig {
    StreamsConfig::default()
        .with_initial_rebalance_delay_ms(0)
        .with_assignment_interval_ms(0, (0, 0))
}

/// Each subtopology `N` reads `in-N`, and has the changelog `log-N`.
pub(crate) fn topology(subtopologies: usize) -> StreamsTopology {
    let subtopologies = (0..subtopologies).map(|id| Subtopology {
        id: id.to_string(),
        source_topics: vec![format!("in-{id}")],
        state_changelog_topics: vec![InternalTopic {
            name: format!("log-{id}"),
            ..Default::default()
        }],
        ..Default::default()
    });
    StreamsTopology { epoch: 0, subtopologies: subtopologies.collect() }
}

/// A heartbeat without any optional field.
pub(crate) fn minimal_heartbeat(member_id: &str, member_epoch: i32) -> StreamsHeartbeat<'_> {
    StreamsHeartbeat {
        group_id: GROUP,
        member_id,
        member_epoch,
        client_id: "streams",
        client_host: "/10.0.0.1",
        ..Default::default()
    }
}

/// A joining heartbeat of a member that is alone in its process.
pub(crate) fn join<'a>(member_id: &'a str, topology: &'a StreamsTopology) -> StreamsHeartbeat<'a> {
    StreamsHeartbeat {
        rebalance_timeout_ms: 300_000,
        topology: Some(topology),
        active_tasks: Some(&[]),
        standby_tasks: Some(&[]),
        warmup_tasks: Some(&[]),
        process_id: Some(member_id),
        ..minimal_heartbeat(member_id, 0)
    }
}

#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) config: GroupConfig,
    pub(crate) groups: GroupCoordinator,
    pub(crate) image: ClusterImage,
    /// The batches of the log.
    pub(crate) log: Vec<Vec<Record>>,
    end_offset: i64,
    pub(crate) now: i64,
    /// Whether writes stay in flight until [`Self::complete_write`] is called.
    pub(crate) defers_appends: bool,
    write_in_flight: Option<GroupWrite>,
}

impl Host {
    /// A loaded coordinator, in a cluster that has the required topics of a topology.
    pub(crate) fn new(config: GroupConfig, topology: &StreamsTopology, partitions: i32) -> Self {
        let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
        delta.register_broker(1, None);
        for (id, name) in (1..).map(TopicId::from_u128).zip(topology.required_topics()) {
            delta.create_topic(id, name);
            (0..partitions).for_each(|partition| _ = delta.add_partition(id, partition, &[1]));
        }
        image.apply(&delta).expect("the topics are new");
        let groups = GroupCoordinator::new(config.clone());
        let mut host = Self {
            config,
            groups,
            image,
            log: Vec::new(),
            end_offset: 0,
            now: 1_000,
            defers_appends: false,
            write_in_flight: None,
        };
        host.call(|groups, env| groups.loaded_at(0, 0, env));
        host
    }

    /// Calls the coordinator, and executes its outputs. Returns the last response.
    pub(crate) fn call(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) -> Option<GroupResponse> {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now),
            image: &self.image,
            random: &mut SeededRandom::new(1),
        };
        call(&mut self.groups, env);
        let mut last = None;
        loop {
            if let Some(write) = self.write_in_flight.take_if(|_| !self.defers_appends) {
                let records =
                    write.records().map(|(key, value)| (key.into(), value.map(Into::into)));
                self.log.push(records.collect());
                self.groups.appended(write.id(), Ok(self.end_offset), env);
                self.end_offset += i64::try_from(write.records().count()).expect("few records");
                self.groups.committed(self.end_offset, env);
            }
            match self.groups.poll() {
                Some(GroupOutput::Append(write)) => self.write_in_flight = Some(write),
                Some(GroupOutput::Respond { response, .. }) => last = Some(response),
                _ => return last,
            }
        }
    }

    /// Completes the write in flight with `result`.
    pub(crate) fn complete_write(
        &mut self,
        result: Result<(), ErrorCode>,
    ) -> Option<GroupResponse> {
        self.defers_appends = false;
        let failed_write =
            result.err().and_then(|code| Some((self.write_in_flight.take()?.id(), code)));
        self.call(|groups, env| {
            if let Some((write, code)) = failed_write {
                groups.appended(write, Err(code), env);
            }
        })
    }

    /// Sends a heartbeat. Returns `None` if the response waits for a write in flight.
    pub(crate) fn send(&mut self, heartbeat: &StreamsHeartbeat<'_>) -> Option<Response> {
        match self.call(|groups, env| groups.streams_heartbeat(RequestId(1), heartbeat, env))? {
            GroupResponse::StreamsGroupHeartbeat(response) => Some(response),
            _ => None,
        }
    }

    pub(crate) fn heartbeat(&mut self, heartbeat: &StreamsHeartbeat<'_>) -> Response {
        self.send(heartbeat).expect("the log appends each write immediately")
    }

    /// Advances the clock, and runs the timers that are due.
    pub(crate) fn advance(&mut self, ms: i64) {
        self.now += ms;
        while self.groups.next_deadline().is_some_and(|due| due.as_millis() <= self.now) {
            self.call(GroupCoordinator::handle_timeout);
        }
    }

    pub(crate) fn change_image(&mut self, change: impl FnOnce(&mut ImageDelta)) {
        let mut delta = ImageDelta::new(self.image.offset() + 1);
        change(&mut delta);
        let changes = self.image.apply(&delta).expect("a valid delta");
        self.call(|groups, env| groups.image_changed(&changes, env));
    }

    /// Loads the log into a new coordinator.
    pub(crate) fn reload(&mut self) {
        self.groups = GroupCoordinator::new(self.config.clone());
        for (key, value) in self.log.iter().flatten() {
            self.groups.replay(key, value.as_deref()).expect("the coordinator wrote these records");
        }
        self.call(|groups, env| groups.loaded_at(0, 0, env));
    }

    /// A stable group with two members in each process, four stateful tasks for each member, and
    /// one standby replica.
    pub(crate) fn stable(members: usize) -> (Self, Vec<StreamThread>) {
        let streams = StreamsConfig::default().with_standby_replicas(1, 2);
        let (config, topology) = (GroupConfig::default().with_streams_groups(streams), topology(4));
        let mut host = Self::new(config, &topology, members.try_into().expect("few members"));
        let threads = (0..members).map(|member| {
            let (id, process) =
                (format!("member-{member:05}"), format!("process-{:05}", member / 2));
            let request = StreamsHeartbeat { process_id: Some(&process), ..join(&id, &topology) };
            StreamThread::join(&mut host, &request)
        });
        let mut threads: Vec<_> = threads.collect();
        host.advance(3_000);
        host.stabilize(&mut threads);
        (host, threads)
    }

    /// Lets all threads send heartbeats until the group is stable.
    pub(crate) fn stabilize(&mut self, threads: &mut [StreamThread]) {
        let is_stable = (0..10).any(|_| {
            for thread in &mut *threads {
                thread.heartbeat(self);
            }
            self.groups.describe_streams_group(GROUP).is_ok_and(|it| it.state.name() == "Stable")
        });
        assert!(is_stable, "the group does not become stable");
    }
}

/// A stream thread: a member that owns exactly the tasks that it is assigned.
#[derive(Clone, Debug)]
pub(crate) struct StreamThread {
    pub(crate) id: String,
    pub(crate) epoch: i32,
    pub(crate) tasks: Tasks,
}

impl StreamThread {
    pub(crate) fn join(host: &mut Host, request: &StreamsHeartbeat<'_>) -> Self {
        let response = host.heartbeat(request).expect("the join succeeds");
        let tasks = response.tasks.expect("the response to a join has tasks");
        Self { id: request.member_id.into(), epoch: response.member_epoch, tasks }
    }

    /// Calls `send` with a heartbeat that reports the thread's owned tasks.
    pub(crate) fn with_heartbeat<T>(&self, send: impl FnOnce(&StreamsHeartbeat<'_>) -> T) -> T {
        let lists = TaskRole::ALL.map(|role| {
            let partitions =
                |tasks: &[Task]| tasks.iter().map(|it| it.partition).collect::<Vec<_>>();
            let lists = Task::by_subtopology(self.tasks.of(role));
            lists.map(|(id, tasks)| (id, partitions(tasks))).collect::<Vec<_>>()
        });
        let [active, standby, warmup] = lists
            .each_ref()
            .map(|list| list.iter().map(|(id, it)| (*id, &**it)).collect::<Vec<_>>());
        send(&StreamsHeartbeat {
            active_tasks: Some(&active),
            standby_tasks: Some(&standby),
            warmup_tasks: Some(&warmup),
            ..minimal_heartbeat(&self.id, self.epoch)
        })
    }

    /// Sends a heartbeat with the owned tasks, and adopts the assignment in the response.
    pub(crate) fn heartbeat(&mut self, host: &mut Host) -> StreamsHeartbeatResponse {
        let response =
            self.with_heartbeat(|request| host.heartbeat(request)).expect("the thread is a member");
        self.epoch = response.member_epoch;
        self.tasks = response.tasks.clone().unwrap_or_else(|| self.tasks.clone());
        response
    }
}
