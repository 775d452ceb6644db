//! A broker's lifecycle, and its messages to the controller.

use crate::fields::{Fields, check_eq, each_step_with_optional_expect};
use crate::metadata_image::{directory_ids, without_defaults};
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records::hex;
use crate::value::{error_code, from_hex, optional_string};
use bytes::Bytes;
use kafka_coordination::lifecycle::{
    AdvertisedListener, BrokerLifecycle, BrokerState, Heartbeat, HeartbeatResponse,
    LifecycleConfig, LifecycleEffect, Registration,
};
use kafka_coordination::metadata::{SecurityProtocol, SupportedFeature};
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::cluster::{Call, ControllerConnection, Forwarded, Principal};
use kafka_coordination::{ErrorCode, LogDirectoryId, Monotonic, RequestId, SeededRandom};
use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use serde_json::{Value, json};
use std::net::IpAddr;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "broker_lifecycle", excluded_files: &[], replay };

fn replay(vector: &Fields<'_>) -> Result<Outcome, String> {
    match vector.string("kind")? {
        "scenario" => replay_scenario(vector)?,
        "message" => replay_message(vector)?,
        _ => {
            let principal = Principal {
                principal_type: vector.string("type")?,
                name: vector.string("principal")?,
                is_token_authenticated: vector.boolean("token_authenticated")?,
            };
            check_eq("bytes", &vector.string("bytes")?, &hex(&principal.encode()).as_str())?;
        }
    }
    // `known_window` names a Kafka defect that the vector triggers.
    Ok(if vector.find("known_window").is_some() {
        Outcome::Deviated
    } else {
        Outcome::MatchesKafka
    })
}

fn directory(value: &Value) -> Result<LogDirectoryId, String> {
    value.as_str().and_then(LogDirectoryId::parse).ok_or_else(|| format!("not an id: {value}"))
}

fn directories(fields: &Fields<'_>, key: &str) -> Result<Vec<LogDirectoryId>, String> {
    fields.list(key)?.iter().map(directory).collect()
}

fn registration() -> Registration {
    let mut registration = Registration::new(7, "cluster", &mut SeededRandom::new(1));
    registration.listeners.push(AdvertisedListener::new("A", "b7", 9092, SecurityProtocol::Ssl));
    registration
}

fn replay_scenario(scenario: &Fields<'_>) -> Result<(), String> {
    let (config_fields, steps) = (scenario.object("config")?, scenario.list("steps")?);
    let mut config = LifecycleConfig::new(registration());
    config.heartbeat_interval_ms = config_fields.integer("heartbeat_interval_ms")?;
    config.registration_timeout_ms = config_fields.integer("registration_timeout_ms")?;
    if let Some(timeout) = steps.iter().find_map(|step| step["timeout_ms"].as_u64()) {
        config.directory_failure_timeout_ms = timeout as u32;
    }
    config.registration.directories = directories(&config_fields, "directories")?;
    config.registration.previous_epoch =
        Some(config_fields.integer("previous_epoch")?).filter(|&it| it >= 0);
    let start = Monotonic::from_millis(steps[0]["now_ms"].as_i64().ok_or("no time")?);
    let mut lifecycle = BrokerLifecycle::start(config, start).map_err(|error| error.to_string())?;
    lifecycle.published(-1, 33);
    let (mut request, mut epoch) = (RequestId(u64::MAX), None);
    each_step_with_optional_expect(scenario, |op, step, _| {
        let now = Monotonic::from_millis(step.integer("now_ms")?);
        run_operation(&mut lifecycle, op, step, request, now)?;
        lifecycle.handle_timeout(now);
        let mut actual = json!({});
        while let Some(effect) = lifecycle.poll_effect() {
            let (key, value) = match effect {
                LifecycleEffect::Register { request: id } => {
                    request = id;
                    let it = lifecycle.registration();
                    let (epoch, directories) =
                        (it.previous_epoch.unwrap_or(-1), directory_ids(&it.directories));
                    (
                        "sent",
                        json!({"request": "registration", "previous_epoch": epoch, "directories": directories}),
                    )
                }
                LifecycleEffect::Heartbeat { request: id, heartbeat } => {
                    request = id;
                    ("sent", heartbeat_value(&heartbeat))
                }
                LifecycleEffect::Entered(state) => ("state", json!(state_name(state))),
                LifecycleEffect::Halt { .. } => ("halt", json!(true)),
                LifecycleEffect::Failed(_) => continue,
            };
            assert!(key != "sent" || actual.get(key).is_none(), "two requests in one step");
            actual[key] = value;
        }
        if std::mem::replace(&mut epoch, lifecycle.epoch()) != lifecycle.epoch() {
            actual["broker_epoch"] = json!(epoch);
        }
        // `better` has the expected outputs once Kafka's defect is fixed.
        let expect_fixed = step.find("better");
        for key in ["state", "broker_epoch", "sent", "halt"] {
            let kafka_value = step.find(key);
            if actual["state"] != "SHUTTING_DOWN" || !matches!(key, "sent" | "halt") {
                check_eq(
                    key,
                    &expect_fixed.map_or(kafka_value, |expect_fixed| expect_fixed.get(key)),
                    &actual.get(key),
                )?;
            }
        }
        Ok(())
    })
}

