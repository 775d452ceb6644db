//! A model of Kafka's controller with eligible leader replicas (KIP-966). It writes real metadata
//! records, and never fails.

use crate::broker::Bug;
use crate::checker::Invariant;
use crate::coverage::RareState;
use crate::network::{Context, Event, Node, Reply, ReplyTo, Request, Response, START_TIME};
use crate::scenario::{
    BROKER_SESSION_TIMEOUT_MS, DEAD_LETTER_TOPIC, INPUT_PARTITIONS, INPUT_TOPIC, LISTENER, MIN_ISR,
    OFFSETS_PARTITION, ORDERS_PARTITIONS, ORDERS_TOPIC, OUTPUT_PARTITION, SEGMENT_BYTES,
    SHARE_PARTITIONS, SHARE_STATE_TOPIC, TRANSACTION_PARTITIONS, TRANSACTION_STATE_TOPIC, Workload,
    endpoint, topic_name,
};
use kafka_coordination::kraft::log::encode_data_batch;
use kafka_coordination::lifecycle::{Heartbeat, HeartbeatResponse, Registration};
use kafka_coordination::metadata::ConfigResourceType;
use kafka_coordination::metadata::record::{
    BrokerRegistrationChangeRecord, ConfigRecord, EndpointEntry, MetadataRecord,
    PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, RemoveTopicRecord, Secret,
    TopicRecord,
};
use kafka_coordination::partition::{AcceptedIsr, AlterPartitionRequest, IsrProposal};
use kafka_coordination::{ErrorCode, Monotonic, TopicId, TopicIdPartition};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Partition {
    pub(crate) replicas: Vec<i32>,
    pub(crate) isr: Vec<i32>,
    pub(crate) elr: Vec<i32>,
    pub(crate) leader: Option<i32>,
    pub(crate) leader_epoch: i32,
    #[allow(clippy::struct_field_names, reason = "Kafka's name, beside `leader_epoch`")]
    partition_epoch: i32,
    /// The replica that is being added, and the one that it replaces.
    pub(crate) reassignment: Option<(i32, i32)>,
}

impl Partition {
    /// The replicas that may be elected.
    pub(crate) fn electable_replicas(&self) -> impl Iterator<Item = i32> {
        self.isr.iter().chain(&self.elr).copied()
    }
}

struct Broker {
    /// The broker epoch, which is also the offset of its `RegisterBrokerRecord`.
    epoch: i64,
    registration: Registration,
    last_heartbeat: Monotonic,
    is_fenced: bool,
    is_shutting_down: bool,
    /// The id of the broker's last `AlterPartition` request.
    last_alter_partition_id: u64,
}

#[derive(Default)]
pub(crate) struct Controller {
    pub(crate) partitions: BTreeMap<TopicIdPartition, Partition>,
    /// The current topic id of [`EVENTS_TOPIC`](crate::scenario::EVENTS_TOPIC).
    pub(crate) events_topic: TopicId,
    brokers: BTreeMap<i32, Broker>,
    /// The records of the next batch, and its base offset.
    batch: Vec<Vec<u8>>,
    next_offset: i64,
}

impl Controller {
    pub(crate) fn new(cx: &mut Context) -> Self {
        let mut controller = Self::default();
        if !cx.has_bug(Bug::HighWatermarkRisesUnderMinIsr) {
            controller.set_default("min.insync.replicas", MIN_ISR);
        }
        let factor = if cx.has_bug(Bug::BatchAboveSegmentBytesIsAppended) { 2 } else { 1 };
        controller.set_default("log.segment.bytes", factor * SEGMENT_BYTES);
        controller.recreate_events_topic(cx);
        if cx.scenario.workload.has_transactions() {
            let partitions = TRANSACTION_PARTITIONS as i32;
            controller.create_topic(OFFSETS_PARTITION.topic_id, 1, cx);
            controller.create_topic(TRANSACTION_STATE_TOPIC, partitions, cx);
            controller.create_topic(INPUT_TOPIC, INPUT_PARTITIONS, cx);
            controller.create_topic(OUTPUT_PARTITION.topic_id, 1, cx);
        }
        if let Some(shares) = cx.scenario.shares {
            controller.create_topic(SHARE_STATE_TOPIC, SHARE_PARTITIONS as i32, cx);
            if shares.has_dead_letter_queue {
                controller.create_topic(DEAD_LETTER_TOPIC, 1, cx);
            }
        }
        cx.schedule(cx.now, Node::Controller, Event::Timer);
        controller
    }

