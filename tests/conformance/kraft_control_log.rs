//! `kraft_control_log`: the voter set and `kraft.version` that are read from a changing log and its
//! snapshots.

use crate::fields::{Fields, check_eq};
use crate::pins;
use crate::quorum::voters;
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    ControlLog, ControlRecord, LeaderChange, NextRead, OffsetAndEpoch,
};
use kafka_coordination::kraft::voters::{KRaftVersion, VoterSet};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "kraft_control_log", excluded_files: &[], replay };

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let parse_voters = |value: &Value| voters(value.as_array().ok_or("not a list")?);
    let voter_sets = scenario.list("voter_sets")?.iter().map(parse_voters);
    let voter_sets: Vec<VoterSet> = voter_sets.collect::<Result<_, _>>()?;
    let static_voters = voter_sets[scenario.integer::<usize>("static_voter_set")?].clone();
    let has_deviation = scenario.boolean("rewound_differs")?;
    let gauges = Gauges { ignores_static_voters: false, voters: static_voters.len() };
    let control_log = ControlLog::new(static_voters);
    let mut replay = Replay { voter_sets, log: Log::default(), control_log, gauges };
    check_eq("initial state", scenario.value("initial_state")?, &replay.state()?)?;
    for (number, step) in scenario.list("ops")?.iter().enumerate() {
        let mut run = || {
            let step = Fields::of(step)?;
            pins::report_labelled_deviations(&step);
            let continues = replay.step(&step)?;
            step.check_all_read()?;
            Ok::<_, String>(continues)
        };
        let continues =
            run().map_err(|error| format!("step {} ({}): {error}", number + 1, step["op"]))?;
        if !continues {
            break;
        }
    }
    Ok(if has_deviation { Outcome::Deviated } else { Outcome::MatchesKafka })
}

struct Replay {
    voter_sets: Vec<VoterSet>,
    log: Log,
    control_log: ControlLog,
    gauges: Gauges,
}

/// Kafka's metrics `ignored-static-voters` and `number-of-voters`. Loading a snapshot without
/// voters does not update them.
struct Gauges {
    ignores_static_voters: bool,
    voters: usize,
}

impl Gauges {
    fn on_records(&mut self, records: &[ControlRecord], has_static_voters: bool) {
        for record in records {
            if let ControlRecord::Voters(voters) = record {
                self.voters = voters.len();
                self.ignores_static_voters |= has_static_voters;
            }
        }
    }

    fn on_truncation(&mut self, control_log: &ControlLog) {
        self.voters = control_log.voters().len();
        self.ignores_static_voters &= control_log.voters_offset().is_some();
    }
}

/// A batch: control records, or a count of data records.
#[derive(Clone)]
enum BatchContent {
    Data(i64),
    Control(Vec<Record>),
}

/// A record that can be passed to the state machine, or one that the reader rejects.
#[derive(Clone)]
enum Record {
    Valid(ControlRecord),
    Rejected,
}

/// A batch in the log.
#[derive(Clone)]
struct StoredBatch {
    base_offset: i64,
    content: BatchContent,
}

impl StoredBatch {
    fn last_offset(&self) -> i64 {
        let count = match &self.content {
            BatchContent::Data(count) => *count,
            BatchContent::Control(records) => i64::try_from(records.len()).expect("a small number"),
        };
        self.base_offset + count - 1
    }
}

/// The batches and snapshots of a log. The vectors give its start and end offsets.
#[derive(Default)]
struct Log {
    batches: Vec<StoredBatch>,
    snapshots: BTreeMap<OffsetAndEpoch, Vec<BatchContent>>,
    start_offset: i64,
    end_offset: i64,
    latest_snapshot: Option<OffsetAndEpoch>,
}

impl Log {
    fn update_offsets(&mut self, log: &Value) -> Result<(), String> {
        let log = Fields::of(log)?;
        self.start_offset = log.integer("start_offset")?;
        self.end_offset = log.integer("end_offset")?;
        log.value("last_fetched_epoch")?;
        self.latest_snapshot = match log.value("latest_snapshot_id")? {
            Value::Null => None,
            id => Some(snapshot_id(&Fields::of(id)?)?),
        };
        log.check_all_read()
    }
}

impl Replay {
    fn voter_set_index(&self, voters: &VoterSet) -> Option<usize> {
        self.voter_sets.iter().position(|set| set == voters)
    }

