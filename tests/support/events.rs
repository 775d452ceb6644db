//! A `tracing` subscriber that collects the events of the current thread.

use core::cell::{Cell, RefCell};
use core::fmt::{Debug, Write as _};
use std::sync::Once;
use tracing::field::Field;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber, span};

/// The field of each event that reports a mistake of the host. It names the missing call.
const HOST_MUST: &str = "host_must";

thread_local! {
    static EVENTS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
    static MAX_LEVEL: Cell<Level> = const { Cell::new(Level::TRACE) };
    static MISTAKES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// The events that `run` emits, each as `LEVEL message field=value ...`.
#[allow(dead_code, reason = "some test targets only look for mistakes")]
pub(crate) fn events(run: impl FnOnce()) -> Vec<String> {
    install();
    EVENTS.set(Some(Vec::new()));
    run();
    EVENTS.take().unwrap_or_default()
}

/// The result of `run`, and its [`events`] from `WARN` upwards. Other events stay disabled.
#[allow(dead_code, reason = "only a simulation cannot afford all events")]
pub(crate) fn warnings<T>(run: impl FnOnce() -> T) -> (T, Vec<String>) {
    install();
    EVENTS.set(Some(Vec::new()));
    let outer = MAX_LEVEL.replace(Level::WARN);
    let result = run();
    MAX_LEVEL.set(outer);
    (result, EVENTS.take().unwrap_or_default())
}

/// The result of `run`, and the field `host_must` of each event that has one, without quotes. Other
/// events stay disabled, so this is cheap enough for a simulation.
#[allow(dead_code, reason = "not every test target looks for mistakes")]
pub(crate) fn host_mistakes<T>(run: impl FnOnce() -> T) -> (T, Vec<String>) {
    install();
    let outer = MISTAKES.replace(Some(Vec::new()));
    let result = run();
    (result, MISTAKES.replace(outer).unwrap_or_default())
}

/// Runs a host that makes all calls that it must. Panics if the crate reports a mistake.
#[allow(dead_code, reason = "not every test target looks for mistakes")]
#[track_caller]
pub(crate) fn without_host_mistakes<T>(run: impl FnOnce() -> T) -> T {
    let (result, mistakes) = host_mistakes(run);
    assert!(mistakes.is_empty(), "the crate reports that the host must call {mistakes:?}");
    result
}

fn install() {
    // A scoped subscriber can miss events whose callsite another test's thread has reached first.
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(Collector).unwrap());
    tracing::callsite::rebuild_interest_cache();
}

struct Collector;

impl Subscriber for Collector {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        // What is enabled differs between threads.
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        EVENTS.with_borrow(Option::is_some) && *metadata.level() <= MAX_LEVEL.get()
            || metadata.fields().field(HOST_MUST).is_some()
    }

    fn event(&self, event: &Event<'_>) {
        MISTAKES.with_borrow_mut(|mistakes| {
            let Some(mistakes) = mistakes else { return };
            event.record(&mut |field: &Field, value: &dyn Debug| {
                if field.name() == HOST_MUST {
                    mistakes.push(format!("{value:?}").trim_matches('"').to_owned());
                }
            });
        });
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