    pub(crate) fn broker_epoch(&self, id: i32) -> Option<i64> {
        self.brokers.get(&id).map(|broker| broker.epoch)
    }

    pub(crate) fn handle(&mut self, event: Event, cx: &mut Context) {
        match event {
            Event::Request(reply_to, request) => self.serve(reply_to, request, cx),
            Event::Timer => {
                for id in 0..cx.scenario.brokers {
                    if self.brokers.get(&id).is_some_and(|it| !it.has_session(cx.now)) {
                        self.fence(id, cx);
                    }
                }
                if cx.scenario.workload == Workload::Pipelining && cx.now.as_millis() == 1_000 {
                    self.create_topic(ORDERS_TOPIC, ORDERS_PARTITIONS as i32, cx);
                }
                cx.schedule(cx.now.saturating_add(200), Node::Controller, Event::Timer);
            }
            other => panic!("{other:?}"),
        }
    }

    /// Appends the records written since the last call to the metadata log, as one batch.
    pub(crate) fn commit(&mut self, cx: &mut Context) {
        if self.batch.is_empty() {
            return;
        }
        let mut bytes = Vec::new();
        encode_data_batch(self.next_offset, 1, START_TIME, &self.batch, &mut bytes).unwrap();
        self.next_offset += self.batch.drain(..).len() as i64;
        cx.metadata_log.push(bytes);
        for id in 0..cx.scenario.brokers {
            let at = cx.random_time(1, 3 * cx.scenario.max_latency_ms);
            cx.schedule(at, Node::Broker(id), Event::Metadata);
        }
    }

    pub(crate) fn fence(&mut self, id: i32, cx: &mut Context) {
        if self.brokers.get(&id).is_some_and(|broker| !broker.is_fenced) {
            self.change_broker(id, 1, 0, cx);
        }
    }

    /// Makes this broker the leader, if it is in the ISR.
    pub(crate) fn elect(&mut self, id: TopicIdPartition, broker: i32, cx: &mut Context) {
        let partition = self.partitions[&id].clone();
        if partition.isr.contains(&broker) {
            self.change_partition(id, Partition { leader: Some(broker), ..partition }, None, cx);
        }
    }

    /// Starts a reassignment that replaces a random replica with this broker.
    pub(crate) fn reassign(&mut self, id: TopicIdPartition, broker: i32, cx: &mut Context) {
        let mut partition = self.partitions[&id].clone();
        if partition.reassignment.is_none() && !partition.replicas.contains(&broker) {
            partition.reassignment = Some((broker, cx.rng.pick(&partition.replicas)));
            partition.replicas.push(broker);
            self.change_partition(id, partition, None, cx);
        }
    }

    pub(crate) fn recreate_events_topic(&mut self, cx: &mut Context) {
        let topic_id = self.events_topic;
        if !topic_id.is_zero() {
            self.write(0, RemoveTopicRecord { topic_id });
            self.partitions.retain(|id, _| id.topic_id != topic_id);
        }
        self.events_topic = TopicId::from_u128(100 + u128::from(cx.unique_id()));
        self.create_topic(self.events_topic, cx.scenario.event_partitions, cx);
    }

    /// Sets the cluster-wide default of a broker config.
    fn set_default(&mut self, name: &str, value: usize) {
        self.set_config(ConfigResourceType::BROKER, "", name, &value.to_string());
    }

    fn set_config(&mut self, kind: ConfigResourceType, resource: &str, name: &str, value: &str) {
        let record = ConfigRecord {
            resource_type: kind.0,
            resource_name: resource.into(),
            name: name.into(),
            value: Secret(Some(value.into())),
        };
        self.write(0, record);
    }

