//! `client_quotas`: throttle times, `DescribeClientQuotas`, and a leader's replication throttle.
//! Quotas and configs arrive as records of the metadata log.

use crate::fields::{Fields, check_eq, integer};
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use crate::throttled_broker::{Broker, TOPIC};
use crate::value::{columns, optional_integer, optional_string};
use core::time::Duration;
use kafka_coordination::partition::ReplicationConfig;
use kafka_coordination::quota::{Client, ClientQuotas, QuotaConfig};
use kafka_coordination::wire::dispatch::{Context, describe_client_quotas};
use kafka_coordination::{ErrorCode, Monotonic};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{DescribeClientQuotasRequest, RequestHeader};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Map, Value, json};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "client_quotas", excluded_files: &[], replay };

/// The follower that is outside the ISR of each partition.
const LAGGING_FOLLOWER: i32 = 3;

#[allow(clippy::struct_excessive_bools, reason = "independent facts about the scenario")]
struct Host {
    quotas: ClientQuotas,
    broker: Broker,
    /// Whether the scenario has had a quota on request time.
    limits_time: bool,
    has_recorded: bool,
    /// Whether a request had an empty client id, to which Kafka applies no default.
    had_empty_client_id: bool,
    /// Whether a quota has changed after a request, which Kafka may have counted.
    had_late_quota: bool,
}

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let mut host = Host::new(&scenario.object("config")?)?;
    for (number, step) in scenario.list("steps")?.iter().enumerate() {
        let result = Fields::of(step).and_then(|step| {
            host.step(&step)?;
            step.check_all_read()
        });
        result.map_err(|error| format!("step {} ({}): {error}", number + 1, step["op"]))?;
    }
    Ok(Outcome::MatchesKafka)
}

/// A broker that leads this many partitions, each with one record.
fn leader(config: ReplicationConfig, partitions: i32, throttled_replicas: &str) -> Broker {
    let mut broker = Broker::new(config);
    for index in 0..partitions {
        broker.register(index, 1, &[1, 2], (0, 0));
        broker.produce(index as usize);
    }
    broker.set_replicas("leader", Some(throttled_replicas));
    broker
}

fn is_withheld(broker: &mut Broker, index: usize) -> bool {
    let result = broker.read(index, LAGGING_FOLLOWER, 0);
    assert_eq!(result.error, ErrorCode::None);
    result.records.is_none()
}

impl Host {
    fn new(fields: &Fields<'_>) -> Result<Self, String> {
        let (mut config, mut replication) = (QuotaConfig::default(), ReplicationConfig::default());
        config.window_num = fields.integer("window_num")?;
        config.window_size_seconds = fields.integer("window_seconds")?;
        fields.check_all_read()?;
        replication.replication_quota_window_num = config.window_num;
        replication.replication_quota_window_size_seconds = config.window_size_seconds;
        Ok(Self {
            quotas: ClientQuotas::new(config).map_err(|error| error.to_string())?,
            broker: leader(replication, 1, "*"),
            limits_time: false,
            has_recorded: false,
            had_empty_client_id: false,
            had_late_quota: false,
        })
    }

    fn step(&mut self, step: &Fields<'_>) -> Result<(), String> {
        if let Some(at) = step.find("at") {
            self.broker.now = Monotonic::from_millis(integer(at)?);
        }
        let op = step.string("op")?;
        let actual = match op {
            "quota" => return self.set_quota(step),
            "replication_rate" => {
                self.broker.set_rate("leader", Some(&step.integer::<i64>("value")?.to_string()));
                return Ok(());
            }
            "replication_record" => {
                let Broker { replication, now, .. } = &mut self.broker;
                replication.record_follower_response([(TOPIC, 0, step.integer("bytes")?)], *now);
                return Ok(());
            }
            "produce" | "fetch" | "request" => return self.record(op, step),
            "max_fetch_bytes" => {
                let client = self.client(step)?;
                self.quotas.max_fetch_bytes(client).into()
            }
            "describe" => self.describe(step)?,
            "replication_exceeded" => is_withheld(&mut self.broker, 0).into(),
            "throttled_replicas" => throttled_replicas(step)?,
            op => return Err(format!("unknown op {op}")),
        };
        check_eq("result", &sorted(self.expected(step)?.clone()), &sorted(actual))
    }