fn run_operation(
    lifecycle: &mut BrokerLifecycle,
    op: &str,
    step: &Fields<'_>,
    request: RequestId,
    now: Monotonic,
) -> Result<(), String> {
    match op {
        "start" | "tick" => {}
        "published" => {
            lifecycle.published(step.integer("offset")?, step.integer("metadata_version")?);
        }
        "registered" => {
            lifecycle.handle_registration_response(request, Ok(step.integer("epoch")?), now);
        }
        "heartbeat_answered" => {
            let [caught_up, fenced, shut_down] =
                ["caught_up", "fenced", "shut_down"].map(|it| step.boolean(it));
            let response = HeartbeatResponse::new(caught_up?, fenced?, shut_down?);
            lifecycle.handle_heartbeat_response(request, Ok(response), now);
        }
        "refused" | "failed" => {
            let error = if op == "failed" {
                ErrorCode::RequestTimedOut
            } else {
                error_code(step.string("error")?)?
            };
            // The response that does not match the request in flight is ignored.
            lifecycle.handle_registration_response(request, Err(error), now);
            lifecycle.handle_heartbeat_response(request, Err(error), now);
        }
        "ready" => lifecycle.ready(now),
        "controlled_shutdown" => lifecycle.shut_down(now),
        "stop" => lifecycle.close(),
        "register_again" => lifecycle.register_again(now),
        "directory_failed" => {
            step.value("timeout_ms")?;
            lifecycle.directory_failed(directory(step.value("directory")?)?, now);
        }
        "cordoned" => lifecycle.cordon(&directories(step, "directories")?, now),
        _ => return Err(format!("unknown op {op}")),
    }
    Ok(())
}

fn heartbeat_value(heartbeat: &Heartbeat) -> Value {
    let mut sent = without_defaults(json!({
        "request": "heartbeat", "epoch": heartbeat.broker_epoch, "offset": heartbeat.metadata_offset,
        "want_fence": heartbeat.want_fence, "want_shut_down": heartbeat.want_shut_down,
        "offline": directory_ids(&heartbeat.offline_directories),
    }));
    if let Some(cordoned) = &heartbeat.cordoned_directories {
        sent["cordoned"] = directory_ids(cordoned);
    }
    sent
}

const fn state_name(state: BrokerState) -> &'static str {
    match state {
        BrokerState::Starting => "STARTING",
        BrokerState::Recovery => "RECOVERY",
        BrokerState::Running => "RUNNING",
        BrokerState::PendingControlledShutdown => "PENDING_CONTROLLED_SHUTDOWN",
        _ => "SHUTTING_DOWN",
    }
}

/// Returns the encoded body of a request, without its header. The `client.id` must be empty.
fn body<T>(call: Result<Call<T>, WireError>) -> Result<Vec<u8>, String> {
    Ok(call.map_err(|error| error.to_string())?.bytes()[11..].to_vec())
}

/// Decodes the body of the response to a connection's first request.
fn decode_response<T>(call: Result<Call<T>, WireError>, body: &[u8]) -> Result<T, String> {
    let response = Bytes::from([&[0, 0, 0, 1, 0], body].concat());
    call.and_then(|call| call.decode(&response)).map_err(|error| error.to_string())
}

