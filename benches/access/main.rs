//! Decisions and updates among many ACLs. `benches/kafka/java/Acls.java` has the same ACLs.
//!
//! `cargo bench --features access --bench access`

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::std_instead_of_core,
    reason = "a benchmark"
)]

#[path = "../support/timing.rs"]
mod timing;

use kafka_coordination::access::{
    Acl, AclOperation, Authorizer, AuthorizerConfig, Operation, PatternType, PermissionType,
    Resource, ResourceType,
};
use std::hint::black_box;
use std::net::IpAddr;

const PRINCIPALS: usize = 100;
const ACLS_PER_TOPIC: usize = 10;

fn topic(topic: usize) -> String {
    format!("team-{:03}.topic-{topic:06}", topic % PRINCIPALS)
}

fn principal(index: usize) -> String {
    format!("User:service-{:03}", index % PRINCIPALS)
}

/// The principal and the topic of an ACL. Each topic has ACLs of ten principals.
fn principal_and_topic(acl: usize) -> (String, String) {
    let index = acl / ACLS_PER_TOPIC;
    (principal(index + acl % ACLS_PER_TOPIC), topic(index))
}

const fn read<'a>(principal: &'a str, name: &'a str) -> Acl<'a> {
    Acl {
        permission_type: PermissionType::ALLOW,
        principal,
        host: "*",
        operation: AclOperation::READ,
        resource_type: ResourceType::TOPIC,
        pattern_type: PatternType::LITERAL,
        name,
    }
}

/// `size` ACLs. Each principal may describe the prefix of its team, and the others are literal.
fn load(size: usize) -> Authorizer {
    let mut authorizer =
        Authorizer::new(AuthorizerConfig::default().with_super_users("User:broker"))
            .expect("the config is valid");
    let literals: Vec<_> = (0..size - PRINCIPALS).map(principal_and_topic).collect();
    let teams: Vec<_> = (0..PRINCIPALS).map(|n| (principal(n), format!("team-{n:03}."))).collect();
    let prefixes = teams.iter().map(|(principal, name)| Acl {
        operation: AclOperation::DESCRIBE,
        pattern_type: PatternType::PREFIXED,
        ..read(principal, name)
    });
    let acls = literals.iter().map(|(principal, name)| read(principal, name)).chain(prefixes);
    authorizer.update((0..).zip(acls.map(Some)));
    authorizer
}

fn main() {
    let mut criterion = timing::criterion();
    let address = IpAddr::from([10, 0, 0, 1]);
    for size in [1_000, 10_000, 100_000] {
        let authorizer = load(size);
        let requests: Vec<_> =
            (0..1_024).map(|n| principal_and_topic(n * 7_919 % (size - PRINCIPALS))).collect();
        let mut requests = requests.iter().cycle();
        let mut next = || {
            let (principal, topic) = requests.next().expect("it cycles");
            (authorizer.client(black_box(principal), address).expect("it is loaded"), topic)
        };

        // A request does the lookup of its client only once, but Kafka's figure includes it.
        timing::measure(&mut criterion, &format!("acls/decision/{size}"), || {
            let (client, topic) = next();
            assert!(client.allows(Operation::Read, Resource::Topic(topic)));
        });
        timing::measure(&mut criterion, &format!("acls/any topic denied/{size}"), || {
            assert!(!next().0.allows(Operation::Write, Resource::AnyTopic));
        });

        let (principal, name) = (principal(0), topic(size));
        timing::measure(&mut criterion, &format!("acls/one more in a clone/{size}"), || {
            let mut clone = authorizer.clone();
            clone.update([(u128::MAX, Some(read(&principal, &name)))]);
            black_box(clone);
        });
    }
    criterion.final_summary();
}
