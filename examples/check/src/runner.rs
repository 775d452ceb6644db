//! Runs the checks in stages, runs the user's commands for them, and removes what they have created.
//!
//! The checks of a stage run side by side, and share each command. So a run needs few restarts, and
//! the time of its failures does not add up.

use crate::Options;
use crate::checks::{Check, Need};
use crate::client::{self, Connection, Versions};
use crate::context::{self, Command, Context, Event, Resource};
use crate::error::{Error, Result};
use crate::report::{self, Report};
use std::process::{self, ExitCode, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

/// The longest run, without the time of its commands.
const RUN_TIMEOUT: Duration = Duration::from_secs(175);
const FAILED_COMMAND: &str = "a command has failed";

pub(crate) fn run(address: &str, checks: &[&'static Check], options: &Options) -> ExitCode {
    let (sender, events) = mpsc::channel();
    let mut runner = Runner {
        address,
        options,
        id: format!("check-{:012x}", context::random() >> 16),
        end: Instant::now() + RUN_TIMEOUT,
        sender,
        events,
        resources: Vec::new(),
        writes_fail: false,
        failed_command: None,
        is_broker_gone: false,
        report: Report::default(),
    };
    let versions = match Connection::open(&runner.context("", runner.end), address) {
        Ok(connection) => connection.versions,
        Err(came) => return report::not_checked(&format!("no broker at {address}. Got {came}")),
    };
    let mut checks = checks.to_vec();
    checks.sort_by_key(|check| check.stage());
    for stage in checks.chunk_by(|first, second| first.stage() == second.stage()) {
        runner.run_stage(stage, &versions);
    }
    runner.clean_up();
    runner.report.finish(runner.failed_command.as_deref())
}

struct Runner<'a> {
    address: &'a str,
    options: &'a Options,
    /// The start of all names of this run.
    id: String,
    end: Instant,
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
        Context::new(self.address, format!("{}-{check}", self.id), end, self.sender.clone())
    }

    /// Checks get half of the remaining time, so that a silent broker leaves some for later ones.
    fn end_of_step(&self) -> Instant {
        let now = Instant::now();
        now + self.end.saturating_duration_since(now) / 2
    }

    fn applies(&self, check: &Check, versions: &Versions) -> Result {
        if self.failed_command.is_some() {
            return Err(Error::Skipped(FAILED_COMMAND.into()));
        }
        if self.is_broker_gone {
            return Err(Error::Skipped("the broker is gone".into()));
        }
        for &need in check.needs {
            if let Need::Api(key, oldest) = need {
                versions.highest(key, oldest..=i16::MAX)?;
            } else if self.options.lacks(need) {
                return Err(Error::Skipped(format!("it needs {need}")));
            }
        }
        Ok(())
    }

    fn run_stage(&mut self, stage: &[&'static Check], versions: &Versions) {
        let end = self.end_of_step();
        for (position, &check) in stage.iter().enumerate() {
            let applies = self.applies(check, versions);
            let context = self.context(check.name, end);
            thread::spawn(move || {
                let result = applies.and_then(|()| run_check(check, &context));
                context.notify(Event::Ended(position, result));
            });
        }
        let mut running = stage.len();
        let mut awaited = None;
        let mut waiting = Vec::new();
        while running > 0
            && let Ok(event) = self.events.recv()
        {
            match event {
                Event::Uses(resource) => self.resources.push(resource),
                Event::Awaits(command, reply) => {
                    awaited = Some(command);
                    waiting.push(reply);
                }
                Event::Ended(position, result) => {
                    running -= 1;
                    self.is_broker_gone |= matches!(result, Err(Error::Gone(_)));
                    if let Some(check) = stage.get(position) {
                        self.report.add(check, &result);
                    }
                }
            }
            if let Some(command) = awaited.take_if(|_| waiting.len() == running) {
                let end = self.run_for_checks(command).map(|()| self.end_of_step());
                for reply in waiting.drain(..) {
                    _ = reply.send(end);
                }
            }
        }
        // A check that has failed, or its command, must not leave the broker without storage.
        if self.writes_fail {
            self.run_command(Command::ResumeWrites);
        }
    }

    /// Fails with the reason for which the checks that wait for the command are skipped.
    fn run_for_checks(&mut self, command: Command) -> std::result::Result<(), &'static str> {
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
            return Err("--restart has left a connection to the broker open");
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
        let problem = match line.as_deref().map(shell) {
            Some(Ok(status)) if status.success() => None,
            Some(Ok(status)) => Some(format!("{option} has ended with {status}")),
            Some(Err(error)) => Some(format!("{option} cannot be run: {error}")),
            None => Some(format!("a check has used {option}, which is not among its needs")),
        };
        self.failed_command = self.failed_command.take().or(problem);
        self.end += start.elapsed();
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
            report::note("note", &text);
        }
    }
}

/// A broker that has stopped explains any failure, so no step is blamed for it.
fn run_check(check: &Check, context: &Context) -> Result {
    let result = (check.run)(context);
    if !matches!(result, Ok(()) | Err(Error::Skipped(_)))
        && let Err(Error::Retriable(came)) =
            context.briefly(|| Connection::open(context, &context.address))
    {
        return Err(Error::Gone(came));
    }
    result
}

/// The command's output goes to standard error, so that standard output has only the report.
fn shell(line: &str) -> io::Result<process::ExitStatus> {
    let (program, option) = if cfg!(windows) { ("cmd", "/C") } else { ("sh", "-c") };
    let mut command = process::Command::new(program);
    command.args([option, line]).stdin(Stdio::null()).stdout(io::stderr()).status()
}
