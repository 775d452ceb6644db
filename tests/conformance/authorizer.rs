//! The decisions and the filters of Kafka's `StandardAuthorizer`.

use crate::fields::{Fields, check_eq, integer};
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::access::{
    Acl, AclFilter, AclOperation, Authorizer, AuthorizerConfig, Operation, PatternType,
    PermissionType, Permissions, Resource, ResourceType,
};
use serde_json::{Value, json};
use std::net::IpAddr;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "authorizer", excluded_files: &["broker_*"], replay };

// Kafka's names, in the order of their codes from 1 on.
const PERMISSION_TYPES: &str = "ANY DENY ALLOW";
const OPERATIONS: &str = "ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION \
    DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS TWO_PHASE_COMMIT";
const RESOURCE_TYPES: &str = "ANY TOPIC GROUP CLUSTER TRANSACTIONAL_ID DELEGATION_TOKEN USER";
const PATTERN_TYPES: &str = "ANY MATCH LITERAL PREFIXED";

struct Replay<'a> {
    authorizer: Authorizer,
    /// The same ACLs, but those whose host Kafka never matches have an empty one.
    by_text: Authorizer,
    client: Option<(&'a str, IpAddr)>,
    outcome: Outcome,
}

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let fields = scenario.object("config")?;
    let config = AuthorizerConfig::default()
        .with_super_users(fields.string("super_users")?)
        .with_allow_everyone_if_no_acl_found(fields.boolean("allow_everyone")?);
    fields.check_all_read()?;
    let new = || Authorizer::new(config.clone()).map_err(|error| error.to_string());
    let (authorizer, by_text) = (new()?, new()?);
    let mut replay = Replay { authorizer, by_text, client: None, outcome: Outcome::MatchesKafka };
    for (number, step) in scenario.list("steps")?.iter().enumerate() {
        let result = Fields::of(step).and_then(|step| {
            replay.step(&step)?;
            step.check_all_read()
        });
        result.map_err(|error| format!("step {} ({}): {error}", number + 1, step["op"]))?;
    }
    Ok(replay.outcome)
}

impl<'a> Replay<'a> {
    fn step(&mut self, step: &Fields<'a>) -> Result<(), String> {
        let [actual, by_text] = match step.string("op")? {
            "update" => return self.update(step),
            "client" => {
                let address = step.string("address")?.parse().map_err(|_| "not an address")?;
                self.client = Some((step.string("principal")?, address));
                return Ok(());
            }
            "authorize" => {
                let (operation, resource) = (operation(step)?, resource(step)?);
                self.decide(|client| client.allows(operation, resource).into())?
            }
            "any_topic" => {
                let operation = operation(step)?;
                self.decide(|client| client.allows(operation, Resource::AnyTopic).into())?
            }
            "operations" => {
                let resource = resource(step)?;
                self.decide(|client| client.authorized_operations(resource).into())?
            }
            "describe" => {
                let acls = self.authorizer.acls(filter(step.list("filter")?)?);
                let ids: Value = acls.map(|(id, _)| id as u64).collect();
                [ids.clone(), ids]
            }
            other => return Err(format!("unknown op {other}")),
        };
        let mut expected = step.value("expect")?;
        if let Some(fixed) = step.find("expect_fixed") {
            step.list("repairs")?;
            (expected, self.outcome) = (fixed, Outcome::Deviated);
        }
        if actual != by_text {
            pins::report_deviation("host_in_another_notation");
            pins::record_output("result", actual);
        }
        check_eq("result", expected, &by_text)
    }

