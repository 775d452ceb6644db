//! The controller of two members, and the requests between them.

use super::clients::configs;
use super::history::History;
use super::node::poll_once;
use super::steps::{POLICIES, TOPICS};
use super::world::{Topic, World};
use crate::log::tests::leader::parse;
use crate::partition::Partition;
use kafka_coordination::broker::{FollowerUpdate, Replication, ReplicationEffect};
use kafka_coordination::metadata::record::{
    ConfigRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord,
    RemoveTopicRecord, Secret, TopicRecord,
};
use kafka_coordination::metadata::{ConfigResourceType, ImageUpdate};
use kafka_coordination::partition::{AcceptedIsr, IsrProposal};
use kafka_coordination::wire::partition::{
    REPLICA_FETCH_VERSIONS, fetched_partitions, list_offsets_request, list_offsets_result,
    replica_fetch_request, replica_fetch_response,
};
use kafka_coordination::{ErrorCode, TopicIdPartition};
use kafka_protocol::messages::FetchResponse;
use std::ops::Range;

const BROKERS: &[i32] = &[0, 1];
const NO_LEADER: i32 = -1;

impl Topic {
    fn isr(&self) -> &'static [i32] {
        if self.is_follower_in_isr { BROKERS } else { &BROKERS[self.leader..=self.leader] }
    }

    fn leader_id(&self) -> i32 {
        if self.orphaned.is_some() { NO_LEADER } else { BROKERS[self.leader] }
    }
}

fn config_records(topic: usize, policy: &str) -> [MetadataRecord<'_>; 5] {
    configs(policy).map(|(name, value)| {
        let (resource_type, resource_name) = (ConfigResourceType::TOPIC.0, TOPICS[topic].into());
        let value = Secret(Some(value.into()));
        ConfigRecord { resource_type, resource_name, name: name.into(), value }.into()
    })
}