    /// Creates a topic. If the ISR is below min ISR, the inactive replicas start in the ELR, so
    /// that a topic can be created before its brokers register.
    fn create_topic(&mut self, topic_id: TopicId, partitions: i32, cx: &mut Context) {
        self.write(0, TopicRecord { name: topic_name(topic_id).into(), topic_id });
        if cx.scenario.is_compacted(topic_id) && !cx.has_bug(Bug::ReplicationIgnoresCompaction) {
            let (kind, topic) = (ConfigResourceType::TOPIC, topic_name(topic_id));
            self.set_config(kind, topic, "cleanup.policy", "compact,delete");
        }
        for partition_id in 0..partitions {
            let first = cx.rng.below(cx.scenario.brokers as usize) as i32;
            let replicas: Vec<_> = (first..first + 3).map(|id| id % cx.scenario.brokers).collect();
            let (isr, mut elr): (Vec<_>, Vec<_>) =
                replicas.iter().partition(|id| self.is_active(**id));
            elr.retain(|_| isr.len() < MIN_ISR);
            if cx.scenario.workload == Workload::CompactedLog && self.brokers.is_empty() {
                // The last replica starts without the log.
                elr.pop();
            }
            let leader = isr.first().copied();
            let record = PartitionRecord {
                partition_id,
                topic_id,
                replicas: replicas[..].into(),
                isr: isr[..].into(),
                leader: leader.unwrap_or(-1),
                eligible_leader_replicas: Some(elr[..].into()),
                ..Default::default()
            };
            self.write(2, record);
            let partition = Partition { replicas, isr, elr, leader, ..Partition::default() };
            let id = TopicIdPartition::new(topic_id, partition_id);
            cx.checker.log_mut(id).leaders.push(leader.unwrap_or(-1));
            self.partitions.insert(id, partition);
        }
    }

    fn serve(&mut self, reply_to: ReplyTo, request: Request, cx: &mut Context) {
        let response = match request {
            // The broker has closed the connection if its registration request has timed out.
            Request::Register(_) if reply_to.deadline <= cx.now => return,
            Request::Register(registration) => self.register(*registration, cx),
            Request::Heartbeat(heartbeat) => self.heartbeat(&heartbeat, cx),
            Request::AlterPartition(request) => self.alter_partition(&request, cx),
            other => panic!("{other:?}"),
        };
        cx.respond(Node::Controller, reply_to, response);
    }

    fn register(&mut self, registration: Registration, cx: &mut Context) -> Response {
        let id = registration.broker_id;
        let previous = self.brokers.get(&id);
        match previous {
            Some(it) if it.registration == registration => return Ok(Reply::BrokerEpoch(it.epoch)),
            Some(it) if it.has_session(cx.now) => {
                return Err(ErrorCode::DuplicateBrokerRegistration);
            }
            _ => {}
        }
        let clean_shutdown =
            previous.is_none_or(|it| Some(it.epoch) == registration.previous_epoch);
        if cx.checker.broker_with_data_loss.take_if(|lost| *lost == id).is_some() && clean_shutdown
        {
            cx.checker.fail(
                Invariant::CleanShutdownLosesNoRecord,
                format!("broker {id} claims a clean shutdown"),
            );
        }
        let epoch = self.next_offset + self.batch.len() as i64;
        let (host, port) = endpoint(id);
        let (name, host) = (LISTENER.into(), host.as_str().into());
        let end_points = [EndpointEntry { name, host, port, security_protocol: 0 }];
        let record = RegisterBrokerRecord {
            end_points: end_points[..].into(),
            broker_id: id,
            incarnation_id: registration.incarnation_id,
            broker_epoch: epoch,
            fenced: true,
            log_dirs: registration.directories[..].into(),
            ..Default::default()
        };
        self.write(3, record);
        let broker = Broker {
            epoch,
            registration,
            last_heartbeat: cx.now,
            is_fenced: true,
            is_shutting_down: false,
            last_alter_partition_id: 0,
        };
        self.brokers.insert(id, broker);
        self.update_all_partitions((!clean_shutdown).then_some(id), cx);
        Ok(Reply::BrokerEpoch(epoch))
    }

