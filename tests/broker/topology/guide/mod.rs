//! Runs the guide's code on a shard whose writes are committed at once.

mod plugin_calls;

use alloc::collections::{BTreeMap, VecDeque};
use core::cell::{Cell, RefCell};
use kafka_coordination::broker::{GroupShard, PluginCall, Shard};
use kafka_coordination::group::streams::TopologyDescription;
use kafka_coordination::group::{GroupEnv, GroupOutput, GroupResponse};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::topology::{Ending, SetCall, Token, TopologyEpoch};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom};

use super::host::{GROUP, MEMBER, TOPOLOGY_EPOCH, description, send_heartbeat, shard};
use crate::events::without_host_mistakes;
use crate::replica::{NOW, Replica};
use plugin_calls::{Host, Plugin, reconcile, run_plugin_call, start_plugin_calls};

type Stored = Option<(TopologyEpoch, TopologyDescription)>;
type Hook<'a> = &'a dyn Fn(&Table<'a>);

#[derive(Default)]
struct Table<'a> {
    rows: RefCell<BTreeMap<String, (Token, Stored)>>,
    /// It runs while the next delete is on its way.
    before_delete: Cell<Option<Hook<'a>>>,
}

impl Table<'_> {
    fn put(&self, group_id: &str, token: Token, stored: Stored) -> Ending {
        let mut rows = self.rows.borrow_mut();
        if rows.get(group_id).is_some_and(|(highest, _)| *highest > token) {
            return Ending::Failed(None);
        }
        rows.insert(group_id.into(), (token, stored));
        Ending::Done
    }

    /// Stores a description that no shard of the test has asked for.
    fn restore(&self, group_id: &str, token: Token) -> Ending {
        self.put(group_id, token, Some((TopologyEpoch::new(0).unwrap(), description())))
    }

    fn group_ids(&self) -> Vec<String> {
        self.list().unwrap().into_iter().map(|(group_id, _)| group_id).collect()
    }
}

impl Plugin for Table<'_> {
    fn set(&self, call: &SetCall, description: TopologyDescription) -> Ending {
        self.put(call.group_id(), call.token(), Some((call.epoch(), description)))
    }

    fn delete(&self, group_id: &str, token: Token) -> Ending {
        self.before_delete.take().inspect(|run| run(self));
        self.put(group_id, token, None)
    }

    fn get(&self, id: &str, epoch: TopologyEpoch) -> Result<Option<TopologyDescription>, String> {
        let stored = self.rows.borrow().get(id).and_then(|(_, stored)| stored.clone());
        Ok(stored.filter(|it| it.0 == epoch).map(|it| it.1))
    }

    fn list(&self) -> Result<Vec<(String, TopologyEpoch)>, String> {
        let rows = self.rows.borrow();
        Ok(rows.iter().filter_map(|(id, (_, it))| Some((id.clone(), it.as_ref()?.0))).collect())
    }
}

struct Broker {
    /// A borrow stands for the lock.
    state: RefCell<(GroupShard, Replica)>,
    spawned: RefCell<VecDeque<PluginCall>>,
    response: Cell<Option<GroupResponse>>,
    next_request: Cell<u64>,
}

impl Host for Broker {
    fn update<T>(&self, change: impl FnOnce(&mut GroupShard, &mut GroupEnv<'_>) -> T) -> Option<T> {
        let (shard, replica) = &mut *self.state.borrow_mut();
        let (image, random) = (&ClusterImage::new(), &mut SeededRandom::new(0));
        let env = &mut GroupEnv { now: Monotonic::from_millis(0), time: NOW, image, random };
        let result = change(shard, env);
        loop {
            replica.replicate();
            let Replica { log, disk } = replica;
            match without_host_mistakes(|| shard.poll(log, env, |batch| disk.store(batch))) {
                Some(GroupOutput::Respond { response, .. }) => self.response.set(Some(response)),
                Some(other) => panic!("{other:?}"),
                None if log.high_watermark() == log.end_offset() => break,
                None => {}
            }
        }
        start_plugin_calls(self, shard);
        Some(result)
    }

    fn spawn(&self, call: PluginCall) {
        self.spawned.borrow_mut().push_back(call);
    }
}

impl Broker {
    /// Its shard is loading until the first update.
    fn new(leader_epoch: i32) -> Self {
        let mut replica = Replica::new(GroupShard::TOPIC);
        replica.fail_over(0, leader_epoch);
        Self {
            state: RefCell::new((shard(leader_epoch), replica)),
            spawned: RefCell::default(),
            response: Cell::new(None),
            next_request: Cell::new(0),
        }
    }

