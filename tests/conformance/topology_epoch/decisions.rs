//! Single decisions: whether a heartbeat response requests a topology description, the backoff
//! after a push, plugin call results, and describe statuses.

use super::{description_epochs, error, optional_stored_epoch, optional_topology_epoch};
use crate::fields::{Fields, check_eq, integer};
use crate::runner::Outcome;
use crate::topology_backoff::{NoJitter, window, without_jitter};
use crate::value::optional_string;
use kafka_coordination::topology::{
    self, Backoff, DELETE_FAILED, Describe, Described, DescriptionStatus, Ending, Fencing,
    GetEnding, Groups, Heartbeat, Life, Plugin, SetOutcome, StreamsGroup, TopologyConfig,
    TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic};

/// The group id for scenarios that specify none.
const GROUP: &str = "g";

/// A shard in which every group id resolves to this streams group.
struct SingleGroupShard(StreamsGroup);

impl Groups for SingleGroupShard {
    fn latest(&self, _: &str) -> Option<StreamsGroup> {
        Some(self.0)
    }

    fn committed(&self, _: &str) -> Option<StreamsGroup> {
        Some(self.0)
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        true
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

/// Creates a manager with the config of these vectors and a loaded shard.
fn manager(has_plugin: bool) -> TopologyManager {
    let plugin = if has_plugin { Plugin::Present(Fencing::Tokens) } else { Plugin::Absent };
    let config = TopologyConfig::default().with_plugin(plugin).with_backoff(without_jitter());
    let mut manager = TopologyManager::new(config);
    manager.loaded(0, Monotonic::from_millis(0)).expect("it was not loaded");
    manager
}

/// Checks whether a heartbeat requests a description, first with the pure functions and then with a
/// manager.
pub(super) fn description_request(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let now = Monotonic::from_millis(scenario.integer("now_ms")?);
    let statuses = match scenario.value("status")?.as_array() {
        Some(list) => list.iter().map(|status| integer(&status["code"])).collect(),
        None => Ok(Vec::new()),
    }?;
    let group = StreamsGroup {
        current: optional_topology_epoch(scenario.value("current_topology_epoch")?)?,
        belief: description_epochs(scenario)?,
        life: Life::Live,
    };
    let heartbeat = Heartbeat {
        group_id: GROUP,
        version: scenario.integer("api_version")?,
        member_epoch: scenario.integer("member_epoch")?,
        error: error(scenario.string("error")?)?,
        statuses: &statuses,
        current: group.current,
        belief: group.belief,
    };
    let window_before = window(scenario.value("backoff_before")?)?;
    let has_plugin = scenario.boolean("plugin_present")?;
    let expect = scenario.object("expect")?;
    let expected =
        (expect.boolean("topology_description_required")?, window(expect.value("backoff_after")?)?);
    expect.check_all_read()?;

    let mut backoff = Backoff::new(without_jitter(), 0);
    if let Some(window_before) = window_before {
        backoff.insert(GROUP.into(), window_before);
    }
    let wanted_epoch = heartbeat.wanted().filter(|_| has_plugin);
    let is_requested = wanted_epoch
        .is_some_and(|epoch| backoff.arm_if_not_active(GROUP, epoch.get(), &mut NoJitter, now));
    check_eq("pure functions", &expected, &(is_requested, backoff.get(GROUP).copied()))?;

    let mut state = manager(has_plugin).export().expect("no effect is pending");
    state.push_windows.extend(window_before.map(|window_before| (GROUP.into(), window_before)));
    let config = manager(has_plugin).config().clone();
    let mut manager = TopologyManager::import(config, &state).map_err(|it| it.to_string())?;
    let is_requested = manager.heartbeat(&heartbeat, &SingleGroupShard(group), &mut NoJitter, now);
    check_eq("manager", &expected, &(is_requested, manager.push_window(GROUP).copied()))?;
    Ok(Outcome::MatchesKafka)
}

pub(super) fn backoff_after_push(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let now = Monotonic::from_millis(scenario.integer("now_ms")?);
    let pushed =
        optional_topology_epoch(scenario.value("pushed_epoch")?)?.ok_or("a push without epoch")?;
    let write_result = match optional_string(scenario.value("write_error")?)? {
        None => Ok(()),
        Some(name) => Err(error(name)?),
    };
    let mut backoff = Backoff::new(without_jitter(), 0);
    if let Some(before) = window(scenario.value("backoff_before")?)? {
        backoff.insert(GROUP.into(), before);
    }
    let expect = scenario.object("expect")?;
    check_eq("error passed on", &expect.boolean("error_passed_on")?, &write_result.is_err())?;
    topology::settle(&mut backoff, GROUP, pushed, write_result, &mut NoJitter, now);
    let after = backoff.get(GROUP).copied();
    check_eq("window", &window(expect.value("backoff_after")?)?, &after)?;
    expect.check_all_read()?;
    Ok(Outcome::MatchesKafka)
}

/// Returns the result that the broker reports for a plugin call with this behaviour.
fn plugin_result(behaviour: &str) -> Result<Ending, String> {
    let failed = |message: &str| Ending::Failed(Some(message.into()));
    Ok(match behaviour {
        "success" => Ending::Done,
        "permanent_failure" => Ending::Refused(Some("too large".into())),
        "wrapped_permanent_failure" => Ending::Refused(Some("wrapped too large".into())),
        "transient_failure" => failed("try later"),
        "other_failure" => failed("backend offline"),
        "other_failure_without_message" => Ending::Failed(None),
        "wrapped_other_failure" => failed("wrapped offline"),
        "wrapper_without_cause" => Ending::FailedWithoutCause,
        "synchronous_throw" | "synchronous_throw_permanent" | "null_future" => Ending::NotCalled,
        other => return Err(format!("unknown behaviour {other}")),
    })
}

pub(super) fn plugin_outcome(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let behaviour = optional_string(scenario.value("plugin_behaviour")?)?;
    // Without a plugin, no description is ever stored, and a deletion succeeds trivially.
    let (set_result, delete_result) = match behaviour {
        None => (Ending::NotCalled, Ending::Done),
        Some(behaviour) => (plugin_result(behaviour)?, plugin_result(behaviour)?),
    };
    let expect = scenario.object("expect")?;

    let (kind, message) = match set_result.of_set() {
        SetOutcome::Stored => ("success", None),
        SetOutcome::Permanent(message) => ("permanent", message),
        SetOutcome::Transient(message) => ("transient", message),
    };
    let expected = expect.object("set")?;
    let expected_set = (expected.string("kind")?, optional_string(expected.value("message")?)?);
    check_eq("set", &expected_set, &(kind, message.as_deref()))?;
    expected.check_all_read()?;

    let actual = if delete_result.is_done() {
        (ErrorCode::None, None)
    } else {
        (ErrorCode::GroupDeletionFailed, Some(DELETE_FAILED))
    };
    let expected = expect.object("delete")?;
    let expected_delete =
        (error(expected.string("error")?)?, optional_string(expected.value("message")?)?);
    check_eq("delete", &expected_delete, &actual)?;
    expected.check_all_read()?;
    expect.check_all_read()?;
    Ok(Outcome::MatchesKafka)
}

pub(super) fn describe(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let described = Described {
        is_requested: true,
        error: error(scenario.string("group_error")?)?,
        current: optional_topology_epoch(scenario.value("topology_epoch")?)?,
        stored: optional_stored_epoch(scenario.value("stored_description_topology_epoch")?)?,
    };
    let has_plugin = scenario.boolean("plugin_present")?;
    let behaviour = optional_string(scenario.value("plugin_behaviour")?)?;
    let expect = scenario.object("expect")?;

    let (was_called, status) = match manager(has_plugin).describe(&described) {
        Describe::Answer(status) => (false, status),
        Describe::Ask(_) => {
            let result = match behaviour.ok_or("the plugin must not be called")? {
                "success" => GetEnding::Found,
                "returns_null_value" => GetEnding::Missing,
                _ => GetEnding::Failed,
            };
            (true, result.status())
        }
    };
    check_eq("plugin called", &expect.boolean("plugin_called")?, &was_called)?;
    check_eq("status", &expect.integer("status_code")?, &status.code())?;
    check_eq("name", &expect.string("topology_description_status")?, &status.name())?;
    let is_present = status == DescriptionStatus::Available;
    check_eq("description", &expect.boolean("description_present")?, &is_present)?;
    expect.check_all_read()?;
    Ok(Outcome::MatchesKafka)
}