    fn decide(&self, decide: impl Fn(Permissions<'_>) -> Value) -> Result<[Value; 2], String> {
        let (principal, address) = self.client.ok_or("no client")?;
        Ok([&self.authorizer, &self.by_text].map(|authorizer| {
            authorizer.client(principal, address).map_or_else(|_| json!("NOT_READY"), &decide)
        }))
    }

    fn update(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let mut changes: Vec<(u128, _)> = Vec::new();
        for id in step.list("remove")? {
            changes.push((integer(id)?, None));
        }
        for entry in step.list("add")? {
            let (id, fields) = entry.as_array().and_then(|it| it.split_first()).ok_or("no ACL")?;
            changes.push((integer(id)?, Some(acl(fields)?)));
        }
        changes.sort_by_key(|(id, _)| *id);
        self.authorizer.update(changes.clone());
        for acl in changes.iter_mut().filter_map(|(_, acl)| acl.as_mut()) {
            if acl.host != "*" && !acl.host.contains('/') && !is_written_by_java(acl.host) {
                acl.host = "";
            }
        }
        self.by_text.update(changes);
        Ok(())
    }
}

/// Whether this is the text of a client's address, with which Kafka compares a host.
fn is_written_by_java(host: &str) -> bool {
    match host.parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => address.to_string() == host,
        Ok(IpAddr::V6(address)) => address.segments().map(|it| format!("{it:x}")).join(":") == host,
        Err(_) => false,
    }
}

fn code(names: &str, name: &Value) -> Result<i8, String> {
    let found = (1..).zip(names.split(' ')).find(|(_, it)| name == it);
    found.map(|(code, _)| code).ok_or_else(|| format!("unknown name {name}"))
}

fn filter(fields: &[Value]) -> Result<AclFilter<'_>, String> {
    let [permission_type, principal, host, operation, resource_type, pattern_type, name] = fields
    else {
        return Err(format!("not seven fields: {fields:?}"));
    };
    Ok(AclFilter {
        permission_type: PermissionType(code(PERMISSION_TYPES, permission_type)?),
        principal: principal.as_str(),
        host: host.as_str(),
        operation: AclOperation(code(OPERATIONS, operation)?),
        resource_type: ResourceType(code(RESOURCE_TYPES, resource_type)?),
        pattern_type: PatternType(code(PATTERN_TYPES, pattern_type)?),
        name: name.as_str(),
    })
}

/// An ACL has the fields of a filter, without nulls.
fn acl(fields: &[Value]) -> Result<Acl<'_>, String> {
    let fields = filter(fields)?;
    Ok(Acl {
        permission_type: fields.permission_type,
        principal: fields.principal.ok_or("no principal")?,
        host: fields.host.ok_or("no host")?,
        operation: fields.operation,
        resource_type: fields.resource_type,
        pattern_type: fields.pattern_type,
        name: fields.name.ok_or("no name")?,
    })
}

fn operation(step: &Fields<'_>) -> Result<Operation, String> {
    Ok(match step.string("operation")? {
        "READ" => Operation::Read,
        "WRITE" => Operation::Write,
        "CREATE" => Operation::Create,
        "DELETE" => Operation::Delete,
        "ALTER" => Operation::Alter,
        "DESCRIBE" => Operation::Describe,
        "CLUSTER_ACTION" => Operation::ClusterAction,
        "DESCRIBE_CONFIGS" => Operation::DescribeConfigs,
        "ALTER_CONFIGS" => Operation::AlterConfigs,
        "IDEMPOTENT_WRITE" => Operation::IdempotentWrite,
        "TWO_PHASE_COMMIT" => Operation::TwoPhaseCommit,
        other => return Err(format!("a broker does not authorize {other}")),
    })
}

fn resource<'a>(step: &Fields<'a>) -> Result<Resource<'a>, String> {
    Ok(match (step.string("type")?, step.string("name")?) {
        ("TOPIC", name) => Resource::Topic(name),
        ("GROUP", name) => Resource::Group(name),
        ("CLUSTER", "kafka-cluster") => Resource::Cluster,
        ("TRANSACTIONAL_ID", name) => Resource::TransactionalId(name),
        other => return Err(format!("a broker does not authorize {other:?}")),
    })
}
