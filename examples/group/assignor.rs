//! An assignor of the host's own, which saves traffic between racks.

use kafka_coordination::group::assignor::{
    Assignor, AssignorError, GroupAssignment, GroupSpec, Racks, UniformAssignor,
};

/// Gives each partition to a subscriber in a rack of its replicas if there is one, and among those
/// to the one with the fewest partitions. It is not sticky, and racks count more than balance.
pub(crate) struct RackAssignor;

impl Assignor for RackAssignor {
    fn name(&self) -> &'static str {
        "rack"
    }

    /// For a caller that knows no racks. The coordinator calls the other method.
    fn assign(&self, group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
        UniformAssignor.assign(group)
    }

    fn assign_with_racks(
        &self,
        group: &GroupSpec<'_>,
        racks: &Racks<'_>,
    ) -> Result<GroupAssignment, AssignorError> {
        let mut assigned = vec![Vec::new(); group.members.len()];
        for (topic_index, topic) in (0..).zip(group.topics) {
            let has_topic = |member: &usize| group.members[*member].topics.contains(&topic_index);
            for partition in 0..topic.partitions.unwrap_or(0) as i32 {
                let is_remote = |member: usize| {
                    let rack = racks.of_member(member);
                    racks.of_partition(topic.id, partition).all(|it| Some(it) != rack)
                };
                let subscribers = (0..group.members.len()).filter(has_topic);
                let best = subscribers.min_by_key(|&it| (is_remote(it), assigned[it].len()));
                if let Some(member) = best {
                    assigned[member].push((topic_index, partition));
                }
            }
        }
        Ok(GroupAssignment::new(assigned))
    }
}
