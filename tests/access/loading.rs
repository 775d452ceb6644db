//! The config, the hosts of ACLs, unknown codes, and the metadata log.

use crate::events::events;
use crate::{ACL, alice_may_read, loaded};
use kafka_coordination::access::{
    Acl, AclFilter, AclOperation, Authorizer, AuthorizerConfig, Operation, PatternType,
    PermissionType, Resource,
};

#[test]
fn a_super_user_without_a_type_is_a_config_error() {
    let config = AuthorizerConfig::default().with_super_users("User:root; admin ;");
    assert_eq!(
        Authorizer::new(config).unwrap_err().to_string(),
        "super.users: \"admin\" is not of the form Type:name, such as User:alice"
    );
}

#[test]
fn the_version_depends_on_the_config() {
    assert_ne!(loaded(false, [ACL]).version(), loaded(true, [ACL]).version());
}

#[test]
fn a_range_matches_in_each_notation() {
    for (host, inside, outside) in [
        ("010.000.0.9/08", "10.255.0.1", "11.0.0.0"),
        ("10.0.0.1/32", "::ffff:10.0.0.1", "10.0.0.0"),
        ("2001:DB8:0::/33", "2001:db8:7fff::", "2001:db8:8000::"),
        ("[2001:db8::]/32", "2001:db8::1", "2001:db9::"),
        ("fe80::%1/10", "fe80::a", "::1"),
    ] {
        let authorizer = loaded(false, [Acl { host, ..ACL }]);
        let allowed = [inside, outside].map(|address| {
            let alice = authorizer.client("User:alice", address.parse().unwrap()).unwrap();
            alice.allows(Operation::Read, Resource::Topic("orders"))
        });
        assert_eq!(allowed, [true, false], "{host}");
    }
}

#[test]
fn an_address_is_allowed_and_denied_in_each_notation() {
    for (host, same, other) in [
        ("10.0.0.1", "10.0.0.1", "10.0.0.2"),
        ("2001:db8:0:0:0:0:0:1", "2001:db8::1", "2001:db8::2"),
        ("2001:db8::1", "2001:db8::1", "2001:db8::2"),
        ("2001:0DB8::00001", "2001:db8::1", "2001:db8::"),
        ("fe80::1%eth0", "fe80::1", "fe80::2"),
        ("010.0.0.0001", "10.0.0.1", "8.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1", "::10.0.0.1"),
        ("::FFFF:010.0.0.1", "::ffff:10.0.0.1", "10.0.0.2"),
    ] {
        let allowed = |authorizer: Authorizer| {
            [same, other].map(|address| {
                let alice = authorizer.client("User:alice", address.parse().unwrap()).unwrap();
                alice.allows(Operation::Read, Resource::Topic("orders"))
            })
        };
        let deny = Acl { host, permission_type: PermissionType::DENY, ..ACL };
        assert_eq!(allowed(loaded(false, [ACL, deny])), [false, true], "{host}");
        assert_eq!(allowed(loaded(false, [Acl { host, ..ACL }])), [true, false], "{host}");
    }
}

#[test]
fn a_host_that_matches_no_client_is_reported_once() {
    let addresses = ["", "localhost", "10.1", "10.0.0.256", "10.0.0.1%1", "[::1]", "::1%", "::1%é"];
    let ranges = ["+10.0.0.0/8", "10.0.0.0/008", "10.0.0.0.0/8", "::ffff:0:0/64"];
    for host in addresses.into_iter().chain(ranges) {
        let events = events(|| {
            let mut authorizer = loaded(false, [Acl { host, ..ACL }]);
            authorizer.update([(0, Some(Acl { host, ..ACL }))]);
            assert!(!alice_may_read(&authorizer, "orders"));
            assert_eq!(authorizer.stats().invalid_hosts, 1);
        });
        let warning = "WARN the host of an ACL matches no client";
        assert_eq!(events.iter().filter(|it| it.starts_with(warning)).count(), 1, "{host}");
    }
}

#[test]
fn an_acl_with_unknown_codes_denies_and_is_listed_but_no_filter_names_them() {
    let unknown =
        Acl { permission_type: PermissionType(9), pattern_type: PatternType(9), name: "o", ..ACL };
    let future = Acl { operation: AclOperation(99), ..ACL };
    let authorizer = loaded(false, [ACL, unknown, future]);
    assert!(!alice_may_read(&authorizer, "orders"));
    let all = AclFilter::default();
    assert!(authorizer.acls(all).eq([(0, ACL), (1, unknown), (2, future)]));
    for filter in [
        AclFilter { permission_type: unknown.permission_type, ..all },
        AclFilter { pattern_type: unknown.pattern_type, ..all },
        AclFilter { operation: future.operation, ..all },
    ] {
        assert_eq!(authorizer.acls(filter).count(), 0, "{filter:?}");
    }
}

#[test]
fn the_authorizer_follows_the_metadata_log() {
    use kafka_coordination::TopicId;
    use kafka_coordination::metadata::MetadataLoader;
    use kafka_coordination::metadata::record::{
        AccessControlEntryRecord, FeatureLevelRecord, MetadataRecord,
        RemoveAccessControlEntryRecord,
    };

    let add = |id| {
        MetadataRecord::from(AccessControlEntryRecord {
            id: TopicId::from_u128(id).into(),
            resource_type: 2,
            resource_name: "orders".into(),
            pattern_type: 3,
            principal: "User:alice".into(),
            host: "*".into(),
            operation: 3,
            permission_type: 3,
        })
    };
    let remove = |id| RemoveAccessControlEntryRecord { id: TopicId::from_u128(id).into() }.into();
    let (mut loader, mut authorizer) = (MetadataLoader::new(), crate::unloaded(false));
    let mut publish = |records: Vec<MetadataRecord<'_>>| {
        assert!(loader.load_records(0, records).is_empty());
        loader.publish().unwrap()
    };

    // An image without ACLs is an initial load too.
    let level = FeatureLevelRecord { name: "metadata.version".into(), feature_level: 33 };
    authorizer.apply(publish(vec![level.into()]).image().access_records());
    assert!(!alice_may_read(&authorizer, "orders"));

    authorizer.apply(publish(vec![add(7)]).access_records());
    assert!(authorizer.acls(AclFilter::default()).eq([(7, ACL)]));

    // The update lists the addition of the lower id before the removal.
    authorizer.apply(publish(vec![remove(7), add(3)]).access_records());
    assert!(alice_may_read(&authorizer, "orders"));

    authorizer.apply(publish(vec![remove(3)]).access_records());
    assert!(!alice_may_read(&authorizer, "orders"));
}
