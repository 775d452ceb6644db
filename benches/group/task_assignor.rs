//! The sticky task assignor: two members per process, four stateful tasks per member in four
//! subtopologies, and one standby replica.

use criterion::Criterion;
use kafka_coordination::group::streams::assignor::{
    StickyTaskAssignor, SubtopologySpec, TaskAssignor, TaskGroupSpec, TaskMemberSpec,
};
use std::hint::black_box;

use crate::timing::measure;

pub(crate) fn bench(criterion: &mut Criterion) {
    for size in [10, 500] {
        let subtopologies = ["0", "1", "2", "3"].map(|id| SubtopologySpec::new(id, size, true));
        let ids = (0..size).map(|n| (format!("member-{n:05}"), format!("process-{:05}", n / 2)));
        let ids: Vec<_> = ids.collect();
        let new_members: Vec<_> =
            ids.iter().map(|(id, process)| TaskMemberSpec::new(id, process)).collect();
        let mut first_assignment = TaskGroupSpec::new(&subtopologies, &new_members);
        first_assignment.standby_replicas = 1;

        let target = StickyTaskAssignor.assign(&first_assignment).expect("there are members");
        let mut remaining = new_members[..new_members.len() - 1].to_vec();
        for (index, member) in remaining.iter_mut().enumerate() {
            (member.active, member.standby) = (target.active(index), target.standby(index));
        }
        let mut after_leave = first_assignment;
        after_leave.members = &remaining;

        for (case_name, group) in
            [("first assignment", first_assignment), ("one member left", after_leave)]
        {
            let case = || _ = black_box(StickyTaskAssignor.assign(black_box(&group)));
            measure(criterion, &format!("sticky/{case_name}/{size}"), case);
        }
    }
}
