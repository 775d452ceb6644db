//! The console: lines for scripts on standard output, and `tracing` events on standard error.
//!
//! The broker never blocks on a slow reader of its output. Each stream has a writer thread, and
//! lines are dropped while that thread's queue is full. Write errors, as with `| head -1`, are
//! ignored.

use crate::access::DenialLogLimit;
use crate::sync::lock;
use std::fmt::Display;
use std::io::{self, Write};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};
use std::{env, thread};
use tracing::{Level, warn};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// The maximum number of lines queued for a stream.
const MAX_QUEUED_LINES: usize = 1_000;
/// How long the process waits at exit for queued lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum interval between repeats of a rate-limited warning.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

static STDOUT: LazyLock<Stream> = LazyLock::new(|| Stream::new(io::stdout()));
static STDERR: LazyLock<Stream> = LazyLock::new(|| Stream::new(io::stderr()));

enum Message {
    Bytes(Vec<u8>),
    /// Requests an acknowledgement once all earlier messages are written.
    Flush(SyncSender<()>),
}

/// A non-blocking handle to an output stream.
struct Stream(SyncSender<Message>);

impl Stream {
    fn new(mut stream: impl Write + Send + 'static) -> Self {
        let (sender, messages) = sync_channel(MAX_QUEUED_LINES);
        thread::spawn(move || {
            for message in messages {
                match message {
                    Message::Bytes(bytes) => drop(stream.write_all(&bytes)),
                    Message::Flush(done) => drop(done.send(())),
                }
            }
        });
        Self(sender)
    }

    /// Queues one line. It may have strings from clients or metadata, which must not start another.
    fn send(&self, line: impl AsRef<[u8]>) {
        let (line, mut escaped) = (String::from_utf8_lossy(line.as_ref()), String::new());
        for char in line.strip_suffix('\n').unwrap_or(&line).chars() {
            if char.is_control() || matches!(char, '\u{2028}' | '\u{2029}') {
                escaped.extend(char.escape_default());
            } else {
                escaped.push(char);
            }
        }
        escaped.push('\n');
        let _dropped = self.0.try_send(Message::Bytes(escaped.into()));
    }
}

impl Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Installs the `tracing` subscriber. It logs the events that `RUST_LOG` selects, or by default
/// those at `info` level and above (`debug` with `is_verbose`).
pub(crate) fn init_logging(is_verbose: bool, is_clustered: bool) {
    let mut default =
        Targets::new().with_default(if is_verbose { Level::DEBUG } else { Level::INFO });
    if !is_verbose && !is_clustered {
        // A single node leads every partition, so a line per partition would only be noise.
        default = default.with_target("kafka_coordination::partition", Level::WARN);
    }
    let selected = env::var("RUST_LOG").ok().filter(|directives| !directives.is_empty());
    let (filter, error) = match selected.map(|directives| directives.parse::<Targets>()) {
        None => (default, None),
        // A filter for one module does not hide the warnings of the others.
        Some(Ok(it)) if it.default_level().is_none() => (it.with_default(Level::WARN), None),
        Some(Ok(filter)) => (filter, None),
        Some(Err(error)) => (default, Some(error)),
    };
    let format = tracing_subscriber::fmt().with_max_level(Level::TRACE).with_target(is_verbose);
    format.with_writer(|| &*STDERR).finish().with(filter).with(DenialLogLimit::default()).init();
    if let Some(error) = error {
        warn!("RUST_LOG is ignored: {error}");
    }
}

/// Prints a line synchronously, bypassing the queue.
pub(crate) fn print(line: impl Display) {
    if cfg!(test) {
        // The test runner captures `println!`, and shows the line only if the test fails.
        println!("{line}");
    } else {
        let _ = writeln!(io::stdout(), "{line}");
    }
}

/// Queues a line for standard output.
pub(crate) fn print_async(line: impl Display) {
    STDOUT.send(format!("{line}\n"));
}

/// Queues a fatal error for standard error, regardless of `RUST_LOG`.
pub(crate) fn fatal(error: impl Display) {
    STDERR.send(format!("error: {error}\n"));
}

/// Waits until the queued lines are written, or until `FLUSH_TIMEOUT` expires.
pub(crate) fn flush() {
    for stream in [&STDOUT, &STDERR] {
        let (done, acknowledgement) = sync_channel(1);
        if stream.0.try_send(Message::Flush(done)).is_ok() {
            let _ = acknowledgement.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// A warning that is logged at most once a minute.
#[derive(Debug)]
pub(crate) struct RateLimitedWarning(Mutex<Option<Instant>>);

impl RateLimitedWarning {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Logs the warning, unless it was logged within `REPEAT_INTERVAL`.
    pub(crate) fn warn(&self, line: impl Display) {
        let mut last_logged_at = lock(&self.0);
        if last_logged_at.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL) {
            *last_logged_at = Some(Instant::now());
            warn!("{line}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn an_event_is_one_line() {
        let (mut reader, writer) = io::pipe().unwrap();
        let stream = Stream::new(writer);
        (&stream).write_all("a\nWARN b\r\u{85}\u{2028}\u{1b}é\n".as_bytes()).unwrap();
        drop(stream);
        let mut written = String::new();
        reader.read_to_string(&mut written).unwrap();
        assert_eq!(written, concat!(r"a\nWARN b\r\u{85}\u{2028}\u{1b}é", "\n"));
    }
}
