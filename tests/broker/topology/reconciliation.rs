//! The token with which a plugin deletes the descriptions that `reconcile_descriptions` returns.

use alloc::collections::BTreeMap;
use kafka_coordination::broker::PluginCall;
use kafka_coordination::topology::{Ending, SetCall, Token, TopologyEpoch};

use super::group_with_member;
use super::host::{GROUP, Host, TOPOLOGY_EPOCH, description};

/// A push has a barrier, a call, its result and a final write. One more step finds it complete.
const STEPS: usize = 5;

/// Keeps the highest token of each group, and the epoch of its description. Unlike
/// `InMemoryPlugin`, it takes a token without a call.
#[derive(Debug, Default)]
struct TokenPlugin(BTreeMap<String, (Token, Option<TopologyEpoch>)>);

impl TokenPlugin {
    fn put(&mut self, group_id: &str, token: Token, epoch: Option<TopologyEpoch>) {
        if self.0.get(group_id).is_none_or(|&(highest, _)| highest <= token) {
            self.0.insert(group_id.to_owned(), (token, epoch));
        }
    }

    fn set(&mut self, call: &SetCall) {
        self.put(call.group_id(), call.token(), Some(call.epoch()));
    }

    fn stored(&self) -> impl Iterator<Item = (&str, TopologyEpoch)> {
        self.0.iter().filter_map(|(id, &(_, epoch))| Some((id.as_str(), epoch?)))
    }

    fn orphans(&self, host: &mut Host) -> Vec<String> {
        let mut orphans = None;
        host.with_shard(|shard, env| orphans = shard.reconcile_descriptions(self.stored(), env));
        orphans.unwrap().into_iter().map(str::to_owned).collect()
    }
}

/// The token that the docs recommend.
const fn orphan_token(leader_epoch: i32) -> Token {
    Token::new(leader_epoch - 1, u64::MAX)
}

/// A coordinator whose log does not have the group.
fn coordinator(leader_epoch: i32) -> Host {
    let mut host = Host::new();
    (0..leader_epoch).for_each(|_| host.crash(true));
    host
}

/// Two calls of the coordinator in leader epoch 0. It has seen both fail.
fn former_calls() -> [SetCall; 2] {
    let mut host = group_with_member();
    [(); 2].map(|()| {
        host.push_description(description());
        while host.commit_next_batch() {}
        host.fail_next_call(Ending::Failed(None));
        let Some(PluginCall::Set(call, _)) = host.abandoned_calls.pop() else { panic!() };
        call
    })
}

/// Whether a former coordinator's late call stores a description that was deleted with `token`.
fn is_stored_again(leader_epoch: i32, token: Token) -> bool {
    let [first, late] = former_calls();
    let mut plugin = TokenPlugin::default();
    plugin.set(&first);
    assert_eq!(plugin.orphans(&mut coordinator(leader_epoch)), [GROUP]);
    plugin.put(GROUP, token, None);
    assert_eq!(plugin.stored().count(), 0);
    plugin.set(&late);
    plugin.stored().count() > 0
}

/// Whether the plugin has the description of a new group with the id of an orphan. The deletion
/// with `token` takes effect after `delay` steps of the shard's first push.
fn keeps_new_description(leader_epoch: i32, token: Token, delay: usize) -> bool {
    let mut host = coordinator(leader_epoch);
    let mut plugin = TokenPlugin::default();
    // No call precedes leader epoch 0, so this is restored data with the lowest token.
    plugin.put(GROUP, Token::new(i32::MIN, 0), TopologyEpoch::new(TOPOLOGY_EPOCH - 1));
    assert_eq!(plugin.orphans(&mut host), [GROUP]);
    host.heartbeat_response(0, 1);
    host.push_description(description());
    for step in 0..STEPS {
        if step == delay {
            plugin.put(GROUP, token, None);
        }
        if let Some(PluginCall::Set(call, _)) = host.calls.front() {
            assert_eq!(call.token(), Token::new(leader_epoch, 0));
            plugin.set(call);
        }
        host.step();
        // The group of a push in progress is no orphan.
        assert_eq!(plugin.orphans(&mut host), [""; 0]);
    }
    plugin.stored().map(|(_, epoch)| epoch.get()).eq([TOPOLOGY_EPOCH])
        && host.stored_epochs() == [Some(TOPOLOGY_EPOCH)]
}

#[test]
fn the_deletion_of_an_orphan_fences_a_former_coordinators_late_call() {
    for leader_epoch in [1, 3] {
        assert!(!is_stored_again(leader_epoch, orphan_token(leader_epoch)));
    }
    let [first, _] = former_calls();
    assert!(is_stored_again(1, first.token()), "the description's own token is too low");
}

#[test]
fn the_deletion_of_an_orphan_neither_fences_nor_undoes_the_first_new_call() {
    for leader_epoch in [0, 1, 3] {
        let is_safe = |token| (0..STEPS).all(|it| keeps_new_description(leader_epoch, token, it));
        assert!(is_safe(orphan_token(leader_epoch)), "{leader_epoch}");
        assert!(!is_safe(Token::new(leader_epoch, 0)), "the first call has this token too");
    }
}

#[test]
fn only_a_later_reconciliation_finds_what_a_late_call_has_stored() {
    let mut host = coordinator(1);
    let mut plugin = TokenPlugin::default();
    assert_eq!(plugin.orphans(&mut host), [""; 0]);
    let [_, late] = former_calls();
    plugin.set(&late);
    assert_eq!(plugin.orphans(&mut host), [GROUP]);
    plugin.put(GROUP, orphan_token(1), None);
    assert_eq!(plugin.stored().count(), 0);
}

#[test]
fn a_restored_orphan_with_a_token_of_this_shard_stays_until_the_next_leader_epoch() {
    let [restored, _] = former_calls();
    let mut plugin = TokenPlugin::default();
    plugin.set(&restored);
    for (leader_epoch, remaining) in [(0, 1), (1, 0)] {
        assert_eq!(plugin.orphans(&mut coordinator(leader_epoch)), [GROUP]);
        plugin.put(GROUP, orphan_token(leader_epoch), None);
        assert_eq!(plugin.stored().count(), remaining);
    }
}
