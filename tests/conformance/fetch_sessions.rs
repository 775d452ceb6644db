//! The broker side of a fetch session: Kafka's `FetchManager`, `FetchSessionCache` and
//! `FetchContext`.

use crate::fetch_params::fetch_params;
use crate::fields::{Fields, check_eq, each_step, integer};
use crate::pins;
use crate::runner::{Outcome, VectorSuite, named_scenario};
use crate::value::{TopicIds, columns, optional_string};
use kafka_coordination::fetch::{
    CacheConfig, CacheState, ChangeTracking, ContextKind, FetchCache, FetchContext, FetchMetadata,
    FetchParams, FetchRequest, FetcherKind, ForgottenTopic, PartitionRead, PartitionRequest,
    Profile, RequestTopic, SessionState,
};
use kafka_coordination::{ErrorCode, Monotonic, TopicId, TopicName};
use rand_pcg::Pcg64Mcg;
use serde_json::Value;
use std::collections::BTreeMap;

/// Test vectors of the broker side of fetch sessions.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "fetch_sessions", excluded_files: &[], replay };

/// The maximum number of seeds to try until the session ids are in the scenario's `id_order`.
const MAX_SEEDS: u64 = 10_000;

/// The rule by which a session goes that has been idle for an hour.
const ABANDONED_RULE: &str = "abandoned session";

/// Once the crate has refused a session that Kafka has, no later step can be compared. So such a scenario
/// runs again without that rule.
fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let (outcome, rule) = replay_with(scenario, false)?;
    let (outcome, divergence) = match rule {
        Some(rule) if rule != ABANDONED_RULE => {
            pins::report_deviation(rule);
            replay_with(scenario, true)?
        }
        _ => (outcome, rule),
    };
    divergence.into_iter().for_each(pins::report_divergence);
    Ok(outcome)
}

/// Returns the rule at which the comparison has ended too.
fn replay_with(
    scenario: &Fields<'_>,
    admits_unreadable: bool,
) -> Result<(Outcome, Option<&'static str>), String> {
    let id_order = scenario.value("id_order")?.as_array();
    let id_order: Vec<&str> = id_order.into_iter().flatten().filter_map(Value::as_str).collect();
    for seed in 0..MAX_SEEDS {
        for tracking in [ChangeTracking::Off, ChangeTracking::On] {
            let mut replay = Replay::new(scenario, seed, tracking, admits_unreadable)?;
            let result = each_step(scenario, |op, step, expect| replay.step(op, step, expect));
            let ids: Vec<i32> = id_order.iter().filter_map(|it| replay.id_of(it)).collect();
            if !ids.is_sorted() {
                break;
            }
            result.map_err(|error| format!("{error}\n  with changes tracked: {tracking:?}"))?;
            if tracking == ChangeTracking::On {
                return Ok((replay.outcome, replay.divergence));
            }
        }
    }
    Err(format!("no seed below {MAX_SEEDS} gives ids in the order {id_order:?}"))
}

/// A partition with its topic's id and name.
type PartitionId = (TopicId, Option<String>, i32);

/// The expected session: its epoch, its last use time, and its partitions, each with the last high
/// watermark and log start offset that were sent.
#[derive(Clone, Debug, PartialEq)]
struct ExpectedSession {
    epoch: i32,
    last_used_ms: i64,
    partitions: Vec<(PartitionId, i64, i64)>,
}

struct Replay<'a> {
    cache: FetchCache,
    random: Pcg64Mcg,
    topic_ids: TopicIds<'a>,
    session_id_range: i32,
    /// The id of each session so far, by its label in the scenario.
    session_ids_by_label: BTreeMap<String, i32>,
    contexts: BTreeMap<String, (FetchContext, FetcherKind)>,
    /// The expected cache: counts of sessions, partitions and evictions, and the live sessions.
    totals: (u64, u64, u64),
    live_sessions: BTreeMap<String, ExpectedSession>,
    eviction_ms: i64,
    admits_unreadable: bool,
    /// The rule by which the crate has other sessions than Kafka. The comparison ends there.
    divergence: Option<&'static str>,
    outcome: Outcome,
}