    fn state(&self) -> Result<Value, String> {
        let control_log = &self.control_log;
        let ignores = self.gauges.ignores_static_voters && control_log.voters_offset().is_some();
        check_eq("ignores static voters", &ignores, &control_log.ignores_static_voters())?;
        Ok(json!({
            "next_offset": control_log.next_offset(),
            "last_voter_set": self.voter_set_index(control_log.voters()),
            "last_voter_set_offset": control_log.voters_offset(),
            "last_kraft_version": control_log.kraft_version().level(),
            "ignored_static_voters": self.gauges.ignores_static_voters,
            "number_of_voters": self.gauges.voters,
        }))
    }

    /// Runs a step. Returns whether the scenario continues.
    fn step(&mut self, step: &Fields<'_>) -> Result<bool, String> {
        let op = step.string("op")?;
        // Kafka's result and error. The step's field `rewound` has the values that apply if
        // truncation lowers `next_offset`, as it does in the crate.
        let (kafka_result, kafka_error) = (step.value("result")?, step.value("error")?);
        let expect_fixed = step.find("rewound").map(Fields::of).transpose()?;
        let (result, error) = match &expect_fixed {
            Some(expect_fixed) => (expect_fixed.value("result")?, expect_fixed.value("error")?),
            None => (kafka_result, kafka_error),
        };
        let kafka_state = step.find("state");
        let state = step.find("state_rewound").or(kafka_state);
        let after_error = step.find("state_after_error");
        step.find("state_rewound_after_error").or(after_error);
        if let Some(log) = step.find("log") {
            self.change_log(op, step, result)?;
            self.log.update_offsets(log)?;
            return Ok(true);
        }
        let response = self.query(op, step)?;
        let expected = error.as_str().map_or_else(|| result.to_string(), str::to_owned);
        let actual = match &response {
            Ok(value) => value.to_string(),
            // Any error matches, because its type depends on the log reader.
            Err(_) if op == "update_state" && error.is_string() => expected.clone(),
            Err(name) => name.clone(),
        };
        check_eq("response", &expected, &actual)?;
        if op == "update_state" && response.is_err() {
            return Ok(false);
        }
        if let Some(state) = state {
            check_eq("state", state, &self.state()?)?;
        }
        Ok(true)
    }

    fn change_log(&mut self, op: &str, step: &Fields<'_>, result: &Value) -> Result<(), String> {
        match op {
            "append" => {
                let mut base_offset = self.log.end_offset;
                step.integer::<i32>("epoch")?;
                for content in self.contents(step.list("batches")?)? {
                    let stored = StoredBatch { base_offset, content };
                    base_offset = stored.last_offset() + 1;
                    self.log.batches.push(stored);
                }
            }
            "create_snapshot" => {
                let contents = self.contents(step.list("batches")?)?;
                self.log.snapshots.insert(snapshot_id_of(step)?, contents);
            }
            "update_high_watermark" => {
                step.integer::<i64>("offset")?;
            }
            "log_truncate_to" => {
                let offset: i64 = step.integer("offset")?;
                self.log.batches.retain(|batch| batch.last_offset() < offset);
            }
            "log_truncate_to_latest_snapshot" => {
                if *result == json!(true) {
                    self.log.batches.clear();
                }
            }
            "log_delete_before_snapshot" => {
                let id = snapshot_id_of(step)?;
                self.log.batches.retain(|batch| batch.last_offset() >= id.offset);
            }
            _ => return Err(String::from("unknown operation")),
        }
        Ok(())
    }

    fn query(&mut self, op: &str, step: &Fields<'_>) -> Result<Result<Value, String>, String> {
        let illegal_argument = |_| String::from("ILLEGAL_ARGUMENT");
        Ok(match op {
            "update_state" => self.update_state().map(|()| Value::Null),
            "truncate_new_entries" => {
                self.control_log.truncate_to(step.integer("end_offset")?);
                self.gauges.on_truncation(&self.control_log);
                Ok(Value::Null)
            }
            "truncate_old_entries" => {
                let start_offset: i64 = step.integer("start_offset")?;
                self.control_log.on_snapshot(start_offset.saturating_add(1));
                Ok(Value::Null)
            }
            "voter_set_at_offset" => {
                let voters = self.control_log.voters_at(step.integer("offset")?);
                voters
                    .map(|voters| json!(voters.and_then(|voters| self.voter_set_index(voters))))
                    .map_err(illegal_argument)
            }
            "kraft_version_at_offset" => {
                let version = self.control_log.kraft_version_at(step.integer("offset")?);
                version.map(|version| json!(version.level())).map_err(illegal_argument)
            }
            _ => return Err(String::from("unknown operation")),
        })
    }