    /// Kafka's result, or the repaired one if the rule of each repair applies to the scenario.
    fn expected<'a>(&self, step: &Fields<'a>) -> Result<&'a Value, String> {
        let kafka = step.value("expect")?;
        let Some(fixed) = step.find("expect_fixed") else { return Ok(kafka) };
        let repairs = step.list("repairs")?;
        check_eq("a repair is named", &false, &repairs.is_empty())?;
        for repair in repairs {
            match repair.as_str() {
                Some(rule @ "Q-1") if self.had_empty_client_id => pins::report_deviation(rule),
                Some(rule @ "Q-2") if self.had_late_quota => pins::report_deviation(rule),
                Some(rule @ "Q-3") if kafka == "THROWS" => pins::report_deviation(rule),
                _ => return Err(format!("the repair {repair} does not apply")),
            }
        }
        Ok(fixed)
    }

    fn client<'a>(&mut self, step: &Fields<'a>) -> Result<Client<'a>, String> {
        let client = Client { user: step.string("user")?, client_id: step.string("client")? };
        self.had_empty_client_id |= client.client_id.is_empty();
        Ok(client)
    }

    fn set_quota(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let entity = step.object("entity")?;
        let entity = entity.entries().map(|(key, name)| Ok((key, optional_string(name)?)));
        let entity: Vec<_> = entity.collect::<Result<_, String>>()?;
        let (key, value) = (step.string("key")?, step.value("value")?);
        check_eq("the value is a number or null", &true, &(value.is_number() || value.is_null()))?;
        self.quotas.apply(self.broker.set_quota(&entity, key, value.as_f64()).access_records());
        self.limits_time |= key == "request_percentage";
        self.had_late_quota |= self.has_recorded;
        Ok(())
    }

    fn record(&mut self, op: &str, step: &Fields<'_>) -> Result<(), String> {
        let (client, now) = (self.client(step)?, self.broker.now);
        let time = optional_integer(step.value("nanos")?)?.map(Duration::from_nanos);
        let never_fits = op == "fetch"
            && step.integer::<u64>("bytes")? > self.quotas.max_fetch_bytes(client) as u64;
        let actual = match (op, time) {
            ("produce", _) => self.quotas.record_produce(client, step.integer("bytes")?, time, now),
            ("fetch", Some(time)) => {
                self.quotas.record_fetch(client, step.integer("bytes")?, time, now)
            }
            (_, Some(time)) => self.quotas.record_request(client, time, now),
            (_, None) => return Err("no request time".to_owned()),
        };
        self.has_recorded = true;
        let expected: i32 = integer(self.expected(step)?)?;
        if never_fits && expected > 0 && actual == 0 {
            pins::report_divergence("a fetch above the quota of a window is sent");
        }
        // Kafka sums request time as floating-point percentages, and the crate as nanoseconds.
        let is_rounded = self.limits_time && time.is_some() && expected.abs_diff(actual) == 1;
        if is_rounded && !pins::has_diverged() {
            pins::report_deviation("request time is summed exactly");
            return Ok(());
        }
        pins::check_eq("throttle time", &expected, &actual)
    }

    fn describe(&self, step: &Fields<'_>) -> Result<Value, String> {
        let string = |value| {
            Ok::<_, String>(optional_string(value)?.map(|it| StrBytes::from(it.to_owned())))
        };
        let mut request =
            DescribeClientQuotasRequest::default().with_strict(step.boolean("strict")?);
        for component in step.list("components")? {
            let [entity_type, match_type, name] = columns(component)?;
            let component = ComponentData::default()
                .with_entity_type(string(entity_type)?.ok_or("no entity type")?)
                .with_match_type(integer(match_type)?)
                .with_match(string(name)?);
            request.components.push(component);
        }
        let (header, image) = (RequestHeader::default(), self.broker.loader.image());
        let context = Context::new(&header, [127, 0, 0, 1].into(), image, 1, 1);
        let response = describe_client_quotas(&request, &context, image);
        let error = ErrorCode::from_code(response.error_code).ok_or("an unknown error")?;
        check_eq("entries are null", &(error != ErrorCode::None), &response.entries.is_none())?;
        let Some(entries) = response.entries else { return Ok(error.name().into()) };
        let entries = entries.iter().map(|entry| {
            let entity = entry.entity.iter();
            let entity =
                entity.map(|it| (it.entity_type.to_string(), it.entity_name.as_deref().into()));
            let values = entry.values.iter().map(|it| (it.key.to_string(), it.value.into()));
            json!([entity.collect::<Map<_, _>>(), values.collect::<Map<_, _>>()])
        });
        Ok(entries.collect())
    }
}

/// The partitions that a leader withholds while its quota is exceeded.
fn throttled_replicas(step: &Fields<'_>) -> Result<Value, String> {
    check_eq("broker", &1, &step.integer::<i32>("broker")?)?;
    let list = step.string("value")?;
    // One more partition than the list can name, so that only `*` gives all.
    let numbers = list.split(|c: char| !c.is_ascii_digit()).filter_map(|it| it.parse::<u16>().ok());
    let count = numbers.max().map_or(1, |highest| i32::from(highest) + 2);
    let mut broker = leader(ReplicationConfig::default(), count, list);
    broker.set_rate("leader", Some("0"));
    broker.replication.record_follower_response((0..count).map(|it| (TOPIC, it, 1)), broker.now);
    let withheld: Vec<_> = (0..count as usize).filter(|&it| is_withheld(&mut broker, it)).collect();
    Ok(if withheld.len() == count as usize { "ALL".into() } else { withheld.into() })
}

/// Sorts a list, whose order does not matter.
fn sorted(mut value: Value) -> Value {
    if let Some(list) = value.as_array_mut() {
        list.sort_by_key(Value::to_string);
    }
    value
}
