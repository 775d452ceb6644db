//! The invariants of the authorizer, over random ACLs and histories.

use crate::model::{
    Client, Model, NAMES, OPERATIONS, acl, acls, client, history, named_resources, questions,
    type_and_name,
};
use crate::{loaded, seed, unloaded};
use kafka_coordination::access::{
    Acl, AclFilter, Authorizer, Operation, PatternType, PermissionType, Permissions, Resource,
};
use proptest::prelude::*;
use std::collections::BTreeMap;

fn permissions(authorizer: &Authorizer, client: Client) -> Permissions<'_> {
    authorizer.client(client.principal, client.address.parse().unwrap()).unwrap()
}

/// Everything that the client may do.
fn allowed(authorizer: &Authorizer, client: Client) -> Vec<(Operation, Resource<'static>)> {
    let client = permissions(authorizer, client);
    questions().filter(|&(operation, resource)| client.allows(operation, resource)).collect()
}

proptest! {
    #![proptest_config(seed::cases(128))]

    /// Invariant 1.
    #[test]
    fn decisions_equal_a_linear_scan_after_any_history(
        allow_everyone: bool, history in history(), client in client(),
    ) {
        let mut authorizer = unloaded(allow_everyone);
        let mut model = Model { allow_everyone, acls: BTreeMap::new() };
        for update in history {
            model.update(&update);
            authorizer.update(update);
            let permissions = permissions(&authorizer, client);
            for (operation, resource) in questions() {
                let expected = model.allows(client, operation, resource);
                let actual = permissions.allows(operation, resource);
                prop_assert_eq!(actual, expected, "{:?} on {:?}", operation, resource);
            }
            prop_assert!(authorizer.acls(AclFilter::default()).eq(model.acls.clone()));
        }
    }

    #[test]
    fn the_version_and_the_stats_depend_only_on_the_acls(history in history()) {
        let mut authorizer = unloaded(false);
        let mut model = Model { allow_everyone: false, acls: BTreeMap::new() };
        for update in history {
            let (version, acls) = (authorizer.version(), model.acls.clone());
            model.update(&update);
            authorizer.update(update);
            prop_assert_eq!(authorizer.version() == version, model.acls == acls);

            let mut fresh = unloaded(false);
            fresh.update(model.acls.iter().rev().map(|(&id, &acl)| (id, Some(acl))));
            prop_assert_eq!(fresh.version(), authorizer.version());
            let invalid_hosts = model.acls.values().filter(|acl| acl.host == "localhost").count();
            let stats = authorizer.stats();
            prop_assert_eq!((stats.acls, stats.invalid_hosts), (model.acls.len(), invalid_hosts));
        }
    }

    /// Invariant 2.
    #[test]
    fn adding_a_deny_allows_nothing(
        allow_everyone: bool, acls in acls(), acl in acl(), client in client(),
    ) {
        let mut authorizer = loaded(allow_everyone, acls);
        let before = allowed(&authorizer, client);
        authorizer.update([(100, Some(Acl { permission_type: PermissionType::DENY, ..acl }))]);
        prop_assert!(allowed(&authorizer, client).iter().all(|it| before.contains(it)));
    }

    /// Invariant 2.
    #[test]
    fn removing_an_allow_allows_nothing(acls in acls(), acl in acl(), client in client()) {
        let mut authorizer = loaded(false, acls);
        authorizer.update([(100, Some(Acl { permission_type: PermissionType::ALLOW, ..acl }))]);
        let before = allowed(&authorizer, client);
        authorizer.update([(100, None)]);
        prop_assert!(allowed(&authorizer, client).iter().all(|it| before.contains(it)));
    }

    /// Invariant 3.
    #[test]
    fn a_super_user_is_always_allowed_and_others_wait_for_the_load(
        allow_everyone: bool, acls in acls(), client in client(),
    ) {
        let root = Client { principal: "User:root", ..client };
        let waiting = unloaded(allow_everyone);
        prop_assert!(waiting.client(client.principal, client.address.parse().unwrap()).is_err());
        for authorizer in [waiting, loaded(allow_everyone, acls)] {
            prop_assert!(allowed(&authorizer, root).into_iter().eq(questions()));
        }
    }

    /// Invariant 4.
    #[test]
    fn authorized_operations_agree_with_the_decisions(
        allow_everyone: bool, acls in acls(), client in client(),
    ) {
        let authorizer = loaded(allow_everyone, acls);
        let client = permissions(&authorizer, client);
        for resource in named_resources() {
            let of_type = match resource {
                Resource::Topic(_) => 3576,
                Resource::Group(_) => 3400,
                Resource::Cluster => 8096,
                _ => 33040,
            };
            let allowed = OPERATIONS.into_iter().filter(|&it| client.allows(it, resource));
            let bits: i32 = allowed.map(|it| 1 << it as u32).sum();
            prop_assert_eq!(client.authorized_operations(resource), bits & of_type);
        }
    }

    /// Invariant 4.
    #[test]
    fn who_may_write_to_a_topic_may_write_to_any_topic(acls in acls(), client in client()) {
        let authorizer = loaded(false, acls);
        let may_write = |it| permissions(&authorizer, client).allows(Operation::Write, it);
        if NAMES.into_iter().map(Resource::Topic).any(may_write) {
            prop_assert!(may_write(Resource::AnyTopic));
        }
    }

    /// Invariant 5.
    #[test]
    fn a_match_filter_returns_the_acls_that_cover_the_resource(acls in acls()) {
        let model = Model { allow_everyone: false, acls: (0..).zip(acls.clone()).collect() };
        let authorizer = loaded(false, acls);
        for resource in named_resources() {
            let (resource_type, name) = type_and_name(resource);
            let filter = AclFilter {
                resource_type,
                pattern_type: PatternType::MATCH,
                name: Some(name),
                ..AclFilter::default()
            };
            prop_assert_eq!(authorizer.acls(filter).collect::<Vec<_>>(), model.covering(resource));
        }
    }

    /// Invariant 6.
    #[test]
    fn a_clone_is_not_affected_by_later_updates(
        allow_everyone: bool, acls in acls(), history in history(), client in client(),
    ) {
        let mut authorizer = loaded(allow_everyone, acls.clone());
        let (clone, before) = (authorizer.clone(), allowed(&authorizer, client));
        for update in history {
            authorizer.update(update);
        }
        prop_assert_eq!(allowed(&clone, client), before);
        prop_assert!(clone.acls(AclFilter::default()).map(|(_, acl)| acl).eq(acls));
    }

    /// Invariant 6.
    #[test]
    fn no_memory_is_left_after_all_acls_are_removed(allow_everyone: bool, history in history()) {
        let mut authorizer = loaded(allow_everyone, []);
        let memory = allocation_counter::measure(|| {
            for update in &history {
                authorizer.update(update.iter().copied());
            }
            authorizer.update((0..24).map(|id| (id, None)));
        });
        prop_assert_eq!(memory.bytes_current, 0);
    }
}
