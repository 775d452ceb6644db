//! Recognises the steps in which the crate fixes a Kafka defect.
//!
//! The vectors have only Kafka's outputs, so from such a step on the crate's outputs are pinned:
//! compared with a stored copy of its earlier outputs. A step may differ if it triggers a defect
//! and its scenario has the defect's label, if one exists. Both conditions depend only on the
//! vector.
//!
//! In the vectors, `order` lists the members of a classic group, a `held` write stays uncommitted,
//! and `sweep` is the periodic expiration of offsets and empty groups.

use super::kafka::KafkaState;
use crate::group_deviations::{
    INHERITED_SETTING, array_items, inherits_setting, is_static_rejoin, uncommitted,
};
use serde_json::Value;

/// A step as Kafka has executed it.
pub(super) struct Step<'a> {
    pub(super) labels: &'a [Value],
    /// The steps of the scenario up to this one, which is the last.
    pub(super) steps: &'a [Value],
    pub(super) before: &'a KafkaState,
    pub(super) after: &'a KafkaState,
}

impl<'a> Step<'a> {
    /// Returns the name of the Kafka defect that allows the crate to differ in this step.
    pub(super) fn defect(&self) -> Option<&'a str> {
        let mut labels = self.labels.iter().filter_map(Value::as_str);
        labels.find(|label| self.triggers(label)).or_else(|| self.unlabelled_defect())
    }

    /// If a fix changes only the error code of the step's single response, returns the name of the
    /// fix and the new error.
    pub(super) fn fixed_error(&self) -> Option<(&'static str, &'static str)> {
        let (step, group) = (self.step(), self.group());
        let earlier = || self.steps.iter().map(|it| &it["expect"]["groups"][self.group_id()]);
        let was_in_consumer_group = earlier().any(|it| it["members"][self.member_id()].is_object());
        if group["type"] != "classic" {
            None
        } else if self.is_op("sync") && self.has_error("INCONSISTENT_GROUP_PROTOCOL") {
            let has_other_protocol =
                step["protocol_name"] != group["protocol"] && was_in_consumer_group;
            has_other_protocol.then_some(("sync_crosses_downgrade", "REBALANCE_IN_PROGRESS"))
        } else if self.is_op("consumer_heartbeat") && self.has_error("GROUP_ID_NOT_FOUND") {
            let may_join = group["state"] == "Empty" || group["protocol_type"] == "consumer";
            (step["member_epoch"].as_i64() > Some(0) && may_join)
                .then_some(("heartbeat_crosses_downgrade", "UNKNOWN_MEMBER_ID"))
        } else {
            None
        }
    }

    fn unlabelled_defect(&self) -> Option<&'static str> {
        let (step, group) = (self.step(), self.group());
        let sender = &group["members"][self.member_id()];
        let joins = self.is_op("consumer_heartbeat") && step["member_epoch"] == 0;
        let joins_as_static = joins && step["instance_id"].is_string();
        let is_member =
            sender.is_object() || array_items(&group["order"]).any(|it| it == self.member_id());
        let has_instance_id = sender["instance_id"] == step["instance_id"];
        let has_protocol =
            array_items(&sender["classic"]["protocols"]).any(|it| *it == step["protocol_name"]);
        let types = self.steps.iter().map(|it| &it["expect"]["groups"][self.group_id()]["type"]);
        let was_downgraded = types.rev().skip(1).any(|it| it == "consumer");
        let rules = [
            ("time_out_of_former_protocol", self.stale_join_timer_fires()),
            (
                "static_member_refused_for_itself",
                joins_as_static && has_instance_id && self.has_error("UNRELEASED_INSTANCE_ID"),
            ),
            ("partitions_without_owner", joins_as_static && is_member && !has_instance_id),
            (
                "regex_matches_nothing",
                self.is_op("resolve") && self.target_has_unsubscribed_topic(),
            ),
            (
                "sync_crosses_upgrade",
                self.is_op("sync") && has_protocol && self.has_error("INCONSISTENT_GROUP_PROTOCOL"),
            ),
            (
                "sync_for_a_lost_generation",
                self.is_op("sync")
                    && step["protocol_name"].is_string()
                    && array_items(&sender["classic"]["protocols"]).count() == 1
                    && self.has_error("INCONSISTENT_GROUP_PROTOCOL"),
            ),
            (
                "upgrade_frees_partitions_in_use",
                joins && was_downgraded && group["state"] == "PreparingRebalance",
            ),
            ("generation_before_downgrade_commits", self.follows_uncommitted_downgrade()),
            (INHERITED_SETTING, joins_as_static && inherits_setting(step, &step["expect"])),
        ];
        rules.into_iter().find_map(|(rule, applies)| applies.then_some(rule))
    }

    /// Whether Kafka's target assignment keeps a topic for a member that does not subscribe to the
    /// topic.
    fn target_has_unsubscribed_topic(&self) -> bool {
        let is_stale = |member: &Value| {
            let Some(regex) = member["regex"].as_str() else { return false };
            let regex = regex::Regex::new(&format!("^(?:{regex})$")).expect("Kafka accepted it");
            let created = self.steps.iter().filter(|step| step["op"] == "create_topic");
            let assigned = created.filter(|it| is_non_empty(&member["target"][string(&it["id"])]));
            assigned.map(|it| string(&it["topic"])).any(|topic| {
                !regex.is_match(topic) && array_items(&member["topics"]).all(|name| name != topic)
            })
        };
        let groups = self.after.groups.values();
        groups.filter(|it| it["epoch"] == it["assignment_epoch"]).flat_map(members).any(is_stale)
    }

    /// Whether a static member has rejoined since a downgrade whose write is still uncommitted.
    fn follows_uncommitted_downgrade(&self) -> bool {
        let downgrades = |step: &&Value| {
            let mut groups = step["expect"]["groups"].as_object().into_iter().flatten();
            step["write"] == "held"
                && groups.any(|(_, it)| it["type"] == "classic" && it["protocol"].is_string())
        };
        uncommitted(self.steps).iter().skip_while(|it| !downgrades(it)).any(is_static_rejoin)
    }

    fn triggers(&self, label: &str) -> bool {
        self.triggers_migration_defect(label)
            || self.triggers_classic_defect(label)
            || self.triggers_consumer_defect(label)
    }

    /// Whether the step triggers the protocol migration defect `label`.
    fn triggers_migration_defect(&self, label: &str) -> bool {
        let group = self.group();
        let tries_upgrade = self.is_op("consumer_heartbeat")
            && self.step()["member_epoch"] == 0
            && is_non_empty(&group["order"]);
        let upgrades = tries_upgrade && self.writes(GROUP_METADATA_KEY_PREFIX);
        match label {
            "downgrade_without_leader"
            | "downgrade_answers_generation_0"
            | "downgrade_keeps_stale_assignment" => {
                self.is_op("join")
                    && is_non_empty(&group["members"])
                    && self.writes(GROUP_METADATA_KEY_PREFIX)
            }
            "upgrade_fails_in_first_rebalance"
            | "upgrade_fails_for_new_protocol"
            | "upgrade_fails_for_shared_partition" => {
                tries_upgrade && !upgrades && self.has_error("UNKNOWN_SERVER_ERROR")
            }
            "refused_upgrade_ends_rebalance" => {
                tries_upgrade && !upgrades && has_waiting_member(group)
            }
            "upgrade_frees_partitions_in_use" => {
                upgrades && (group["state"] != "Stable" || self.awaits_sync() || self.was_loaded())
            }
            "upgrade_keeps_unfinished_assignment" => upgrades && !self.adds_member(),
            "nobody_makes_the_target" => {
                let sends_no_consumer_heartbeat =
                    |member: &Value| member["classic"].is_object() || member["epoch"] == -2;
                self.is_op("heartbeat")
                    && group["type"] == "consumer"
                    && members(group).all(sends_no_consumer_heartbeat)
            }
            "time_out_of_former_protocol" => {
                let mut deadlines = self.before.stale_timers.values();
                deadlines.any(|at| at.as_i64() <= self.step()["now_ms"].as_i64())
            }
            "classic_session_after_load" => {
                (self.is_op("advance") || self.is_op("consumer_heartbeat"))
                    && self.was_loaded()
                    && self.has_member(|member| member["classic"].is_object())
                    || self.is_op("load") && self.step()["expect_fixed"].is_null()
            }
            "join_forgets_empty_group" => {
                let is_empty = group["type"] == "consumer" && group["state"] == "Empty";
                self.is_op("join") && self.step()["member_id"] != "" && is_empty
            }
            "load_forgets_rebalance_of_downgrade" => {
                self.is_op("load")
                    && self.after.groups.values().any(|it| is_non_empty(&it["order"]))
            }
            "one_record_fails_the_load" | "classic_tombstone_removes_any_group" => {
                self.is_op("load")
            }
            _ => false,
        }
    }

    /// Whether the step triggers the classic group defect `label`.
    fn triggers_classic_defect(&self, label: &str) -> bool {
        let joins = || self.steps.iter().filter(|step| step["op"] == "join");
        let mut groups = self.before.groups.values();
        match label {
            "duplicate_protocol_name" => joins().any(|join| {
                let names: Vec<_> = array_items(&join["protocols"]).map(|it| &it["name"]).collect();
                (1..names.len()).any(|index| names[..index].contains(&names[index]))
            }),
            "no_rebalance_time_out" => {
                joins().any(|join| join["rebalance_timeout_ms"].as_i64() <= Some(0))
            }
            "refused_join_creates_group" => {
                self.has_error("INCONSISTENT_GROUP_PROTOCOL")
                    && self.writes(GROUP_METADATA_KEY_PREFIX)
            }
            "refused_member_holds_rebalance" | "full_group_refuses_static_member" => {
                self.group()["type"] == "classic" && self.has_error("GROUP_MAX_SIZE_REACHED")
            }
            "request_never_answered" => {
                let (group, member) = (self.group(), &self.step()["member_id"]);
                let waits = |list: &str| array_items(&group[list]).any(|waiting| waiting == member);
                self.is_op("join") && waits("awaiting_join")
                    || self.is_op("sync") && waits("awaiting_sync")
                    || self.is_op("leave") && is_non_empty(&group["awaiting_sync"])
            }
            "replaced_member_stays_pending_sync" => {
                joins().any(|join| join["group_instance_id"].is_string())
                    && (self.is_op("sync") && self.awaits_sync()
                        || self.is_op("advance") && self.is_timer_due("sync/"))
            }
            "initial_delay_cut_short" | "joiner_flag_outlives_rebalance" => {
                let is_initial =
                    |it: &Value| it["state"] == "PreparingRebalance" && it["protocol"].is_null();
                self.is_op("advance") && groups.any(is_initial)
            }
            "first_write_refused" => {
                self.is_op("advance")
                    && joins().any(has_failed_write)
                    && groups.any(|it| it["type"] == "classic")
            }
            "deleted_group_forgets_pending_members" => {
                self.is_op("sweep") && groups.any(|group| is_non_empty(&group["pending_join"]))
            }
            "member_without_session" => self.is_op("commit") && groups.any(has_waiting_member),
            _ => false,
        }
    }

    /// Whether the step triggers the consumer group or offset defect `label`.
    fn triggers_consumer_defect(&self, label: &str) -> bool {
        let step = self.step();
        let sender = &self.group()["members"][self.member_id()];
        let is_unrevoked = |member: &Value| member["state"] == "UNREVOKED_PARTITIONS";
        match label {
            "former_epoch_forgotten" => self.has_error("FENCED_MEMBER_EPOCH"),
            "session_timeout_lost_with_failed_write"
            | "rebalance_timeout_lost_with_failed_write" => {
                has_failed_write(step) && self.has_member(|_| true)
            }
            // The vectors list the rebalance timer only if its member has partitions to revoke.
            "rebalance_timeout_of_failed_write" => {
                self.is_op("advance")
                    && self.steps.iter().any(has_failed_write)
                    && self.has_member(|_| true)
            }
            "rebalance_timeout_of_absent_static_member" => {
                self.is_op("advance") && self.has_member(|it| is_unrevoked(it) && it["epoch"] == -2)
            }
            "rebalance_timeout_renewed" => self.is_op("consumer_heartbeat") && is_unrevoked(sender),
            "partitions_without_owner" => {
                step["member_epoch"] == 0 && step["instance_id"].is_string() && !sender.is_null()
            }
            "consumer_expiry_by_commit_age" | "regex_not_resolved" => self.is_op("sweep"),
            _ => false,
        }
    }

    /// Whether the `join` timer of a previous classic group fires on an empty group, an unlabelled
    /// case of the defect `time_out_of_former_protocol`. Kafka bumps the generation and then fails,
    /// so it writes no record.
    fn stale_join_timer_fires(&self) -> bool {
        let has_bumped_generation = |(id, before): (&String, &Value)| {
            let after = self.after.group(id);
            [before, after].iter().all(|group| group["state"] == "Empty")
                && before["generation"] != after["generation"]
        };
        self.is_op("advance") && self.before.groups.iter().any(has_bumped_generation)
    }

    fn step(&self) -> &Value {
        self.steps.last().expect("the steps include the current step")
    }

    fn is_op(&self, op: &str) -> bool {
        self.step()["op"] == op
    }

    fn was_loaded(&self) -> bool {
        self.steps.iter().any(|step| step["op"] == "load")
    }

    fn group_id(&self) -> &str {
        string(&self.step()["group_id"])
    }

    fn member_id(&self) -> &str {
        string(&self.step()["member_id"])
    }

    /// The group of the request, before the step.
    fn group(&self) -> &Value {
        self.before.group(self.group_id())
    }

    /// Whether a member of the request's group has yet to send its `SyncGroup`.
    fn awaits_sync(&self) -> bool {
        self.before.timers.contains_key(&format!("sync/{}", self.group_id()))
    }

    /// Whether the request is from a dynamic member, or from a static member with a new instance
    /// id.
    fn adds_member(&self) -> bool {
        let members = members(self.after.group(self.group_id())).count();
        self.step()["instance_id"].is_null()
            || members > array_items(&self.group()["order"]).count()
    }

    /// Whether a timer of this kind is due in the step.
    fn is_timer_due(&self, kind: &str) -> bool {
        let now = self.step()["now_ms"].as_i64();
        self.before.timers.iter().any(|(name, at)| name.starts_with(kind) && at.as_i64() <= now)
    }

    /// Whether a consumer group had a member that matches the predicate before the step.
    fn has_member(&self, predicate: impl Fn(&Value) -> bool) -> bool {
        self.before.groups.values().flat_map(members).any(predicate)
    }

    fn has_error(&self, error: &str) -> bool {
        array_items(&self.step()["expect"]["answers"]).any(|response| response["error"] == error)
    }

    /// Whether Kafka writes, or tries to write, a record with this key prefix.
    fn writes(&self, key: &str) -> bool {
        let expect = &self.step()["expect"];
        let mut records =
            array_items(&expect["records"]).chain(array_items(&expect["refused_records"]));
        records.any(|record| record["key"].as_str().is_some_and(|it| it.starts_with(key)))
    }
}

/// The key prefix of a classic group's `GroupMetadata` record.
const GROUP_METADATA_KEY_PREFIX: &str = "0002";

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The members of a consumer group.
fn members(group: &Value) -> impl Iterator<Item = &Value> {
    group["members"].as_object().into_iter().flat_map(serde_json::Map::values)
}

/// Whether a list or a map has entries.
fn is_non_empty(value: &Value) -> bool {
    array_items(value).next().is_some() || value.as_object().is_some_and(|map| !map.is_empty())
}

/// Whether a write of the step failed.
fn has_failed_write(step: &Value) -> bool {
    is_non_empty(&step["expect"]["refused_records"])
}

fn has_waiting_member(group: &Value) -> bool {
    is_non_empty(&group["awaiting_join"]) || is_non_empty(&group["awaiting_sync"])
}