impl<'a> Replay<'a> {
    fn new(
        scenario: &Fields<'a>,
        seed: u64,
        tracking: ChangeTracking,
        admits_unreadable: bool,
    ) -> Result<Self, String> {
        let config = scenario.object("config")?;
        let shards: u32 = config.integer("shards")?;
        let slots = config.integer::<u32>("max_entries")? * shards;
        let session_id_range = config.integer("session_id_range")?;
        let mut cache_config = CacheConfig::default()
            .with_shards(shards)
            .and_then(|it| it.with_slots(slots))
            .and_then(|it| it.with_eviction_ms(config.integer("eviction_ms").unwrap_or(-1)))
            .map_err(|error| error.to_string())?
            .with_first_shard(config.integer("next_shard")?)
            .with_hash_seed(seed)
            .with_change_tracking(tracking);
        if admits_unreadable {
            cache_config = cache_config.with_unreadable_sessions();
        }
        let eviction_ms = config.integer("eviction_ms")?;
        config.check_all_read()?;
        Ok(Self {
            cache: FetchCache::new(cache_config),
            random: Pcg64Mcg::new(u128::from(seed) << 64 | 0xda3e_39cb_94b9_5bdb),
            topic_ids: TopicIds::of(scenario)?,
            session_id_range,
            session_ids_by_label: BTreeMap::new(),
            contexts: BTreeMap::new(),
            totals: (0, 0, 0),
            live_sessions: BTreeMap::new(),
            eviction_ms,
            admits_unreadable,
            divergence: None,
            outcome: Outcome::MatchesKafka,
        })
    }

    fn id_of(&self, label: &str) -> Option<i32> {
        self.session_ids_by_label.get(label).copied()
    }

