//! Runs the checks in stages, runs the user's commands for them, and removes what they have created.
//!
//! The checks of a stage run side by side, and share each command. So a run needs few restarts, and
//! the time of its failures does not add up.

use crate::Options;
use crate::checks::{Check, Need};
use crate::client::{self, Connection, Versions};
use crate::context::{self, Command, Context, Event, FirstRecord, NO_TIME, PATIENCE, Resource};
use crate::error::{Error, Result};
use crate::report::{self, Ended, Report};
use crate::verdict::{REMEDY_FOR_A_STOP, escaped};
use std::panic::{self, AssertUnwindSafe};
use std::process::{self, ExitCode, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

/// The longest run without `--timeout`. The time of its commands is added.
const RUN_TIMEOUT: Duration = Duration::from_secs(175);
/// What a stage leaves for each later one, and for the clean-up.
const RESERVE: Duration = Duration::from_secs(2);
const FAILED_COMMAND: &str = "a command has failed";
const NO_RESTART: &str = "--restart has left a connection to the broker open: either that command \
    has no effect, or a proxy keeps connections open";

pub(crate) fn run(
    address: &str,
    checks: &[&'static Check],
    options: &Options,
    report: Report,
) -> ExitCode {
    let mut checks = checks.to_vec();
    checks.sort_by_key(|check| check.stage());
    let stages: Vec<_> = checks.chunk_by(|first, second| first.stage() == second.stage()).collect();
    let timeout = options.timeout.map_or(RUN_TIMEOUT, |it| Duration::from_secs(it.into()));
    let (sender, events) = mpsc::channel();
    let mut runner = Runner {
        address,
        options,
        id: format!("check-{:012x}", context::random() >> 16),
        end: Instant::now() + timeout,
        reserve: stages.iter().map(|_| RESERVE).sum(),
        first_record: FirstRecord::default(),
        sender,
        events,
        resources: Vec::new(),
        writes_fail: false,
        failed_command: None,
        is_broker_gone: false,
        report,
    };
    let versions = match Connection::open(&runner.context("", runner.end), address) {
        Ok(connection) => connection.versions,
        Err(error) => return runner.report.finish(Some(&no_broker(address, &error))),
    };
    report::introduce(&runner.id);
    for stage in stages {
        runner.run_stage(stage, &versions);
        runner.reserve -= RESERVE;
    }
    runner.clean_up();
    runner.report.finish(runner.failed_command.as_deref())
}

fn no_broker(address: &str, error: &Error) -> String {
    // A listener with TLS closes the connection, stays silent, or sends an alert.
    let hint = "The program needs a listener without TLS or SASL";
    match error {
        Error::NotChecked(reason) => format!("no broker at {address}: {reason}. {hint}"),
        came => format!("no broker at {address}. Got {came}. {hint}"),
    }
}

struct Runner<'a> {
    address: &'a str,
    options: &'a Options,
    /// The start of all names of this run.
    id: String,
    end: Instant,
    /// The time for all that follows this stage.
    reserve: Duration,
    first_record: FirstRecord,
    sender: Sender<Event>,
    events: Receiver<Event>,
    resources: Vec<Resource>,
    writes_fail: bool,
    failed_command: Option<String>,
    is_broker_gone: bool,
    report: Report,
}

impl Runner<'_> {
    fn context(&self, check: &str, end: Instant) -> Context {
        let prefix = format!("{}-{check}", self.id);
        Context::new(self.address, prefix, end, self.sender.clone(), self.first_record.clone())
    }

    /// A silent broker must leave some time for later checks, but never more than half of it.
    fn end_of_step(&self) -> Instant {
        let now = Instant::now();
        let left = self.end.saturating_duration_since(now);
        now + left.saturating_sub(self.reserve).max(left / 2)
    }

    fn applies(&self, check: &Check, versions: &Versions) -> Result {
        if let Some((_, reason)) = self.lacking(check, versions) {
            return Err(reason);
        }
        if self.failed_command.is_some() {
            return Err(Error::NotChecked(FAILED_COMMAND.into()));
        }
        if self.is_broker_gone {
            return Err(Error::NotChecked("the broker is gone".into()));
        }
        Ok(())
    }

    /// A need that is not met, and the reason to skip the check. It is `--strict` only if no other is.
    fn lacking(&self, check: &Check, versions: &Versions) -> Option<(Need, Error)> {
        let lacking = check.needs.iter().filter_map(|&need| match need {
            Need::Api(key, oldest) => Some((need, versions.highest(key, oldest..=i16::MAX).err()?)),
            _ if self.options.lacks(need) => {
                Some((need, Error::Skipped(format!("it needs {need}"))))
            }
            _ => None,
        });
        lacking.min_by_key(|(need, _)| matches!(need, Need::Strict(_)))
    }

    fn is_required(&self, check: &Check, versions: &Versions) -> bool {
        check.begins_with(&self.options.require)
            && !matches!(self.lacking(check, versions), Some((Need::Strict(_), _)))
    }

    fn run_stage(&mut self, stage: &[&'static Check], versions: &Versions) {
        let (start, end) = (Instant::now(), self.end_of_step());
        for (position, &check) in stage.iter().enumerate() {
            let applies = self.applies(check, versions);
            let context = self.context(check.name, end);
            thread::spawn(move || {
                let result = applies.and_then(|()| run_check(check, &context));
                context.notify(Event::Ended(position, result));
            });
        }
        let mut results = Vec::new();
        let mut awaited = None;
        let mut waiting = Vec::new();
        while results.len() < stage.len()
            && let Ok(event) = self.events.recv()
        {
            match event {
                Event::Uses(resource) => self.resources.push(resource),
                Event::Awaits(command, reply) => {
                    awaited = Some(command);
                    waiting.push(reply);
                }
                Event::Ended(position, result) => {
                    self.is_broker_gone |= matches!(result, Err(Error::Gone(_)));
                    results.push((position, result, start.elapsed()));
                }
            }
            if let Some(command) = awaited.take_if(|_| waiting.len() + results.len() == stage.len())
            {
                let end = self.run_for_checks(command).map(|()| self.end_of_step());
                for reply in waiting.drain(..) {
                    _ = reply.send(end);
                }
            }
        }
        results.sort_by_key(|(position, ..)| *position);
        let ended = stage.iter().zip(results).map(|(check, (_, result, time))| Ended {
            check,
            result,
            time,
            is_required: self.is_required(check, versions),
        });
        self.report.add_stage(ended.collect());
        // A check that has failed, or its command, must not leave the broker without storage.
        if self.writes_fail {
            self.run_command(Command::ResumeWrites);
        }
    }

    /// Fails with the reason for which the checks that wait for the command have no result.
    fn run_for_checks(&mut self, command: Command) -> std::result::Result<(), &'static str> {
        // The runner resumes writes at the end of the stage.
        if Instant::now() >= self.end {
            return Err(NO_TIME);
        }
        let context = self.context("", self.end);
        let mut witness = match command {
            Command::Restart => context.briefly(|| Connection::open(&context, self.address)).ok(),
            Command::FailWrites | Command::ResumeWrites => None,
        };
        self.run_command(command);
        if self.failed_command.is_some() {
            return Err(FAILED_COMMAND);
        }
        // Without a restart, a broker that stores nothing would pass.
        if witness.as_mut().is_some_and(|it| context.briefly(|| it.negotiate()).is_ok()) {
            return Err(NO_RESTART);
        }
        Ok(())
    }

    fn run_command(&mut self, command: Command) {
        let (option, line) = match command {
            Command::Restart => ("--restart", &self.options.restart),
            Command::FailWrites => ("--fail-writes", &self.options.fail_writes),
            Command::ResumeWrites => ("--resume-writes", &self.options.resume_writes),
        };
        self.writes_fail = matches!(command, Command::FailWrites);
        // A broker that has stopped at a failed write may run again.
        self.is_broker_gone = false;
        let start = Instant::now();
        // Writes must resume, also after the end of the run's time.
        let grace =
            if matches!(command, Command::ResumeWrites) { PATIENCE } else { Duration::ZERO };
        let deadline = self.options.timeout.map(|_| self.end.max(start + grace));
        let problem = match line.as_deref().map(|line| shell(line, deadline)) {
            Some(Ok(status)) if status.success() => None,
            Some(Ok(status)) if matches!(command, Command::ResumeWrites) => {
                Some(format!("{option} has ended with {status}. {REMEDY_FOR_A_STOP}"))
            }
            Some(Ok(status)) => Some(format!("{option} has ended with {status}")),
            Some(Err(error)) => Some(format!("{option} has not run to its end: {error}")),
            None => Some(format!("a check has used {option}, which is not among its needs")),
        };
        self.failed_command = self.failed_command.take().or(problem);
        if self.options.timeout.is_none() {
            self.end += start.elapsed();
        }
    }

    fn clean_up(&mut self) {
        let context = self.context("", self.end);
        // Retries would only delay the result. After a failed command too, the broker may be down.
        let is_down = self.is_broker_gone || self.failed_command.is_some();
        let remove = |resources: Vec<Resource>| {
            let attempt = || client::remove(&context, &resources);
            if is_down { attempt() } else { context.retry(attempt) }
        };
        let (groups, topics) =
            self.resources.drain(..).partition(|it| matches!(it, Resource::Group(_)));
        // Groups go first, since some brokers delete more than the topic that a request names.
        let groups_removed = remove(groups);
        let topics_removed = remove(topics);
        if let Err(problem) = groups_removed.and(topics_removed) {
            let text = format!("topics or groups named {}-* stay: {problem}", self.id);
            report::note("note", &escaped(&text));
        }
    }
}

