//! A panic aborts the process.
//!
//! By default it would end only its task. The broker would go on sending heartbeats and keep its
//! leaderships, without that task and perhaps with a partly updated state. After an abort the
//! controller fails over, and the next start is unclean.

use crate::console;
use std::process::abort;
use std::time::Duration;
use std::{panic, thread};

/// How long the report of a panic may delay the abort, if standard error is not being read.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Installs the panic hook. It runs before the stack unwinds, so the locks of the thread that has
/// panicked are never released.
pub(crate) fn abort_on_panic() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let watchdog = thread::Builder::new().spawn(|| {
            thread::sleep(REPORT_TIMEOUT);
            abort()
        });
        if watchdog.is_ok() {
            console::flush();
        }
        // This bypasses the queue of the console, which drops lines when it is full.
        report(panic);
        abort()
    }));
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::env;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    const SIGABRT: i32 = 6;
    const IS_CHILD: &str = "BROKER_TEST_PANICS";

    /// The test runs itself in a child process, which panics.
    #[tokio::test]
    async fn a_panic_in_a_task_is_reported_and_aborts_the_process() {
        if env::var_os(IS_CHILD).is_some() {
            rlimit::Resource::CORE.set(0, 0).unwrap();
            abort_on_panic();
            console::fatal("a queued line");
            return tokio::spawn(async { panic!("a planted fault") }).await.unwrap_or(());
        }
        let name = "panics::tests::a_panic_in_a_task_is_reported_and_aborts_the_process";
        let mut child = Command::new(env::current_exe().unwrap());
        let output = child.args(["--exact", name, "--nocapture"]).env(IS_CHILD, "1").output();
        let output = output.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.signal(), Some(SIGABRT), "{stderr}");
        assert!(stderr.contains("a queued line") && stderr.contains("a planted fault"), "{stderr}");
    }
}
