//! Allocations, and trees of any depth. A unit test of `access` counts the steps of a decision.

use crate::{ACL, ADDRESS, alice_may_read, loaded};
use allocation_counter::measure;
use kafka_coordination::access::{
    Acl, AclOperation, Authorizer, Operation, PatternType, PermissionType, Resource,
};

/// Alice may read each of these topics. She may also write to them, but for one `DENY`.
fn with_topics(count: usize) -> Authorizer {
    let names: Vec<_> = (0..count).map(|n| format!("orders-{n}")).collect();
    let write = Acl { operation: AclOperation::WRITE, ..ACL };
    let acls = names.iter().flat_map(|name| [Acl { name, ..ACL }, Acl { name, ..write }]);
    let deny =
        Acl { permission_type: PermissionType::DENY, pattern_type: PatternType::PREFIXED, ..write };
    loaded(true, acls.chain([deny, Acl { name: "hardcode", ..ACL }]))
}

#[test]
fn a_clone_and_its_decisions_allocate_nothing() {
    let authorizer = with_topics(1_000);
    let memory = measure(|| {
        let authorizer = authorizer.clone();
        let alice = authorizer.client("User:alice", ADDRESS).unwrap();
        assert!(alice.hook()(Operation::Read, Resource::Topic("orders-7")));
        assert!(alice.allows(Operation::Read, Resource::Group("without ACLs")));
        assert!(!alice.allows(Operation::Write, Resource::Topic("orders-7")));
        assert!(!alice.allows(Operation::Write, Resource::AnyTopic));
        assert_eq!(alice.authorized_operations(Resource::Topic("orders-7")), 1 << 3 | 1 << 8);
    });
    assert_eq!(memory.count_total, 0);
}

#[test]
fn an_update_of_a_clone_copies_only_a_few_paths() {
    let [few, many] = [50, 5_000].map(|count| {
        let authorizer = with_topics(count);
        let mut clone = authorizer.clone();
        let acl = Acl { name: "orders-7-new", ..ACL };
        let memory = measure(|| clone.update([(u128::MAX, Some(acl)), (14, None)]));
        assert!(alice_may_read(&authorizer, "orders-7") && !alice_may_read(&clone, "orders-7"));
        memory.bytes_total
    });
    assert!(many < 2 * few, "{many} bytes against {few}");
}

#[test]
fn deeply_nested_prefixes_need_no_deep_stack() {
    let run = || {
        let name = "a".repeat(1_000);
        let prefix = Acl { pattern_type: PatternType::PREFIXED, ..ACL };
        let acls = (1..=name.len()).rev().map(|len| Acl { name: &name[..len], ..prefix });
        let mut authorizer = loaded(false, acls);
        let clone = authorizer.clone();
        let deny = Acl { permission_type: PermissionType::DENY, name: &name, ..ACL };
        authorizer.update([(0, Some(deny)), (1, None)]);
        assert!(!alice_may_read(&authorizer, &name) && alice_may_read(&clone, &name));
    };
    std::thread::Builder::new().stack_size(64 << 10).spawn(run).unwrap().join().unwrap();
}
