//! The model's backoff windows: a list by ascending group id.

use super::super::environment::Environment;
use super::Model;
use kafka_coordination::topology::{BackoffWindow, Groups};

/// The epoch of the windows of conversions.
const CONVERSION_EPOCH: i32 = -2;

type Windows = Vec<(Box<str>, BackoffWindow)>;

pub(crate) fn find_window<'a>(
    windows: &'a [(Box<str>, BackoffWindow)],
    group_id: &str,
) -> Option<&'a BackoffWindow> {
    windows.iter().find(|it| *it.0 == *group_id).map(|it| &it.1)
}

impl Model {
    const fn windows(&mut self, epoch: i32) -> &mut Windows {
        if epoch == CONVERSION_EPOCH {
            &mut self.state.conversion_windows
        } else {
            &mut self.state.push_windows
        }
    }

    fn is_backing_off(&mut self, group_id: &str, epoch: i32, environment: &Environment) -> bool {
        find_window(self.windows(epoch), group_id)
            .is_some_and(|it| it.epoch == epoch && it.ends > environment.now)
    }

    pub(super) fn is_conversion_delayed(
        &mut self,
        group_id: &str,
        environment: &Environment,
    ) -> bool {
        self.is_backing_off(group_id, CONVERSION_EPOCH, environment)
    }

    pub(super) fn delay_conversion(&mut self, group_id: &str, environment: &Environment) {
        self.open_window(group_id, CONVERSION_EPOCH, environment);
    }

    /// Returns whether a window was opened: the group exists, and was not backing off.
    pub(super) fn open_window(
        &mut self,
        group_id: &str,
        epoch: i32,
        environment: &Environment,
    ) -> bool {
        !self.is_backing_off(group_id, epoch, environment)
            && self.replace_window(group_id, epoch, environment)
    }

    pub(super) fn extend_window(&mut self, group_id: &str, epoch: i32, environment: &Environment) {
        if find_window(&self.state.push_windows, group_id).is_none_or(|it| it.epoch <= epoch) {
            self.replace_window(group_id, epoch, environment);
        }
    }

    fn replace_window(&mut self, group_id: &str, epoch: i32, environment: &Environment) -> bool {
        let (groups, mut random, now) = environment.arguments();
        if groups.latest(group_id).is_none() {
            return false;
        }
        let backoff = self.settings.backoff;
        let windows = self.windows(epoch);
        let previous = find_window(windows, group_id).filter(|it| it.epoch == epoch);
        let attempts = previous.map_or(0, |it| it.attempts.saturating_add(1));
        let ends = now.saturating_add(backoff.delay_ms(attempts, &mut random).into());
        remove_window(windows, group_id);
        let index = windows.partition_point(|it| *it.0 < *group_id);
        windows.insert(index, (group_id.into(), BackoffWindow { epoch, attempts, ends }));
        true
    }

    pub(super) fn clear_window_of_epoch(&mut self, group_id: &str, epoch: i32) {
        self.state.push_windows.retain(|it| *it.0 != *group_id || it.1.epoch != epoch);
    }

    pub(super) fn clear_push_window(&mut self, group_id: &str) {
        remove_window(&mut self.state.push_windows, group_id);
    }

    pub(super) fn clear_windows(&mut self, group_id: &str) {
        self.clear_push_window(group_id);
        remove_window(&mut self.state.conversion_windows, group_id);
    }
}

fn remove_window(windows: &mut Windows, group_id: &str) {
    windows.retain(|it| *it.0 != *group_id);
}