impl World {
    /// Applies metadata records on the running brokers.
    fn commit<'a>(&mut self, records: impl IntoIterator<Item = MetadataRecord<'a>>) -> ImageUpdate {
        assert!(self.metadata.load_records(0, records).is_empty());
        let update = self.metadata.publish().unwrap();
        for node in self.nodes.iter().filter(|it| it.broker.is_some() && !it.is_ending()) {
            node.run(|| node.broker().publisher.apply(&update));
        }
        update
    }

    /// Gives a broker a new epoch.
    pub(super) fn register(&mut self, node: usize, fenced: bool) -> (ImageUpdate, i64) {
        let (broker_id, broker_epoch) = (BROKERS[node], self.unique().into());
        let record = RegisterBrokerRecord { broker_id, broker_epoch, fenced, ..Default::default() };
        (self.commit([record.into()]), broker_epoch)
    }

    pub(super) fn commit_policy(&mut self, topic: usize, policy: &str) {
        _ = self.commit(config_records(topic, policy));
    }

    pub(super) fn commit_topic(&mut self, index: usize, mut topic: Topic) {
        let is_up = [0, 1].map(|id| self.nodes[id].broker.is_some());
        topic.is_follower_in_isr = is_up == [true; 2];
        topic.leader = if is_up[index % 2] { index % 2 } else { 1 - index % 2 };
        topic.orphaned = (!is_up[topic.leader]).then(History::default);
        let (topic_id, leader, isr) = (topic.id, topic.leader_id(), topic.isr().into());
        let old = self.topics[index].replace(topic);
        let removed = old.map(|old| RemoveTopicRecord { topic_id: old.id }.into());
        let created = [
            TopicRecord { name: TOPICS[index].into(), topic_id }.into(),
            PartitionRecord {
                topic_id,
                replicas: BROKERS.into(),
                isr,
                leader,
                ..Default::default()
            }
            .into(),
        ];
        _ = self.commit(
            removed.into_iter().chain(created).chain(config_records(index, POLICIES[index])),
        );
    }

    /// Publishes the ISR of a topic, and with `is_election` its leader in a new epoch.
    fn commit_partition(&mut self, index: usize, is_election: bool) {
        let topic = self.topics[index].as_mut().unwrap();
        let node = &self.nodes[topic.leader];
        if let Some(partition) = node
            .partition(index)
            .filter(|_| is_election && !node.is_ending() && !topic.is_inconsistent)
        {
            self.checking = (index, topic.leader);
            topic.replicas[topic.leader].check_elected(&partition.log(), topic.was_compacted);
        }
        let leader =
            if is_election { topic.leader_id() } else { PartitionChangeRecord::NO_LEADER_CHANGE };
        let (topic_id, isr) = (topic.id, topic.isr());
        self.trace(|_| format!("  {}: leader {leader}, ISR {isr:?}", TOPICS[index]));
        let isr = Some(isr.into());
        _ = self
            .commit([PartitionChangeRecord { topic_id, leader, isr, ..Default::default() }.into()]);
    }

    pub(super) fn elect(&mut self, index: usize, node: usize) {
        let Some(topic) = &mut self.topics[index] else { return };
        if topic.is_follower_in_isr {
            topic.leader = node;
        }
        self.commit_partition(index, true);
    }

    pub(super) fn elect_unclean(&mut self, index: usize) {
        let Some(topic) = &mut self.topics[index] else { return };
        let follower = 1 - topic.leader;
        if topic.is_follower_in_isr || self.nodes[follower].broker.is_none() {
            return;
        }
        let [old, new] = [topic.leader, follower].map(|it| &topic.replicas[it].current);
        let common = old.history.0[..old.history.common_len(&new.history)].last();
        let common_end = common.map_or(0, |it| it.end());
        // The former leader has compacted its log by records that are now lost.
        topic.is_inconsistent |= topic.was_compacted && common_end < topic.committed;
        topic.committed = topic.committed.min(common_end);
        topic.leader = follower;
        topic.orphaned = None;
        self.commit_partition(index, true);
    }

    /// Takes a broker that is down out of the ISRs.
    pub(super) fn fence(&mut self, node: usize) {
        _ = self.register(node, true);
        for index in 0..TOPICS.len() {
            let Some(topic) = &mut self.topics[index] else { continue };
            let has_led = topic.leader == node && topic.orphaned.is_none();
            if std::mem::take(&mut topic.is_follower_in_isr) {
                topic.leader = 1 - node;
            } else if has_led {
                topic.orphaned = Some(topic.replicas[node].current.history.clone());
            } else {
                continue;
            }
            self.commit_partition(index, has_led);
        }
    }

    /// Elects the last leader again. If a power failure has taken committed records from it, this
    /// waits for both replicas, and elects the one that has more of them.
    pub(super) fn elect_for_orphans(&mut self) {
        let is_up = [0, 1].map(|id| self.nodes[id].broker.is_some());
        for index in 0..TOPICS.len() {
            let Some(topic) = &mut self.topics[index] else { continue };
            let Some(history) = &topic.orphaned else { continue };
            let [last, other] =
                [topic.leader, 1 - topic.leader].map(|it| &topic.replicas[it].current);
            if is_up == [true; 2] || is_up[topic.leader] && last.end >= topic.committed {
                topic.leader ^= usize::from(
                    other.history.common_len(history) > last.history.common_len(history),
                );
                topic.committed = topic.committed.min(topic.replicas[topic.leader].current.end);
                topic.orphaned = None;
                self.commit_partition(index, true);
            }
        }
    }

    /// Whether the follower has the gap that the docs state.
    pub(super) fn has_follower_to_repair(&self, index: usize) -> bool {
        let Some(topic) = &self.topics[index] else { return false };
        let replica =
            |id: usize| Some((&topic.replicas[id], self.nodes.get(id)?.partition(index)?));
        !topic.is_follower_in_isr
            && replica(1 - topic.leader).zip(replica(topic.leader)).is_some_and(
                |(follower, leader)| {
                    let (log, leader_log) = (follower.1.log(), leader.1.log());
                    follower.0.has_hidden_divergence(&log, leader.0, &leader_log)
                },
            )
    }

    fn index_of(&self, id: TopicIdPartition) -> Option<usize> {
        self.topics.iter().position(|it| it.as_ref().is_some_and(|it| it.id == id.topic_id))
    }

    fn alter_partition(&mut self, proposal: &IsrProposal) -> Result<AcceptedIsr, ErrorCode> {
        let IsrProposal { partition, leader_epoch, partition_epoch, .. } = *proposal;
        let index = self.index_of(partition).ok_or(ErrorCode::UnknownTopicId)?;
        let current = self.metadata.image().partition(partition.topic_id, 0).unwrap();
        if current.partition_epoch() != partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        let topic = self.topics[index].as_mut().unwrap();
        topic.is_follower_in_isr = proposal.isr.len() > 1;
        let isr = topic.isr().to_vec();
        self.commit_partition(index, false);
        Ok(AcceptedIsr { leader_epoch, partition_epoch: partition_epoch + 1, isr })
    }

    fn update_follower(
        &mut self,
        id: usize,
        partition: TopicIdPartition,
        update: impl FnOnce(&Partition),
    ) {
        let Some(index) = self.index_of(partition) else { return };
        let (node, topic) = (&self.nodes[id], self.topics[index].as_mut().unwrap());
        let (partition, leader) =
            (node.partition(index).unwrap(), topic.replicas[1 - id].current.history.clone());
        topic.replicas[id].follow(&partition, &leader, || node.run(|| update(&partition)));
    }

    fn truncate(&mut self, node: usize, update: FollowerUpdate<'_>) {
        if let Some(index) = self.index_of(update.id()) {
            self.topics[index].as_mut().unwrap().replicas[node].unrepaired = History::default();
        }
        self.update_follower(node, update.id(), |partition| partition.truncate(update));
    }

    /// Serves the requests of a broker's replicas, other than fetches.
    fn serve_requests(&mut self, node: usize) {
        let replicas = &self.nodes[node].broker().replicas;
        while let Some(request) = poll_once(replicas.next_request()) {
            match request {
                ReplicationEffect::Fetch { .. } => {}
                ReplicationEffect::UpdateLog(update) => self.truncate(node, update),
                ReplicationEffect::ListOffsets(request) => {
                    let response = self.nodes[1 - node].call(10, &list_offsets_request(&request));
                    let result = list_offsets_result(&response);
                    let update = replicas
                        .update(|it, now| it.handle_list_offsets_response(request, result, now));
                    if let Some(update) = update {
                        self.truncate(node, update);
                    }
                }
                ReplicationEffect::AlterPartition(request) => {
                    let results = request
                        .partitions
                        .iter()
                        .map(|it| (it.partition, self.alter_partition(it)));
                    let results = Ok(results.collect::<Vec<_>>());
                    replicas.update(|it, now| {
                        it.handle_alter_partition_response(request.id, results, now);
                    });
                }
                request => panic!("an unknown request: {request:?}"),
            }
        }
    }

    /// A leader counts all records below a fetch offset that it accepts as replicated.
    fn check_accepted_offsets(&self, node: usize, response: &FetchResponse) {
        for topic in &response.responses {
            let Some(index) = self.index_of(TopicIdPartition::new(topic.topic_id.into(), 0)) else {
                continue;
            };
            if topic
                .partitions
                .iter()
                .any(|it| it.error_code == 0 && it.diverging_epoch.epoch == -1)
            {
                let replicas = &self.topics[index].as_ref().unwrap().replicas;
                let [own, leader] =
                    [node, 1 - node].map(|id| self.nodes[id].partition(index).unwrap());
                replicas[node].check_matches(&own.log(), &replicas[1 - node], &leader.log());
            }
        }
    }

    /// Notes what Kafka's follower would have after a response that does not diverge. `before` has
    /// the offsets of each log at the request.
    fn note_unrepaired(&mut self, node: usize, response: &FetchResponse, before: &[Range<i64>]) {
        for topic in &response.responses {
            let id = TopicIdPartition::new(topic.topic_id.into(), 0);
            let (Some(index), [data]) = (self.index_of(id), &topic.partitions[..]) else {
                continue;
            };
            let batches = || parse(data.records.as_deref().unwrap_or_default());
            // Kafka's refuses a batch that starts below the end of its log, unless that is empty.
            let is_refused = !before[index].is_empty()
                && batches().next().is_some_and(|it| it.header().base_offset < before[index].end);
            // Ours drops a tail that it cannot verify, and fetches these batches again. It has not
            // acknowledged them, so that equals a lost response, which Kafka's can have too.
            let drops_tail = !before[index].is_empty()
                && before[index].end == data.log_start_offset
                && self.nodes[node].offsets(index).is_empty();
            let is_appended = !is_refused && !drops_tail && self.nodes[node].is_sound();
            if let Some(last) = batches().last().filter(|_| is_appended) {
                let replicas = &mut self.topics[index].as_mut().unwrap().replicas;
                let end = last.header().last_offset() + 1;
                replicas[node].unrepaired = replicas[1 - node].current.history.until(end);
            } else if data.diverging_epoch.epoch != -1 {
                self.topics[index].as_mut().unwrap().replicas[node].unrepaired = History::default();
            } else if data.error_code == 0 {
                // Kafka's may be ahead of ours, and then truncates what the leader has lost since.
                let replicas = &mut self.topics[index].as_mut().unwrap().replicas;
                let common =
                    replicas[node].unrepaired.common_len(&replicas[1 - node].current.history);
                replicas[node].unrepaired.0.truncate(common);
            }
        }
    }

    pub(super) fn fetch(&mut self, node: usize) {
        if self.nodes.iter().any(|it| it.broker.is_none()) {
            return;
        }
        let (replicas, leader) = (&self.nodes[node].broker().replicas, 1 - node);
        replicas.update(Replication::handle_timeout);
        self.serve_requests(node);
        if self.nodes[node].is_ending() {
            return;
        }
        let version = *REPLICA_FETCH_VERSIONS.end();
        let begun =
            replicas.update(|it, now| replica_fetch_request(it, BROKERS[leader], version, now));
        let Some((mut fetch, request)) = begun else { return };
        let response = self.nodes[leader].call(version, &request);
        self.check_accepted_offsets(node, &response);
        self.serve_requests(leader);
        if replicas.update(|it, _| replica_fetch_response(it, &mut fetch, &response, version)) {
            let before: Vec<_> = (0..TOPICS.len()).map(|it| self.nodes[node].offsets(it)).collect();
            for (id, records) in fetched_partitions(&response) {
                self.update_follower(node, id, |it| it.handle_fetched(&fetch, &records));
            }
            self.note_unrepaired(node, &response, &before);
        }
        replicas.update(|it, now| it.finish_fetch(fetch, now));
    }
}