    /// Executes the log and snapshot reads that the state machine requests.
    fn update_state(&mut self) -> Result<(), String> {
        loop {
            let (start, end) = (self.log.start_offset, self.log.end_offset);
            match self.control_log.next_read(self.log.latest_snapshot, start, end) {
                NextRead::Nothing => return Ok(()),
                NextRead::Snapshot(id) => {
                    let contents = &self.log.snapshots[&id];
                    let first = contents.first();
                    let header = ControlRecord::SnapshotHeader {
                        last_contained_log_timestamp: Timestamp::from_millis(0),
                    };
                    if !matches!(first, Some(BatchContent::Control(records)) if matches!(records.first(),
                        Some(Record::Valid(record)) if *record == header))
                    {
                        return Err(String::from("no header"));
                    }
                    let mut records = Vec::new();
                    for content in contents {
                        if let BatchContent::Control(batch_records) = content {
                            records.extend(control_records(batch_records)?);
                        }
                    }
                    self.gauges.on_records(&records, !self.control_log.static_voters().is_empty());
                    let loaded = self.control_log.load_snapshot(id.offset, records);
                    loaded.map_err(|error| error.to_string())?;
                }
                NextRead::Log { from } => {
                    let batch = self.log.batches.iter().find(|batch| batch.last_offset() >= from);
                    let batch = batch.ok_or_else(|| format!("no batch at {from}"))?;
                    let read = match &batch.content {
                        BatchContent::Data(_) => {
                            self.control_log.on_data(batch.base_offset, batch.last_offset())
                        }
                        BatchContent::Control(records) => {
                            let records = control_records(records)?;
                            self.gauges
                                .on_records(&records, !self.control_log.static_voters().is_empty());
                            self.control_log.on_control_batch(batch.base_offset, &records)
                        }
                    };
                    read.map_err(|error| error.to_string())?;
                }
            }
        }
    }

    fn contents(&self, batches: &[Value]) -> Result<Vec<BatchContent>, String> {
        let content = |value| {
            let batch = Fields::of(value)?;
            let content = if batch.boolean("control")? {
                let records = batch.list("records")?.iter().map(|record| self.record(record));
                BatchContent::Control(records.collect::<Result<_, _>>()?)
            } else {
                BatchContent::Data(batch.integer("count")?)
            };
            batch.check_all_read()?;
            Ok(content)
        };
        batches.iter().map(content).collect()
    }

    fn record(&self, value: &Value) -> Result<Record, String> {
        let record = Fields::of(value)?;
        let control_record = match record.string("type")? {
            "LEADER_CHANGE" => Some(ControlRecord::LeaderChange(LeaderChange {
                leader_id: record.integer("leader_id")?,
                ..LeaderChange::default()
            })),
            "KRAFT_VERSION" => {
                let version = KRaftVersion::from_level(record.integer("kraft_version")?);
                version.ok().map(ControlRecord::KRaftVersion)
            }
            "KRAFT_VOTERS" => {
                let voters = self.voter_sets[record.integer::<usize>("voters")?].clone();
                Some(ControlRecord::Voters(voters))
            }
            "SNAPSHOT_HEADER" => Some(ControlRecord::SnapshotHeader {
                last_contained_log_timestamp: Timestamp::from_millis(0),
            }),
            "SNAPSHOT_FOOTER" => Some(ControlRecord::SnapshotFooter),
            "COMMIT" => None,
            other => return Err(format!("unknown type {other}")),
        };
        record.check_all_read()?;
        Ok(control_record.map_or(Record::Rejected, Record::Valid))
    }
}

fn control_records(records: &[Record]) -> Result<Vec<ControlRecord>, String> {
    let record = |record: &Record| match record {
        Record::Valid(record) => Ok(record.clone()),
        Record::Rejected => Err(String::from("not a record of the quorum")),
    };
    records.iter().map(record).collect()
}

fn snapshot_id_of(step: &Fields<'_>) -> Result<OffsetAndEpoch, String> {
    snapshot_id(&step.object("id")?)
}

fn snapshot_id(id: &Fields<'_>) -> Result<OffsetAndEpoch, String> {
    let snapshot_id = OffsetAndEpoch::new(id.integer("offset")?, id.integer("epoch")?);
    id.check_all_read()?;
    Ok(snapshot_id)
}
