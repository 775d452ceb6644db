//! Drives a group coordinator with its log and clock. Handles the requests that the vectors of
//! `group_classic` and `group_moves` share.

use crate::fields::Fields;
use crate::group_deviations::clear_empty_times;
use crate::transaction_records::hex;
use crate::value::{error_code, from_hex, optional_string};
use bytes::Bytes;
use kafka_coordination::group::offsets::{
    FetchedOffset, FetchedOffsets, OffsetsAnswer, OffsetsError,
};
use kafka_coordination::group::{
    ClassicGroupError, ConsumerGroupError, DeleteGroupError, GroupConfig, GroupCoordinator,
    GroupEnv, GroupFilter, GroupOutput, GroupProtocol, GroupResponse, Heartbeat, JoinGroup,
    LeaveGroup, LeavingMember, MemberAssignment, SyncGroup,
};
use kafka_coordination::group_record::GroupRecordError;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, Random, RequestId, Timestamp};
use serde_json::{Value, json};
use std::num::NonZeroU32;

type Record = (Vec<u8>, Option<Vec<u8>>);

/// How the log handles the writes of a step.
#[derive(Clone, Copy, PartialEq)]
enum AppendMode {
    Commit,
    LeaveUncommitted,
    Reject(ErrorCode),
}

/// A `Random` that yields the bits of one fixed UUID, sixteen at a time.
pub(crate) struct FixedUuidRandom(pub(crate) u128);

impl Random for FixedUuidRandom {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        assert_eq!(bound.get(), 1 << 16);
        self.0 = self.0.rotate_left(16);
        u32::from(self.0 as u16)
    }
}

/// Whether the vectors include null fields or omit them.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum NullFields {
    Included,
    Omitted,
}

/// A pending regex resolution: the group id and its regexes.
pub(crate) type RegexResolution = (Box<str>, Vec<Box<str>>);

pub(crate) struct Driver {
    config: GroupConfig,
    pub(crate) coordinator: GroupCoordinator,
    /// Whether this broker owns the shard.
    pub(crate) owns_shard: bool,
    /// The records by offset. A record that compaction has removed is `None`.
    pub(crate) log: Vec<Option<Record>>,
    pub(crate) image: ClusterImage,
    random: FixedUuidRandom,
    pub(crate) now: i64,
    append_mode: AppendMode,
    nulls: NullFields,
    /// Converts a response to the JSON of the vectors.
    response_to_json: fn(RequestId, GroupResponse) -> Value,
    pub(crate) responses: Vec<Value>,
    pub(crate) records: Vec<Value>,
    pub(crate) rejected_records: Vec<Value>,
    pub(crate) resolutions: Vec<RegexResolution>,
}

impl Driver {
    /// Creates a driver with an empty, loaded shard.
    pub(crate) fn new(
        config: GroupConfig,
        nulls: NullFields,
        response: fn(RequestId, GroupResponse) -> Value,
    ) -> Self {
        let mut driver = Self {
            coordinator: GroupCoordinator::new(config.clone()),
            config,
            owns_shard: true,
            log: Vec::new(),
            image: ClusterImage::new(),
            random: FixedUuidRandom(0),
            now: 1_000_000,
            append_mode: AppendMode::Commit,
            nulls,
            response_to_json: response,
            responses: Vec::new(),
            records: Vec::new(),
            rejected_records: Vec::new(),
            resolutions: Vec::new(),
        };
        driver.with_coordinator(|it, env| it.loaded_at(0, 0, env));
        driver
    }

    /// Applies a step's log behaviour and random values.
    pub(crate) fn prepare(&mut self, step: &Fields<'_>) -> Result<(), String> {
        self.append_mode = match step.find("write").and_then(Value::as_str) {
            None => AppendMode::Commit,
            Some("held") => AppendMode::LeaveUncommitted,
            Some(error) => AppendMode::Reject(error_code(error)?),
        };
        if let Some(uuid) = step.find("uuid").and_then(Value::as_str) {
            let digits = uuid.replace('-', "");
            self.random =
                FixedUuidRandom(u128::from_str_radix(&digits, 16).map_err(|it| it.to_string())?);
        }
        Ok(())
    }

    /// Advances the clock through each deadline up to `target_ms`. `reorder_timers` may reorder
    /// timers with equal deadlines.
    pub(crate) fn advance(
        &mut self,
        target_ms: i64,
        reorder_timers: impl Fn(&mut GroupCoordinator),
    ) {
        while let Some(deadline) = self.next_deadline().filter(|&deadline| deadline <= target_ms) {
            self.now = self.now.max(deadline);
            reorder_timers(&mut self.coordinator);
            self.with_coordinator(GroupCoordinator::handle_timeout);
        }
        self.now = target_ms;
    }