    /// The sessions that a step removes: a request that is not rejected removes those of other clients
    /// that have been idle for over an hour and over the eviction threshold, in whole minutes.
    fn abandoned_sessions(
        &self,
        op: &str,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<Vec<i32>, String> {
        if !["fetch", "begin"].contains(&op) || expect.string("context")? == "error" {
            return Ok(Vec::new());
        }
        let (own, now) = (self.session(step)?, step.integer::<i64>("now")?);
        let is_abandoned = |session: &ExpectedSession| {
            let idle_minutes = now.div_euclid(60_000) - session.last_used_ms.div_euclid(60_000);
            idle_minutes > 60 && idle_minutes > self.eviction_ms / 60_000 + 1
        };
        let abandoned = self.live_sessions.iter().filter(|(_, it)| is_abandoned(it));
        Ok(abandoned.filter_map(|(label, _)| self.id_of(label)).filter(|&id| id != own).collect())
    }

    fn step(&mut self, op: &str, step: &Fields<'_>, expect: &Fields<'_>) -> Result<(), String> {
        if self.divergence.is_none() {
            let abandoned = self.abandoned_sessions(op, step, expect)?;
            if abandoned.is_empty() {
                self.compare_step(op, step, expect)?;
                if self.divergence.is_none() {
                    return Ok(());
                }
            } else {
                self.divergence = Some(ABANDONED_RULE);
                drop(self.begin(step, expect, Monotonic::from_millis(step.integer("now")?))?);
                let kept = self.cache.export().sessions.into_iter().map(|it| it.id);
                let kept: Vec<_> = kept.filter(|id| abandoned.contains(id)).collect();
                check_eq("abandoned sessions that are kept", &Vec::new(), &kept)?;
            }
        }
        step.entries().for_each(drop);
        expect.entries().for_each(drop);
        Ok(())
    }

    fn compare_step(
        &mut self,
        op: &str,
        step: &Fields<'_>,
        expect: &Fields<'_>,
    ) -> Result<(), String> {
        if let Some(deviation) = step.find("deviation") {
            check_eq("deviation", &"SESSION_ID_OUT_OF_RANGE", &deviation.as_str().unwrap_or(""))?;
            self.outcome = Outcome::Deviated;
        }
        let now = || step.integer("now").map(Monotonic::from_millis);
        match op {
            "fetch" => {
                let now = now()?;
                let context = self.begin(step, expect, now)?;
                self.finish(context, step, expect, now)?;
            }
            "begin" => {
                let context = self.begin(step, expect, now()?)?;
                self.contexts.insert(step.string("context")?.to_owned(), context);
            }
            "finish" => {
                let context = self.take_context(step)?;
                self.finish(context, step, expect, now()?)?;
            }
            "abandon" => drop(self.take_context(step)?),
            "set_epoch" => {
                let id = self.session(step)?;
                let epoch = step.integer("session_epoch")?;
                self.cache.set_session_epoch(id, epoch);
            }
            _ => return Err(String::from("unknown op")),
        }
        if self.divergence.is_some() {
            return Ok(());
        }
        self.compare_state(expect.value("state")?)
    }

    fn take_context(&mut self, step: &Fields<'_>) -> Result<(FetchContext, FetcherKind), String> {
        let label = step.string("context")?;
        self.contexts.remove(label).ok_or_else(|| format!("no context {label}"))
    }

    fn session(&self, step: &Fields<'_>) -> Result<i32, String> {
        match step.value("session")? {
            Value::String(label) => self.id_of(label).ok_or_else(|| format!("no session {label}")),
            number => integer(number),
        }
    }

    fn begin(
        &mut self,
        step: &Fields<'_>,
        expect: &Fields<'_>,
        now: Monotonic,
    ) -> Result<(FetchContext, FetcherKind), String> {
        let version = step.integer("version")?;
        let requested = step.list("partitions")?.iter().map(|tuple| {
            let tuple = columns::<8>(tuple)?;
            let (id, name, partition) = self.partition_id(&tuple[..3])?;
            Ok((id, name, PartitionRequest { partition, params: fetch_params(tuple)? }))
        });
        let requested = requested.collect::<Result<Vec<_>, String>>()?;
        let forgotten =
            step.list("forgotten")?.iter().map(|tuple| self.partition_id(columns::<3>(tuple)?));
        let forgotten = forgotten.collect::<Result<Vec<_>, String>>()?;
        let names = step.object("topic_names")?;
        let names = names.entries().map(|(alias, name)| {
            let name = name.as_str().ok_or("a name that is not a string")?;
            Ok((self.topic_ids.by_alias(alias)?, TopicName::from(name)))
        });
        let names = names.collect::<Result<BTreeMap<_, _>, String>>()?;
        // One topic element per partition: the vectors do not record how a request groups
        // partitions.
        let topics: Vec<_> = requested
            .iter()
            .map(|(id, name, partition)| RequestTopic {
                id: *id,
                name: name.as_deref().unwrap_or_default(),
                partitions: core::slice::from_ref(partition),
            })
            .collect();
        let forgotten: Vec<_> = forgotten
            .iter()
            .map(|(id, name, partition)| ForgottenTopic {
                id: *id,
                name: name.as_deref().unwrap_or_default(),
                partitions: core::slice::from_ref(partition),
            })
            .collect();
        let request = FetchRequest {
            version,
            metadata: FetchMetadata {
                session_id: self.session(step)?,
                epoch: step.integer("session_epoch")?,
            },
            fetcher: if step.boolean("is_follower")? {
                FetcherKind::Follower
            } else {
                FetcherKind::Consumer
            },
            profile: Profile::default(),
            principal: 0,
            topics: &topics,
            forgotten: &forgotten,
        };
        let context = self.cache.begin(&request, &|id| names.get(&id).cloned(), now);
        let kind = match context.kind() {
            ContextKind::Full => "full",
            ContextKind::Sessionless => "sessionless",
            ContextKind::Incremental => "incremental",
            ContextKind::Error => "error",
            _ => "?",
        };
        check_eq("context", &expect.string("context")?, &kind)?;
        check_eq("error", &expect.string("error")?, &context.error().name())?;
        let expected = expect.list("enumerated")?.iter().map(|tuple| {
            let tuple = columns::<8>(tuple)?;
            Ok((self.partition_id(&tuple[..3])?, fetch_params(tuple)?))
        });
        let expected: Vec<(PartitionId, FetchParams)> = expected.collect::<Result<_, String>>()?;
        // The vectors do not mark changed partitions, so mark all of them for every request.
        self.cache.mark_all();
        let to_read = self.cache.visit(&context).map(|it| {
            let topic = it.topic.map(|name| name.as_str().to_owned());
            ((it.topic_id, topic, it.partition), it.params)
        });
        check_eq("enumerated", &expected, &to_read.collect())?;
        check_eq("partition count", &expected.len(), &context.partition_count())?;
        Ok((context, request.fetcher))
    }

    fn partition_id(&self, tuple: &[Value]) -> Result<PartitionId, String> {
        let [id, name, partition] = tuple else {
            return Err(String::from("not a topic id, name and partition"));
        };
        Ok((self.topic_ids.id(id)?, optional_string(name)?.map(str::to_owned), integer(partition)?))
    }

    fn finish(
        &mut self,
        (context, fetcher): (FetchContext, FetcherKind),
        step: &Fields<'_>,
        expect: &Fields<'_>,
        now: Monotonic,
    ) -> Result<(), String> {
        let mut partition_ids = Vec::new();
        let mut reads = Vec::new();
        for tuple in step.list("reads")? {
            let tuple = columns::<9>(tuple)?;
            let (id, name, partition) = self.partition_id(&tuple[..3])?;
            let name_or_none = name.as_deref().unwrap_or_default();
            let slot = self.cache.slots(&context).find(id, name_or_none, partition);
            // A partition that was not enumerated has no slot, so it cannot be reported.
            let Some(slot) = slot else { continue };
            partition_ids.push((id, name, partition));
            let (high_watermark, log_start) = (integer(&tuple[4])?, integer(&tuple[6])?);
            let error = tuple[3].as_str().and_then(|name| name.parse::<ErrorCode>().ok());
            let read = PartitionRead::new(slot, high_watermark, log_start)
                .with_error(error.ok_or("unknown error")?)
                .with_records(integer(&tuple[7])?);
            reads.push(with_optional_fields(read, &tuple[8])?);
        }
        let size = self.cache.response_size(&context, &reads);
        check_eq("response size", &expect.integer::<i64>("response_size")?.cast_unsigned(), &size)?;
        let kind = context.kind();
        let result = match step.integer("throttle_time_ms")? {
            0 => self.cache.finish(context, &mut reads, &mut self.random, now),
            throttle => self.cache.throttle(context, throttle),
        };
        let response = expect.object("response")?;
        check_eq("response error", &response.string("error")?, &result.error.name())?;
        let throttle: i32 = response.integer("throttle_time_ms")?;
        check_eq("throttle time", &throttle, &result.throttle_time_ms)?;
        if throttle == 0 && result.error == ErrorCode::None && !self.admits_unreadable {
            let evicts = expect.value("state")?["evictions"].as_u64() > Some(self.totals.2);
            self.divergence = sessionless_rule(kind, fetcher, &reads, evicts);
        }
        let session = match response.value("session")? {
            _ if self.divergence.is_some() => 0,
            Value::String(label) => {
                *self.session_ids_by_label.entry(label.clone()).or_insert(result.session_id)
            }
            number => integer(number)?,
        };
        check_eq("response session", &session, &result.session_id)?;
        let expected = response.list("partitions")?.iter();
        let expected = expected.map(|tuple| self.partition_id(columns::<3>(tuple)?));
        let expected: Vec<PartitionId> = expected.collect::<Result<_, String>>()?;
        let included = reads.iter().zip(partition_ids).filter(|(read, _)| read.is_included());
        check_eq(
            "response partitions",
            &expected,
            &included.map(|(_, partition_id)| partition_id).collect(),
        )?;
        response.check_all_read()
    }

    fn compare_state(&mut self, state: &Value) -> Result<(), String> {
        let actual = self.cache.export();
        let reimported = self.reimport(&actual)?;
        check_eq("state after import and export", &actual, &reimported)?;
        if !state.is_null() {
            let state = Fields::of(state)?;
            self.update_expected_state(&state, &actual)?;
            state.check_all_read()?;
        }
        let actual_totals = self.cache.stats();
        let actual_totals =
            (actual_totals.sessions, actual_totals.partitions, actual_totals.evictions());
        check_eq("totals", &self.totals, &actual_totals)?;
        let label_of = |id| {
            self.session_ids_by_label.iter().find(|&(_, it)| *it == id).map(|(label, _)| label)
        };
        let sessions: BTreeMap<String, ExpectedSession> = actual
            .sessions
            .iter()
            .map(|session| {
                let label = label_of(session.id).cloned().unwrap_or_default();
                (label, to_expected_session(session))
            })
            .collect();
        check_eq("sessions", &self.live_sessions, &sessions)
    }

    /// Imports `state` into a new cache and exports it again.
    fn reimport(&self, state: &CacheState) -> Result<CacheState, String> {
        let config = CacheConfig::default()
            .with_shards((i32::MAX / self.session_id_range).cast_unsigned())
            .and_then(|it| it.with_slots(1 << 20))
            .map_err(|error| error.to_string())?
            .with_change_tracking(ChangeTracking::On);
        let cache = FetchCache::import(config, state).map_err(|error| error.to_string())?;
        Ok(cache.export())
    }

    fn update_expected_state(
        &mut self,
        state: &Fields<'_>,
        actual: &CacheState,
    ) -> Result<(), String> {
        self.totals =
            (state.integer("sessions")?, state.integer("partitions")?, state.integer("evictions")?);
        let live_sessions: Vec<&str> =
            state.list("live")?.iter().filter_map(Value::as_str).collect();
        self.live_sessions.retain(|label, _| live_sessions.contains(&label.as_str()));
        for tuple in state.list("created")? {
            let [label, shard, is_privileged, uses_topic_ids] = columns::<4>(tuple)?;
            let id = label.as_str().and_then(|label| self.id_of(label));
            let session = actual.sessions.iter().find(|session| Some(session.id) == id);
            let session = session.ok_or_else(|| format!("{label} was not created"))?;
            let shard: i32 = integer(shard)?;
            check_eq("shard", &shard, &(session.id / self.session_id_range))?;
            let is_follower = session.fetcher == FetcherKind::Follower;
            check_eq("privileged", &is_privileged.as_bool(), &Some(is_follower))?;
            check_eq("uses topic ids", &uses_topic_ids.as_bool(), &Some(session.uses_topic_ids))?;
        }
        for tuple in state.list("changed")? {
            let [label, epoch, size, last_used_ms, partitions] = columns::<5>(tuple)?;
            let label = label.as_str().ok_or("a label that is not a string")?;
            let partitions = match partitions {
                Value::Array(list) => {
                    let list = list.iter().map(|tuple| {
                        let tuple = columns::<5>(tuple)?;
                        let partition_id = self.partition_id(&tuple[..3])?;
                        Ok((partition_id, integer(&tuple[3])?, integer(&tuple[4])?))
                    });
                    list.collect::<Result<Vec<_>, String>>()?
                }
                _ => self
                    .live_sessions
                    .get(label)
                    .map(|it| it.partitions.clone())
                    .unwrap_or_default(),
            };
            check_eq(
                "size",
                &integer::<i64>(size)?,
                &i64::try_from(partitions.len()).unwrap_or(-1),
            )?;
            let (epoch, last_used_ms) = (integer(epoch)?, integer(last_used_ms)?);
            self.live_sessions
                .insert(label.to_owned(), ExpectedSession { epoch, last_used_ms, partitions });
        }
        Ok(())
    }
}

/// The rule by which a response has no session. `evicts` is whether Kafka evicts one for it.
fn sessionless_rule(
    kind: ContextKind,
    fetcher: FetcherKind,
    reads: &[PartitionRead],
    evicts: bool,
) -> Option<&'static str> {
    let has = |error| reads.iter().any(|read| read.error() == error);
    match kind {
        ContextKind::Full | ContextKind::Incremental
            if has(ErrorCode::TopicAuthorizationFailed) =>
        {
            Some("denied partition")
        }
        ContextKind::Full if reads.is_empty() => Some("no partitions"),
        ContextKind::Full
            if evicts && fetcher == FetcherKind::Consumer && !has(ErrorCode::None) =>
        {
            Some("eviction without a readable partition")
        }
        _ => None,
    }
}