/// A broker that has stopped explains any failure, so no step is blamed for it.
fn run_check(check: &Check, context: &Context) -> Result {
    // The other checks of the stage would wait for this one for ever.
    let result = panic::catch_unwind(AssertUnwindSafe(|| (check.run)(context)))
        .unwrap_or_else(|_| Err(Error::NotChecked("the check has a bug, and has panicked".into())));
    if result.as_ref().is_err_and(Error::is_failure)
        && let Some(came) = client::sign_of_a_stop(context)
    {
        return Err(Error::Gone(came));
    }
    result
}

/// The command's output goes to standard error, so that standard output has only the report.
fn shell(line: &str, deadline: Option<Instant>) -> io::Result<process::ExitStatus> {
    let (program, option) = if cfg!(windows) { ("cmd", "/C") } else { ("sh", "-c") };
    let mut command = process::Command::new(program);
    command.args([option, line]).stdin(Stdio::null()).stdout(io::stderr());
    let mut child = command.spawn()?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if deadline.is_some_and(|it| Instant::now() >= it) {
            child.kill()?;
            return Err(io::Error::other(NO_TIME));
        }
        thread::sleep(Duration::from_millis(10));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_that_panics_has_no_result() {
        let first = crate::checks::all().next().unwrap();
        let check = Check { run: |_| panic!("a bug"), ..*first };
        let result = run_check(&check, &Context::without_a_run(Instant::now()));
        assert!(matches!(result, Err(Error::NotChecked(_))), "{result:?}");
    }
}