    fn heartbeat(&mut self, heartbeat: &Heartbeat, cx: &mut Context) -> Response {
        let id = heartbeat.broker_id;
        let broker = self.brokers.get_mut(&id).filter(|it| it.epoch == heartbeat.broker_epoch);
        let broker = broker.ok_or(ErrorCode::StaleBrokerEpoch)?;
        broker.last_heartbeat = cx.now;
        let is_caught_up = heartbeat.metadata_offset >= broker.epoch;
        let should_shut_down =
            heartbeat.want_shut_down && (broker.is_fenced || broker.is_shutting_down);
        if should_shut_down {
            self.fence(id, cx);
        } else if heartbeat.want_shut_down {
            self.change_broker(id, 0, 1, cx);
        } else if broker.is_fenced && is_caught_up && !heartbeat.want_fence {
            self.change_broker(id, -1, 0, cx);
        }
        let is_fenced = self.brokers[&id].is_fenced;
        Ok(Reply::Heartbeat(HeartbeatResponse::new(is_caught_up, is_fenced, should_shut_down)))
    }

    fn alter_partition(&mut self, request: &AlterPartitionRequest, cx: &mut Context) -> Response {
        let broker = self.brokers.get_mut(&request.broker_id);
        let broker = broker.filter(|it| it.epoch == request.broker_epoch);
        let broker = broker.ok_or(ErrorCode::StaleBrokerEpoch)?;
        // Kafka assumes that a request does not arrive after its retry.
        if request.id.0 < broker.last_alter_partition_id {
            return Err(ErrorCode::NetworkException);
        }
        broker.last_alter_partition_id = request.id.0;
        let results = request.partitions.iter().map(|proposal| {
            let result = self.apply_isr_proposal(request.broker_id, proposal, cx);
            match result {
                Err(ErrorCode::IneligibleReplica) => {
                    cx.coverage.reach(RareState::IneligibleReplica);
                }
                Err(ErrorCode::InvalidUpdateVersion) => {
                    cx.coverage.reach(RareState::InvalidUpdateVersion);
                }
                Err(ErrorCode::FencedLeaderEpoch) => {
                    cx.coverage.reach(RareState::AlterPartitionFromStaleLeader);
                }
                Err(ErrorCode::NewLeaderElected) => {
                    cx.coverage.reach(RareState::AlterPartitionMovedLeadership);
                }
                _ => {}
            }
            (proposal.partition, result)
        });
        Ok(Reply::AlterPartition(results.collect()))
    }

    fn apply_isr_proposal(
        &mut self,
        sender: i32,
        proposal: &IsrProposal,
        cx: &mut Context,
    ) -> Result<AcceptedIsr, ErrorCode> {
        let id = proposal.partition;
        let partition = self.partitions.get(&id).ok_or(ErrorCode::UnknownTopicId)?.clone();
        let isr: Vec<_> = proposal.isr.iter().map(|member| member.broker_id).collect();
        if proposal.leader_epoch < partition.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        assert_eq!(
            (Some(sender), proposal.leader_epoch),
            (partition.leader, partition.leader_epoch)
        );
        if proposal.partition_epoch < partition.partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        assert_eq!(proposal.partition_epoch, partition.partition_epoch);
        assert!(isr.contains(&sender) && isr.iter().all(|id| partition.replicas.contains(id)));
        let is_eligible = proposal.isr.iter().all(|member| {
            self.is_active(member.broker_id)
                && [-1, self.brokers[&member.broker_id].epoch].contains(&member.broker_epoch)
        });
        if !is_eligible {
            return Err(ErrorCode::IneligibleReplica);
        }
        let has_grown = isr.len() > partition.isr.len();
        cx.coverage.reach(if has_grown { RareState::IsrExpanded } else { RareState::IsrShrunk });
        self.change_partition(id, Partition { isr, ..partition }, None, cx);
        let Partition { leader, leader_epoch, partition_epoch, isr, .. } =
            self.partitions[&id].clone();
        let accepted = AcceptedIsr { leader_epoch, partition_epoch, isr };
        if leader == Some(sender) { Ok(accepted) } else { Err(ErrorCode::NewLeaderElected) }
    }

    /// Writes a `BrokerRegistrationChangeRecord`. `fenced` and `shutting_down` use the record's
    /// encoding: 1 sets, -1 clears, and 0 changes nothing.
    fn change_broker(&mut self, id: i32, fenced: i8, shutting_down: i8, cx: &mut Context) {
        let broker = self.brokers.get_mut(&id).unwrap();
        broker.is_fenced = fenced == 1 || fenced == 0 && broker.is_fenced;
        broker.is_shutting_down |= shutting_down == 1;
        let record = BrokerRegistrationChangeRecord {
            broker_id: id,
            broker_epoch: broker.epoch,
            fenced,
            in_controlled_shutdown: shutting_down,
            ..Default::default()
        };
        self.write(1, record);
        self.update_all_partitions(None, cx);
    }

