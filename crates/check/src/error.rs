//! The ways in which a scenario ends early, and which of them blame a step of a guide.

use kafka_protocol::ResponseError;
use std::fmt::{self, Display};

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

/// Apart from the first two, the text says what came. It completes the sentence "Got ...".
#[derive(Debug)]
pub(crate) enum Error {
    /// The check does not apply to this broker.
    Skipped(String),
    /// The check applies, but has shown nothing: its time has run out, or a command had no effect.
    NotChecked(String),
    /// A client tries again after this: a retriable error code, or a lost connection.
    Retriable(String),
    /// A client fails or stalls. Until a scenario calls [`Blame::blamed`], this is a failed set-up.
    Unexpected(String),
    /// No step is blamed for it: a response cannot be decoded, or clients cannot use it.
    Undecodable(String),
    /// The broker no longer takes connections.
    Gone(String),
    /// The broker has the mistake that the check looks for.
    Mistake(String),
    /// It has another mistake than the check's entry describes. The sentences give harm and repair.
    OtherMistake(String, &'static str),
}

impl Error {
    /// Whether this says that the broker is wrong.
    pub(crate) fn is_failure(&self) -> bool {
        !matches!(self, Self::Skipped(_) | Self::NotChecked(_))
    }

    /// Whether it comes from [`of_response`] for this error.
    pub(crate) fn is(&self, error: ResponseError) -> bool {
        self.to_string().starts_with(&format!("{} in the response to ", name_of(error)))
    }

    /// Makes a mistake that another check looks for a failed set-up of this one.
    pub(crate) fn in_set_up(self) -> Self {
        match self {
            Self::Mistake(came) => Self::Unexpected(came),
            other => other,
        }
    }

    /// Adds to what has come the circumstance in which it has.
    pub(crate) fn with(mut self, circumstance: impl Display) -> Self {
        if let Self::Mistake(came) | Self::OtherMistake(came, _) | Self::Unexpected(came) =
            &mut self
        {
            *came = format!("{came}, {circumstance}");
        }
        self
    }
}

impl Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Skipped(text)
        | Self::NotChecked(text)
        | Self::Retriable(text)
        | Self::Unexpected(text)
        | Self::Undecodable(text)
        | Self::Gone(text)
        | Self::Mistake(text)
        | Self::OtherMistake(text, _)) = self;
        formatter.write_str(text)
    }
}

pub(crate) trait Blame {
    /// Marks the call as the subject of its check, and not as a part of the set-up.
    fn blamed(self) -> Self;
}

impl<T> Blame for Result<T> {
    fn blamed(self) -> Self {
        self.map_err(|error| match error {
            Error::Unexpected(came) => Error::Mistake(came),
            other => other,
        })
    }
}

/// The result of a step that a check can do without, if the broker lacks its API.
pub(crate) fn optional(step: Result) -> Result {
    match step {
        Err(Error::Skipped(_)) => Ok(()),
        result => result,
    }
}

/// Fails the check unless its condition holds.
pub(crate) fn require(holds: bool, came: impl Display) -> Result {
    if holds { Ok(()) } else { Err(Error::Mistake(came.to_string())) }
}

/// Turns the error code of a response to `api` into a result.
pub(crate) fn success(api: &str, code: i16) -> Result {
    match ResponseError::try_from_code(code) {
        None => Ok(()),
        Some(error) => Err(of_response(api, error)),
    }
}

pub(crate) fn of_response(api: &str, error: ResponseError) -> Error {
    let came = format!("{} in the response to {api}", name_of(error));
    // Clients retry this one too, though `kafka-protocol` does not say so.
    let is_retriable = error.is_retriable() || error == ResponseError::ConcurrentTransactions;
    if is_retriable { Error::Retriable(came) } else { Error::Unexpected(came) }
}

/// Kafka's name of the error, and its code.
pub(crate) fn name_of(error: ResponseError) -> String {
    if let ResponseError::Unknown(code) = error {
        return format!("the unknown error {code}");
    }
    let mut name = String::new();
    for letter in error.to_string().chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    format!("{name} ({})", error.code())
}

/// The entry that a response must have for the one topic, partition or group of its request.
pub(crate) fn entry<T>(api: &str, entries: impl IntoIterator<Item = T>) -> Result<T> {
    let first = entries.into_iter().next();
    first.ok_or_else(|| Error::Unexpected(format!("a response to {api} without the right entry")))
}