    pub(crate) fn next_deadline(&self) -> Option<i64> {
        self.coordinator.next_deadline().filter(|_| self.owns_shard).map(Monotonic::as_millis)
    }

    /// Replaces the coordinator with a new one that has not loaded the log yet.
    pub(crate) fn begin_load(&mut self) {
        self.coordinator = GroupCoordinator::new(self.config.clone());
    }

    /// Replaces the coordinator with a new one and loads the log. Returns the errors of the skipped
    /// records.
    pub(crate) fn load(&mut self) -> Vec<GroupRecordError> {
        self.begin_load();
        let records = (0..).zip(&self.log).filter_map(|(offset, it)| Some((offset, it.as_ref()?)));
        let errors = records.filter_map(|(offset, (key, value))| {
            self.coordinator.replay_at(offset, key, value.as_deref()).err()
        });
        let errors = errors.collect();
        self.owns_shard = true;
        self.with_coordinator(|it, env| it.loaded_at(0, 0, env));
        errors
    }

    /// Calls the coordinator and executes its effects.
    pub(crate) fn with_coordinator(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
    ) {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.coordinator, env);
        while let Some(effect) = self.coordinator.poll() {
            let write = match effect {
                GroupOutput::Respond { request, response } => {
                    self.responses.push((self.response_to_json)(request, response));
                    continue;
                }
                GroupOutput::ResolveRegexes { group_id: group, regexes, .. } => {
                    self.resolutions.push((group, regexes));
                    continue;
                }
                GroupOutput::Append(write) => write,
                other => panic!("{other:?}"),
            };
            let records: Vec<Record> =
                write.records().map(|(key, value)| (key.into(), value.map(Into::into))).collect();
            let mut compared = records.clone();
            clear_empty_times(&mut compared, self.now);
            let values = compared
                .iter()
                .map(|(key, value)| json!({"key": hex(key), "value": value.as_deref().map(hex)}));
            if let AppendMode::Reject(code) = self.append_mode {
                self.rejected_records.extend(values);
                self.coordinator.appended(write.id(), Err(code), env);
                continue;
            }
            self.records.extend(values);
            let base_offset = self.log.len() as i64;
            self.log.extend(records.into_iter().map(Some));
            self.coordinator.appended(write.id(), Ok(base_offset), env);
            if self.append_mode == AppendMode::Commit {
                self.coordinator.committed(self.log.len() as i64, env);
            }
        }
    }

    /// Reads a nullable string.
    fn nullable<'a>(&self, fields: &Fields<'a>, key: &str) -> Result<Option<&'a str>, String> {
        match self.nulls {
            NullFields::Included => optional_string(fields.value(key)?),
            NullFields::Omitted => Ok(fields.find(key).and_then(Value::as_str)),
        }
    }

    /// Runs the step and returns `None` if `group_classic` and `group_moves` share its operation.
    /// Otherwise returns the step's request id, and the caller runs the step.
    pub(crate) fn run_operation(
        &mut self,
        op: &str,
        step: &Fields<'_>,
    ) -> Result<Option<RequestId>, String> {
        let request = step.find("request").and_then(Value::as_str).map_or(Ok(0), |name| {
            name.trim_start_matches('r').parse().map_err(|_| format!("request {name}"))
        });
        let request = RequestId(request?);
        match op {
            "join" => self.join(request, step)?,
            "sync" => self.sync(request, step)?,
            "heartbeat" => {
                let heartbeat = Heartbeat {
                    group_id: step.string("group_id")?,
                    member_id: step.string("member_id")?,
                    instance_id: self.nullable(step, "group_instance_id")?,
                    generation: step.integer("generation_id")?,
                };
                self.with_coordinator(|it, env| it.heartbeat(request, &heartbeat, env));
            }
            "leave" => self.leave(request, step)?,
            "describe" => self.describe(request, step)?,
            "list" => self.list(request, step)?,
            "delete" => {
                let ids = strings(step, "group_ids")?;
                self.with_coordinator(|it, env| it.delete_groups(request, &ids, env));
            }
            // The periodic expiration of offsets and empty groups.
            "sweep" => self.with_coordinator(|it, env| it.inspect().sweep(env)),
            "commit" => {
                let end = self.log.len() as i64;
                self.with_coordinator(|it, env| it.committed(end, env));
            }
            "unload" => {
                self.with_coordinator(GroupCoordinator::close);
                self.owns_shard = false;
                self.resolutions.clear();
            }
            "begin_load" => self.begin_load(),
            "append_record" => {
                let value = self.nullable(step, "value")?.map(from_hex).transpose()?;
                self.log.push(Some((from_hex(step.string("key")?)?, value)));
            }
            _ => return Ok(Some(request)),
        }
        Ok(None)
    }

    fn join(&mut self, request: RequestId, step: &Fields<'_>) -> Result<(), String> {
        let protocols = named_bytes(step, "protocols", "name", "metadata")?;
        let protocols: Vec<_> =
            protocols.iter().map(|(name, metadata)| GroupProtocol { name, metadata }).collect();
        let join = JoinGroup {
            version: step.integer("version")?,
            group_id: step.string("group_id")?,
            member_id: step.string("member_id")?,
            instance_id: self.nullable(step, "group_instance_id")?,
            client_id: step.string("client_id")?,
            client_host: "/10.0.0.1",
            session_timeout_ms: step.integer("session_timeout_ms")?,
            rebalance_timeout_ms: step.integer("rebalance_timeout_ms")?,
            protocol_type: step.string("protocol_type")?,
            protocols: &protocols,
        };
        self.with_coordinator(|it, env| it.join(request, &join, env));
        Ok(())
    }

    fn sync(&mut self, request: RequestId, step: &Fields<'_>) -> Result<(), String> {
        let is_omitted = self.nulls == NullFields::Omitted && step.find("assignments").is_none();
        let assignments = if is_omitted {
            Vec::new()
        } else {
            named_bytes(step, "assignments", "member_id", "assignment")?
        };
        let assignments: Vec<_> = { assignments.iter() }
            .map(|(member_id, assignment)| MemberAssignment { member_id, assignment })
            .collect();
        let sync = SyncGroup {
            group_id: step.string("group_id")?,
            member_id: step.string("member_id")?,
            instance_id: self.nullable(step, "group_instance_id")?,
            generation: step.integer("generation_id")?,
            protocol_type: self.nullable(step, "protocol_type")?,
            protocol: self.nullable(step, "protocol_name")?,
            assignments: &assignments,
        };
        self.with_coordinator(|it, env| it.sync(request, &sync, env));
        Ok(())
    }

    fn leave(&mut self, request: RequestId, step: &Fields<'_>) -> Result<(), String> {
        let members = step.list("members")?.iter().map(|member| {
            let member = Fields::of(member)?;
            let member_id = match self.nulls {
                NullFields::Included => member.string("member_id")?,
                NullFields::Omitted => self.nullable(&member, "member_id")?.unwrap_or_default(),
            };
            let instance_id = self.nullable(&member, "group_instance_id")?;
            Ok(LeavingMember { member_id, instance_id })
        });
        let members: Vec<_> = members.collect::<Result<_, String>>()?;
        let leave = LeaveGroup { group_id: step.string("group_id")?, members: &members };
        self.with_coordinator(|it, env| it.leave(request, &leave, env));
        Ok(())
    }

    fn describe(&mut self, request: RequestId, step: &Fields<'_>) -> Result<(), String> {
        let version: i16 = step.integer("version")?;
        let mut ids = strings(step, "group_ids")?;
        ids.sort_unstable();
        let groups = ids.into_iter().map(|id| {
            let error = match self.coordinator.describe(id) {
                Ok(group) => {
                    let members = group.members().map(|member| {
                        json!({
                            "member_id": member.member_id,
                            "group_instance_id": member.instance_id,
                            "client_id": member.client_id,
                            "client_host": member.client_host,
                            "metadata": hex(member.metadata),
                            "assignment": hex(member.assignment),
                        })
                    });
                    return json!({
                        "group_id": id, "error": "NONE", "error_message": null,
                        "state": group.state().name(), "protocol_type": group.protocol_type(),
                        "protocol_data": group.protocol(), "members": members.collect::<Vec<_>>(),
                    });
                }
                Err(error) => error,
            };
            let message = match error {
                ClassicGroupError::NoSuchGroup => Some(format!("Group {id} not found.")),
                ClassicGroupError::NotClassic => Some(format!("Group {id} is not a classic group.")),
                _ => None,
            };
            let state = if message.is_some() { "Dead" } else { "" };
            let omits_error = message.is_some() && version < 6;
            let error = if omits_error { ErrorCode::None } else { error.code() };
            json!({
                "group_id": id, "error": error.name(), "error_message": message.filter(|_| !omits_error),
                "state": state, "protocol_type": "", "protocol_data": "", "members": [],
            })
        });
        let groups: Vec<_> = groups.collect();
        self.responses.push(json!({"request": format!("r{}", request.0), "groups": groups}));
        Ok(())
    }

    fn list(&mut self, request: RequestId, step: &Fields<'_>) -> Result<(), String> {
        let (states, types) = (strings(step, "states_filter")?, strings(step, "types_filter")?);
        let filter = GroupFilter { states: &states, types: &types };
        let (error, mut groups) = match self.coordinator.list(&filter) {
            Ok(groups) => (ErrorCode::None, groups.collect()),
            // `ListGroups` skips the shards that this broker does not own.
            Err(ErrorCode::NotCoordinator) => (ErrorCode::None, Vec::new()),
            Err(error) => (error, Vec::new()),
        };
        groups.sort_by_key(|group| group.group_id);
        let groups = groups.into_iter().map(|group| {
            json!({
                "group_id": group.group_id, "protocol_type": group.protocol_type,
                "state": group.state, "type": group.group_type,
            })
        });
        let groups: Vec<_> = groups.collect();
        let request = format!("r{}", request.0);
        self.responses.push(json!({"request": request, "error": error.name(), "groups": groups}));
        Ok(())
    }
}