    /// Removes the fenced and shutting-down brokers from all ISRs, and elects missing leaders.
    fn update_all_partitions(&mut self, unclean_broker: Option<i32>, cx: &mut Context) {
        for (id, mut target) in self.partitions.clone() {
            target.isr.retain(|broker| self.is_active(*broker));
            self.change_partition(id, target, unclean_broker, cx);
        }
    }

    /// Applies a change of the ISR, the replicas or the leader, updates the ELR and the epochs, and
    /// writes the `PartitionChangeRecord`. `unclean_broker` may have lost records in an unclean
    /// shutdown.
    fn change_partition(
        &mut self,
        id: TopicIdPartition,
        mut new: Partition,
        unclean_broker: Option<i32>,
        cx: &mut Context,
    ) {
        let old = self.partitions[&id].clone();
        let completed = new.reassignment.take_if(|(adding, _)| new.isr.contains(adding));
        if let Some((_, removing)) = completed {
            cx.coverage.reach(RareState::ReassignmentCompleted);
            new.isr.retain(|broker| *broker != removing);
            new.replicas.retain(|broker| *broker != removing);
        }
        let belongs_in_elr = |broker: &i32| {
            new.isr.len() < MIN_ISR
                && !new.isr.contains(broker)
                && new.replicas.contains(broker)
                && Some(*broker) != unclean_broker
        };
        new.elr = old.elr.iter().chain(&old.isr).copied().filter(belongs_in_elr).collect();
        if !new.leader.is_some_and(|leader| new.isr.contains(&leader)) {
            self.elect_leader(&mut new, cx);
        }
        if new == old {
            return;
        }
        let is_new_epoch = new.leader != old.leader || completed.is_some();
        new.leader_epoch += i32::from(is_new_epoch);
        cx.checker.log_mut(id).leaders.extend(is_new_epoch.then(|| new.leader.unwrap_or(-1)));
        new.partition_epoch += 1;
        let (adding, removing) = new.reassignment.unzip();
        let record = PartitionChangeRecord {
            partition_id: id.partition,
            topic_id: id.topic_id,
            isr: Some(new.isr[..].into()),
            leader: if is_new_epoch {
                new.leader.unwrap_or(-1)
            } else {
                PartitionChangeRecord::NO_LEADER_CHANGE
            },
            replicas: Some(new.replicas[..].into()),
            adding_replicas: Some(adding.as_slice().into()),
            removing_replicas: Some(removing.as_slice().into()),
            eligible_leader_replicas: Some(new.elr[..].into()),
            ..Default::default()
        };
        self.write(2, record);
        tracing::info!(?id, ?new, "controller");
        self.partitions.insert(id, new);
    }

    fn elect_leader(&self, partition: &mut Partition, cx: &mut Context) {
        let Partition { replicas, isr, elr, leader, .. } = partition;
        let first_active = |candidates: &[i32]| {
            replicas.iter().copied().find(|id| candidates.contains(id) && self.is_active(*id))
        };
        *leader = first_active(if isr.is_empty() { elr } else { isr });
        cx.coverage.reach_if(leader.is_some() && isr.is_empty(), RareState::ElectionFromElr);
        if leader.is_none() && cx.scenario.workload == Workload::UncleanElections {
            *leader = first_active(replicas);
            if leader.is_some() {
                cx.coverage.reach(RareState::UncleanElection);
                elr.clear();
            }
        }
        cx.coverage.reach_if(leader.is_none() && cx.now.as_millis() > 1_000, RareState::NoLeader);
        if isr.is_empty() {
            isr.extend(*leader);
            elr.retain(|id| Some(*id) != *leader);
        }
    }

    fn is_active(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.is_fenced && !broker.is_shutting_down)
    }

    fn write<'a>(&mut self, version: i16, record: impl Into<MetadataRecord<'a>>) {
        self.batch.push(record.into().to_bytes(version).unwrap());
    }
}

impl Broker {
    const fn has_session(&self, now: Monotonic) -> bool {
        now.millis_since(self.last_heartbeat) < BROKER_SESSION_TIMEOUT_MS
    }
}
