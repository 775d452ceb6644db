//! A `tracing` subscriber that collects the events of the current thread.

use core::cell::RefCell;
use core::fmt::{Debug, Write as _};
use std::sync::Once;
use tracing::field::Field;
use tracing::{Event, Metadata, Subscriber, span};

thread_local! {
    static EVENTS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// The events that `run` emits, each as `LEVEL message field=value ...`.
pub(crate) fn events(run: impl FnOnce()) -> Vec<String> {
    // A scoped subscriber can miss events whose callsite another test's thread has reached first.
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(Collector).unwrap());
    tracing::callsite::rebuild_interest_cache();
    EVENTS.set(Some(Vec::new()));
    run();
    EVENTS.take().unwrap_or_default()
}

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn event(&self, event: &Event<'_>) {
        EVENTS.with_borrow_mut(|events| {
            let Some(events) = events else { return };
            let mut line = event.metadata().level().to_string();
            event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
                "message" => write!(line, " {value:?}").unwrap(),
                name => write!(line, " {name}={value:?}").unwrap(),
            });
            events.push(line);
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
