//! The host of a `GroupCoordinator`: its load, writes, timer, topics and regular expressions.
//!
//! It does no I/O. One thread or task owns it, and another executes its [`Job`]s.

use super::requests::{self, Pending, Request, Step};
use super::store::{self, Completion, Job, WriteError};
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupWrite, ResolvedExpressions,
};
use kafka_coordination::metadata::{ImageChanges, MetadataImage, TopicView};
use kafka_coordination::wire::kafka_protocol::messages::ResponseKind;
use kafka_coordination::{Clock, ErrorCode, Random, RequestId};
use std::collections::HashMap;
use std::io;
use std::sync::mpsc::Sender;
use std::time::Duration;

/// The broker's topics. A topic must keep its id across restarts, or its offsets are lost. The
/// image's offset must rise with each new topic, also across restarts, or regular expressions can
/// miss that topic.
pub(crate) trait Image: MetadataImage + Sync {
    /// All topics, in any order.
    fn topics(&self) -> impl Iterator<Item = TopicView<'_>>;
}

/// What the coordinator borrows for each call.
pub(crate) struct Inputs<I> {
    pub(crate) clock: Box<dyn Clock + Send>,
    /// The source of member ids, which clients must not be able to guess.
    pub(crate) random: Box<dyn Random + Send>,
    pub(crate) image: I,
}

impl<I: Image> Inputs<I> {
    fn env(&mut self) -> GroupEnv<'_> {
        GroupEnv {
            now: self.clock.monotonic(),
            // This time is stored, so it must not start anew with the process.
            time: self.clock.timestamp(),
            image: &self.image,
            random: &mut *self.random,
        }
    }
}

/// All groups of a broker. No other broker may coordinate them, or write to their store.
pub(crate) struct Host<I> {
    config: GroupConfig,
    groups: GroupCoordinator,
    inputs: Inputs<I>,
    /// At most one job is under way, since the coordinator waits for the result of each write.
    writer: Sender<Job>,
    /// The number of records that this coordinator has loaded or written. The store has no offsets.
    end_offset: i64,
    last_request: u64,
    /// The requests that have no response yet.
    waiting: HashMap<RequestId, (Pending, Sender<ResponseKind>)>,
}

impl<I: Image> Host<I> {
    /// Starts the load. Until it is complete, clients get `COORDINATOR_LOAD_IN_PROGRESS`, and retry.
    pub(crate) fn new(config: GroupConfig, inputs: Inputs<I>, writer: Sender<Job>) -> Self {
        _ = writer.send(Job::Load);
        let groups = GroupCoordinator::new(config.clone());
        let waiting = HashMap::new();
        Self { config, groups, inputs, writer, end_offset: 0, last_request: 0, waiting }
    }

    pub(crate) const fn image(&self) -> &I {
        &self.inputs.image
    }

    /// Passes in a request. Its response can come with any later call. `reply` is dropped if the
    /// request is of none of [`requests::APIS`].
    pub(crate) fn request(&mut self, request: Request, reply: Sender<ResponseKind>) {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        let step = requests::start(id, request, &mut self.groups, &mut self.inputs.env());
        self.advance(id, step, reply);
        self.poll();
    }

    /// Replaces the image. The new one must be durable, since groups store the ids of its topics.
    pub(crate) fn image_changed(&mut self, image: I, changes: &ImageChanges) {
        self.inputs.image = image;
        self.groups.image_changed(changes, &mut self.inputs.env());
        self.poll();
    }

    /// Handles the deadlines that have passed, and returns the time until the next one. Call it
    /// after that time, and after each other call.
    pub(crate) fn handle_timeouts(&mut self) -> Option<Duration> {
        loop {
            match self.groups.next_deadline()?.millis_since(self.inputs.clock.monotonic()) {
                ms @ 1.. => return Some(Duration::from_millis(ms.unsigned_abs())),
                _ => self.groups.handle_timeout(&mut self.inputs.env()),
            }
            self.poll();
        }
    }

