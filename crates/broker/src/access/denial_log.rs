//! The limit on logged denials. A client can cause thousands with one request.

use crate::sync::lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

const MAX_DENIALS_PER_WINDOW: u32 = 100;
const WINDOW: Duration = Duration::from_secs(10);

/// A `tracing` layer that drops the denials beyond the limit. It holds the start of the current
/// window, and the denials since then.
#[derive(Debug, Default)]
pub(crate) struct DenialLogLimit(Mutex<Option<(Instant, u32)>>);

impl DenialLogLimit {
    fn admit(&self, now: Instant) -> bool {
        let mut window = lock(&self.0);
        window.take_if(|(start, _)| now.duration_since(*start) >= WINDOW);
        let (_, denials) = window.get_or_insert((now, 0));
        *denials = denials.saturating_add(1);
        *denials <= MAX_DENIALS_PER_WINDOW
    }
}

impl<S: Subscriber> Layer<S> for DenialLogLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let has_field = |name| event.metadata().fields().field(name).is_some();
        !(has_field("operation") && has_field("resource")) || self.admit(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_window_admits_a_limited_number_of_denials() {
        let (limit, start) = (DenialLogLimit::default(), Instant::now());
        let admitted = |now| (0..1_000).filter(|_| limit.admit(now)).count();
        assert_eq!([start, start + WINDOW / 2, start + WINDOW].map(admitted), [100, 0, 100]);
    }
}