    fn loaded(leader_epoch: i32) -> Self {
        let broker = Self::new(leader_epoch);
        broker.update(|shard, _| shard.end_replay(0));
        broker
    }

    fn ask(
        &self,
        plugin: &Table<'_>,
        request: impl FnOnce(&mut GroupShard, RequestId, &mut GroupEnv<'_>),
    ) -> GroupResponse {
        let id = RequestId(self.next_request.replace(self.next_request.get() + 1));
        self.update(|shard, env| request(shard, id, env));
        let next_call = || self.spawned.borrow_mut().pop_front();
        while let Some(call) = next_call() {
            run_plugin_call(self, plugin, call);
        }
        self.response.take().unwrap_or_else(|| panic!("a request waits for ever"))
    }

    /// Returns whether the response asks for the description.
    fn heartbeat(&self, plugin: &Table<'_>, member_epoch: i32) -> bool {
        match self.ask(plugin, |shard, id, env| send_heartbeat(shard, id, member_epoch, 1, env)) {
            GroupResponse::StreamsGroupHeartbeat(Ok(it)) => it.is_description_required,
            other => panic!("{other:?}"),
        }
    }

    fn join_and_push(&self, plugin: &Table<'_>) {
        assert!(self.heartbeat(plugin, 0));
        let response = self.ask(plugin, |shard, id, env| {
            shard.push_topology_description(id, GROUP, MEMBER, TOPOLOGY_EPOCH, description(), env);
        });
        let GroupResponse::StreamsGroupTopologyDescriptionUpdate { code, .. } = response else {
            panic!("{response:?}");
        };
        assert_eq!(code, ErrorCode::None);
    }

    fn describe(&self, plugin: &Table<'_>) -> Option<TopologyDescription> {
        match self.ask(plugin, |shard, id, _| shard.describe_streams_group(id, GROUP, true)) {
            GroupResponse::StreamsGroupDescribe(Ok(group)) => group.topology_description,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn the_loop_stores_reads_and_deletes_a_description() {
    let (broker, plugin) = (Broker::loaded(0), &Table::default());
    broker.join_and_push(plugin);
    assert_eq!(broker.describe(plugin), Some(description()));
    broker.heartbeat(plugin, -1);
    let deleted =
        broker.ask(plugin, |it, id, env| it.coordinator().delete_groups(id, &[GROUP], env));
    assert_eq!(deleted, GroupResponse::DeleteGroups(vec![(GROUP.into(), Ok(()))]));
    assert_eq!(plugin.group_ids(), [""; 0]);
}

#[test]
fn a_reconciliation_requests_what_is_lost_and_deletes_what_has_no_group() {
    let broker = Broker::loaded(3);
    broker.join_and_push(&Table::default());
    let restored = &Table::default();
    restored.restore("gone", Token::new(2, 0));
    assert!(!broker.heartbeat(restored, 0));
    assert_eq!(reconcile(&broker, restored, 3), Ok(()));
    assert!(!restored.restore("gone", Token::new(2, 1)).is_done(), "a former coordinator's call");
    broker.join_and_push(restored);
    assert_eq!(restored.group_ids(), [GROUP]);
}

#[test]
fn a_slow_reconciliation_keeps_the_description_of_a_new_group_with_an_orphans_id() {
    let broker = Broker::loaded(3);
    let push = |plugin: &Table<'_>| broker.join_and_push(plugin);
    let plugin = Table::default();
    for group_id in [GROUP, "zombie"] {
        plugin.restore(group_id, Token::new(2, 0));
    }
    plugin.before_delete.set(Some(&push));
    assert!(reconcile(&broker, &plugin, 3).is_err());
    assert_eq!(plugin.group_ids(), [GROUP]);
    assert_eq!(reconcile(&broker, &plugin, 3), Ok(()));
    assert_eq!(broker.describe(&plugin), Some(description()));
}

#[test]
fn a_reconciliation_during_the_load_deletes_nothing() {
    let plugin = &Table::default();
    plugin.restore(GROUP, Token::new(2, 0));
    assert!(reconcile(&Broker::new(3), plugin, 3).is_err());
    assert_eq!(plugin.group_ids(), [GROUP]);
}