    /// Passes in the result of a job.
    ///
    /// # Errors
    /// The store cannot be loaded. Stop the broker: without the store, all offsets would be lost.
    pub(crate) fn completed(&mut self, completion: Completion) -> io::Result<()> {
        match completion {
            Completion::Loaded(rows) => self.load(&rows?)?,
            Completion::Written(write, result) => self.written(&write, result),
        }
        self.poll();
        Ok(())
    }

    fn load(&mut self, rows: &store::Rows) -> io::Result<()> {
        self.end_offset = 0;
        for (key, value) in store::records(rows)? {
            // The coordinator logs and skips a record that it cannot decode.
            _ = self.groups.replay(key, value);
            self.end_offset += 1;
        }
        self.groups.loaded_at(self.end_offset, self.end_offset, &mut self.inputs.env());
        Ok(())
    }

    fn written(&mut self, write: &GroupWrite, result: Result<(), WriteError>) {
        let env = &mut self.inputs.env();
        match result {
            // The write is synced, so its responses may be sent.
            Ok(()) => {
                self.groups.appended(write.id(), Ok(self.end_offset), env);
                self.end_offset += write.records().map(|_| 1).sum::<i64>();
                self.groups.committed(self.end_offset, env);
            }
            // The coordinator rolls the write back, and clients retry.
            Err(WriteError::NotStored(error)) => {
                tracing::warn!(%error, "a write of the groups has failed");
                self.groups.appended(write.id(), Err(ErrorCode::KafkaStorageError), env);
            }
            // Only the store knows what it has now, so a new coordinator loads it.
            Err(WriteError::Unknown(error)) => {
                tracing::warn!(%error, "a write has an unknown outcome: loading the groups again");
                self.groups.close(env);
                self.poll();
                self.groups = GroupCoordinator::new(self.config.clone());
                _ = self.writer.send(Job::Load);
            }
        }
    }

    /// Executes all outputs of the coordinator. It follows each call.
    fn poll(&mut self) {
        while let Some(output) = self.groups.poll() {
            match output {
                GroupOutput::Append(write) => _ = self.writer.send(Job::Write(write)),
                GroupOutput::Respond { request: id, response } => {
                    if let Some((pending, reply)) = self.waiting.remove(&id) {
                        let env = &mut self.inputs.env();
                        let step = requests::resume(id, pending, response, &mut self.groups, env);
                        self.advance(id, step, reply);
                    }
                }
                GroupOutput::ResolveRegexes { group_id, regexes, .. } => {
                    self.resolve(&group_id, &regexes);
                }
                other => tracing::error!(?other, "an output of a feature that this host lacks"),
            }
        }
    }

    fn advance(&mut self, id: RequestId, step: Step, reply: Sender<ResponseKind>) {
        match step {
            Step::Wait(pending) => _ = self.waiting.insert(id, (pending, reply)),
            // The client may have disconnected. It then retries, or its session expires.
            Step::Respond(response) => _ = reply.send(response),
            Step::Disconnect => {}
        }
    }

    /// Finds the topics of each regular expression. A broker with ACLs leaves out those that the
    /// client may not describe.
    fn resolve(&mut self, group_id: &str, regexes: &[Box<str>]) {
        let Inputs { clock, random, image } = &mut self.inputs;
        let matches = regexes.iter().map(|regex| {
            let regex = requests::compile(regex);
            let is_match =
                |name: &&str| regex.as_ref().is_some_and(|it| it.is_match(name.as_bytes()));
            image.topics().map(TopicView::name).filter(is_match).collect()
        });
        let matches: Vec<Vec<&str>> = matches.collect();
        let topics: Vec<_> =
            regexes.iter().zip(&matches).map(|(it, names)| (&**it, &**names)).collect();
        let (now, time) = (clock.monotonic(), clock.timestamp());
        let resolved =
            ResolvedExpressions { image_offset: image.offset(), started: time, topics: &topics };
        let env = &mut GroupEnv { now, time, image, random: &mut **random };
        self.groups.resolved(group_id, Some(&resolved), env);
    }
}