fn to_expected_session(session: &SessionState) -> ExpectedSession {
    let partitions = session.partitions.iter().map(|it| {
        let topic = it.topic.as_ref().map(|name| name.as_str().to_owned());
        let partition_id = (it.topic_id, topic, it.partition);
        (partition_id, it.reported.high_watermark, it.reported.log_start_offset)
    });
    ExpectedSession {
        epoch: session.epoch,
        last_used_ms: session.last_used.as_millis(),
        partitions: partitions.collect(),
    }
}

fn with_optional_fields(mut read: PartitionRead, extra: &Value) -> Result<PartitionRead, String> {
    if extra.is_null() {
        return Ok(read);
    }
    let extra = Fields::of(extra)?;
    if extra.find("preferred_read_replica").is_some_and(|replica| *replica != -1) {
        read = read.with_preferred_replica();
    }
    if extra.find("diverging_epoch").is_some_and(|it| it["epoch"].as_i64() >= Some(0)) {
        read = read.with_diverging_epoch();
    }
    if extra.find("current_leader").is_some() {
        read = read.with_current_leader();
    }
    if let Some(count) = extra.find("aborted_transactions") {
        read = read.with_aborted_transactions(integer(count)?);
    }
    extra.check_all_read()?;
    Ok(read)
}

/// No vector of the repository leaves a session idle for so long.
#[test]
fn a_vector_diverges_where_another_session_has_been_idle_for_over_an_hour() {
    let name = "classify/errors_are_looked_for_in_the_order_70_71_106";
    let mut scenario = named_scenario("fetch_sessions/rules.jsonl", name).unwrap();
    scenario["steps"][1]["now"] = 7_200_000.into();
    assert_eq!(replay(&Fields::of(&scenario).unwrap()).err(), None);
    assert!(pins::has_diverged());
}
