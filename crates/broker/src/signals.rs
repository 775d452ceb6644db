//! Signal handling: shutting down, and printing the counters.

use std::io;

/// The meaning of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Print the counters.
    #[cfg_attr(windows, expect(dead_code, reason = "Windows has no such signal"))]
    PrintStats,
    /// Shut down.
    Shutdown,
}

/// The signal listeners, which are registered on creation.
#[cfg(unix)]
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    /// `None` if it is ignored, and during a shutdown: a terminal that closes may send it twice.
    hangup: Option<tokio::signal::unix::Signal>,
    sigusr1: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    pub(crate) fn new() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: may_handle_hangup().then(|| signal(SignalKind::hangup())).transpose()?,
            sigusr1: signal(SignalKind::user_defined1())?,
        })
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
            _ = self.sigusr1.recv() => return Signal::PrintStats,
        }
        self.hangup = None;
        Signal::Shutdown
    }
}

/// Whether SIGHUP is known not to be ignored. A handler would undo `nohup`. Safe code can find that
/// out only on Linux.
#[cfg(unix)]
fn may_handle_hangup() -> bool {
    const SIGHUP_BIT: u128 = 1;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & SIGHUP_BIT == 0)
}

/// The listener for Ctrl-C, the only signal handled on Windows.
#[cfg(windows)]
#[derive(Debug)]
pub(crate) struct Signals(tokio::signal::windows::CtrlC);

#[cfg(windows)]
impl Signals {
    pub(crate) fn new() -> io::Result<Self> {
        tokio::signal::windows::ctrl_c().map(Self)
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        self.0.recv().await;
        Signal::Shutdown
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::env;
    use std::process::{self, Command};

    const IS_IGNORED: &str = "BROKER_TEST_IGNORES_SIGHUP";

    /// The test runs itself in child processes, which signal themselves.
    #[tokio::test]
    async fn sighup_shuts_down_once_unless_it_is_ignored() {
        let Ok(is_ignored) = env::var(IS_IGNORED) else {
            let name = "signals::tests::sighup_shuts_down_once_unless_it_is_ignored";
            for (option, is_ignored) in [("--default-signal=HUP", ""), ("--ignore-signal=HUP", "1")]
            {
                let mut child = Command::new("env");
                child.arg(option).arg(env::current_exe().unwrap()).args(["--exact", name]);
                let output = child.env(IS_IGNORED, is_ignored).output().unwrap();
                assert!(
                    String::from_utf8_lossy(&output.stdout).contains(" 1 passed"),
                    "{output:?}"
                );
            }
            return;
        };
        let send = |name: &str| {
            let command = format!("kill -{name} {}", process::id());
            assert!(Command::new("sh").args(["-c", &command]).status().unwrap().success());
        };
        let mut signals = Signals::new().unwrap();
        if is_ignored.is_empty() {
            send("HUP");
            assert_eq!(signals.next().await, Signal::Shutdown);
        }
        send("HUP");
        for _ in 0..2 {
            send("USR1");
            assert_eq!(signals.next().await, Signal::PrintStats);
        }
    }
}