pub(crate) fn strings<'a>(step: &Fields<'a>, key: &str) -> Result<Vec<&'a str>, String> {
    let strings = step.list(key)?.iter().map(|string| string.as_str().ok_or("not a string"));
    Ok(strings.collect::<Result<_, _>>()?)
}

fn named_bytes<'a>(
    step: &Fields<'a>,
    key: &str,
    name: &str,
    bytes: &str,
) -> Result<Vec<(&'a str, Bytes)>, String> {
    let pairs = step.list(key)?.iter().map(|pair| {
        let pair = Fields::of(pair)?;
        Ok((pair.string(name)?, from_hex(pair.string(bytes)?)?.into()))
    });
    pairs.collect()
}

fn error_name<T>(result: &Result<T, ClassicGroupError>) -> &'static str {
    result.as_ref().err().map_or(ErrorCode::None, ClassicGroupError::code).name()
}

/// Converts the `OffsetCommit` or `OffsetFetch` response for one partition to JSON.
fn offsets_value(request: &str, response: &OffsetsAnswer) -> Value {
    match response {
        OffsetsAnswer::Commit(result) => {
            let code = result.as_ref().err().map_or(ErrorCode::None, OffsetsError::code);
            json!({"request": request, "error": code.name()})
        }
        OffsetsAnswer::Fetch(Ok(FetchedOffsets::Asked(offsets))) => {
            let offset = match offsets.as_slice() {
                [FetchedOffset::Committed { offset, .. }] => *offset,
                _ => -1,
            };
            json!({"request": request, "error": "NONE", "offset": offset})
        }
        OffsetsAnswer::Fetch(Err(error)) => {
            json!({"request": request, "error": error.code().name()})
        }
        other => panic!("unexpected {other:?}"),
    }
}

