//! The errors of a node.

use std::fmt;
use std::sync::Arc;

/// Any error of a state machine.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a call has failed, or why a node has stopped. Its text is for an operator.
#[derive(Clone, Debug)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

/// The kind of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument or the config is invalid, or a command is too large. A retry fails too.
    InvalidInput,
    /// The directory does not exist, or was not formatted.
    NotFormatted,
    /// The directory was formatted before, its node has run before, or it has other files of a node.
    AlreadyFormatted,
    /// The node has as many open proposals as its config allows.
    Busy,
    /// The time limit of the call has passed.
    TimedOut,
    /// The leader refuses this change of the voters.
    Rejected,
    /// The node has stopped, or is shutting down.
    Stopped,
    /// The state machine has panicked, or has returned the error that `source` gives.
    StateMachine,
    /// The node has committed records that the leader lacks. **Keep its directory.** The node does
    /// not start until an operator has decided which log is right.
    Diverged,
    /// Any other error, such as one of the disk. A later release may give it a kind of its own.
    Other,
}

impl Error {
    /// What has gone wrong.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), source: None }
    }

    pub(crate) fn caused_by(kind: ErrorKind, context: &str, source: BoxError) -> Self {
        Self { kind, message: format!("{context}{source}"), source: Some(source.into()) }
    }

    /// Keeps the kind of an error that has one.
    pub(crate) fn from_boxed(error: BoxError) -> Self {
        error.downcast().map_or_else(|other| Self::caused_by(ErrorKind::Other, "", other), |it| *it)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}

/// Why a proposal has no response. Only [`NotApplied`](Self::NotApplied) is safe to repeat.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ProposeError {
    /// No node will ever apply the command: it was never sent, or was rejected at each attempt.
    /// A retry on this node can succeed after [`ErrorKind::Busy`] and [`ErrorKind::TimedOut`].
    NotApplied(Error),
    /// The command may be applied, now or later. If you propose it again, it can be applied twice.
    Unknown(Error),
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotApplied(error) => write!(f, "the command is not applied: {error}"),
            Self::Unknown(error) => write!(f, "the command may or may not be applied: {error}"),
        }
    }
}

impl std::error::Error for ProposeError {}