fn replay_message(vector: &Fields<'_>) -> Result<(), String> {
    let (version, fields) = (vector.integer("version")?, vector.object("fields")?);
    let bytes = from_hex(vector.string("bytes")?)?;
    let mut connection = ControllerConnection::new("");
    let apis =
        [58, 62, 63].map(|key| ApiVersion::default().with_api_key(key).with_max_version(version));
    connection.set_versions(ApiVersionsResponse::default().with_api_keys(apis.into()));
    let error =
        fields.integer("error_code").ok().and_then(ErrorCode::from_code).filter(|it| !it.is_none());
    let hex_field = |key| from_hex(fields.string(key)?).map(Bytes::from);
    match vector.string("message")? {
        "BrokerRegistrationRequest" => {
            check_eq("bytes", &bytes, &body(connection.register(&registration_of(&fields)?))?)
        }
        "BrokerHeartbeatRequest" => {
            let mut heartbeat = Heartbeat::default();
            heartbeat.broker_id = fields.integer("broker_id")?;
            heartbeat.broker_epoch = fields.integer("broker_epoch")?;
            heartbeat.metadata_offset = fields.integer("current_metadata_offset")?;
            heartbeat.want_fence = fields.boolean("want_fence")?;
            heartbeat.want_shut_down = fields.boolean("want_shut_down")?;
            heartbeat.offline_directories = directories(&fields, "offline_log_dirs")?;
            heartbeat.cordoned_directories = directories(&fields, "cordoned_log_dirs").ok();
            check_eq("bytes", &bytes, &body(connection.heartbeat(&heartbeat))?)
        }
        "EnvelopeRequest" => {
            let address = hex_field("client_host_address")?;
            let client = <[u8; 4]>::try_from(&*address).map(IpAddr::from);
            let client = client.or_else(|_| <[u8; 16]>::try_from(&*address).map(IpAddr::from));
            let client = client.map_err(|error| error.to_string())?;
            let call = connection.forward(
                hex_field("request_data")?,
                hex_field("request_principal")?,
                client,
            );
            check_eq("bytes", &bytes, &body(call)?)
        }
        "BrokerRegistrationResponse" => {
            let expected = error.map_or(Ok(fields.integer("broker_epoch")?), Err);
            check_eq(
                "result",
                &expected,
                &decode_response(connection.register(&registration()), &bytes)?,
            )
        }
        "BrokerHeartbeatResponse" => {
            let [caught_up, fenced, shut_down] =
                ["is_caught_up", "is_fenced", "should_shut_down"].map(|key| fields.boolean(key));
            let expected =
                error.map_or(Ok(HeartbeatResponse::new(caught_up?, fenced?, shut_down?)), Err);
            check_eq(
                "result",
                &expected,
                &decode_response(connection.heartbeat(&Heartbeat::default()), &bytes)?,
            )
        }
        "EnvelopeResponse" => {
            let expected = match error {
                None => Forwarded::Response(hex_field("response_data")?),
                Some(ErrorCode::NotController) => Forwarded::NotController,
                Some(ErrorCode::UnsupportedVersion) => Forwarded::Close,
                Some(error) => Forwarded::Failed(error),
            };
            let call = connection.forward(Bytes::new(), Bytes::new(), [127, 0, 0, 1].into());
            check_eq("result", &expected, &decode_response(call, &bytes)?)
        }
        other => Err(format!("unknown message {other}")),
    }
}

fn registration_of(fields: &Fields<'_>) -> Result<Registration, String> {
    let mut registration = Registration::new(
        fields.integer("broker_id")?,
        fields.string("cluster_id")?,
        &mut SeededRandom::new(1),
    );
    registration.incarnation_id = directory(fields.value("incarnation_id")?)?.into();
    for listener in fields.list("listeners")? {
        let fields = Fields::of(listener)?;
        let protocol =
            SecurityProtocol::from_id(fields.integer("security_protocol")?).ok_or("no protocol")?;
        let listener = AdvertisedListener::new(
            fields.string("name")?,
            fields.string("host")?,
            fields.integer("port")?,
            protocol,
        );
        registration.listeners.push(listener);
    }
    registration.features.clear();
    for feature in fields.list("features")? {
        let fields = Fields::of(feature)?;
        let levels =
            fields.integer("min_supported_version")?..=fields.integer("max_supported_version")?;
        registration
            .features
            .push(SupportedFeature { name: fields.string("name")?.into(), levels });
    }
    registration.rack = optional_string(fields.value("rack")?)?.map(Into::into);
    registration.directories = directories(fields, "log_dirs")?;
    registration.previous_epoch =
        Some(fields.integer("previous_broker_epoch")?).filter(|&it| it >= 0);
    Ok(registration)
}