pub(crate) fn response_value(request: RequestId, response: GroupResponse) -> Value {
    let request = format!("r{}", request.0);
    match response {
        GroupResponse::JoinGroup(response) => {
            let members = response.members.iter().map(|member| {
                json!({
                    "member_id": &*member.member_id,
                    "group_instance_id": member.instance_id.as_deref(),
                    "metadata": hex(&member.metadata),
                })
            });
            json!({
                "request": request, "error": error_name(&response.result),
                "generation_id": response.generation,
                "protocol_type": response.protocol_type.as_deref(),
                "protocol_name": response.protocol.as_deref(),
                "leader": response.leader.as_deref().unwrap_or_default(),
                "skip_assignment": response.skip_assignment,
                "member_id": response.member_id.as_deref().unwrap_or_default(),
                "members": members.collect::<Vec<_>>(),
            })
        }
        GroupResponse::SyncGroup(result) => {
            let error = error_name(&result);
            let response = result.ok();
            let response = response.as_ref();
            json!({
                "request": request, "error": error,
                "protocol_type": response.and_then(|it| it.protocol_type.as_deref()),
                "protocol_name": response.and_then(|it| it.protocol.as_deref()),
                "assignment": response.map_or_else(String::new, |it| hex(&it.assignment)),
            })
        }
        GroupResponse::Heartbeat(result) => {
            json!({"request": request, "error": error_name(&result)})
        }
        GroupResponse::Offsets(response) => offsets_value(&request, &response),
        GroupResponse::LeaveGroup(result) => {
            let error = error_name(&result);
            let members = result.into_iter().flatten().map(|member| {
                json!({
                    "member_id": member.member_id, "group_instance_id": member.instance_id,
                    "error": error_name(&member.result),
                })
            });
            let members: Vec<_> = members.collect();
            json!({"request": request, "error": error, "members": members})
        }
        GroupResponse::ConsumerGroupHeartbeat(result) => {
            let error = result.map_or_else(ConsumerGroupError::code, |_| ErrorCode::None);
            json!({"request": request, "error": error.name()})
        }
        GroupResponse::DeleteGroups(mut groups) => {
            groups.sort_by(|one, other| one.0.cmp(&other.0));
            let groups = groups.iter().map(|(id, result)| {
                let error = result.as_ref().err().map_or(ErrorCode::None, DeleteGroupError::code);
                json!({"group_id": id, "error": error.name()})
            });
            json!({"request": request, "groups": groups.collect::<Vec<_>>()})
        }
        other => panic!("{other:?}"),
    }
}
