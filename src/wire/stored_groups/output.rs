//! What the groups return to their host.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use thiserror::Error;

use super::rows::Changes;
use crate::group::GroupConfigError;
use crate::request_id::RequestId;

/// An action for the host, from [`poll`](super::StoredGroups::poll).
#[derive(Debug)]
#[must_use = "clients wait until the output is executed"]
#[allow(clippy::exhaustive_enums, reason = "a host that forgets a variant must not compile")]
pub enum StoredGroupsOutput {
    /// Send the response to a request, unless its client has disconnected.
    #[non_exhaustive]
    Respond {
        /// The host's id of the request.
        request: RequestId,
        /// The response's header and body. Send its length first, in 4 big-endian bytes.
        frame: Bytes,
    },
    /// Close the connection of a request that is malformed, or whose API or version is not served.
    #[non_exhaustive]
    Disconnect {
        /// The host's id of the request.
        request: RequestId,
    },
    /// Read all rows of the table, and pass them to [`loaded`](super::StoredGroups::loaded). This
    /// comes at the start, after an import, and after a write with an unknown outcome.
    ///
    /// A late write could replace an acknowledged commit. So read only when no earlier write can take
    /// effect any more, also none of an earlier process. The rows that you read must be durable.
    Load,
    /// The table is new, or its import was interrupted. Pass the offsets that the broker has kept
    /// until now to [`import`](super::StoredGroups::import), or none.
    Import,
    /// Store all changes or none, also in a crash. Then call [`written`](super::StoredGroups::written).
    Write(RowWrite),
}

impl StoredGroupsOutput {
    /// The request that this output ends.
    pub(super) const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Respond { request, .. } | Self::Disconnect { request } => Some(*request),
            Self::Load | Self::Import | Self::Write(_) => None,
        }
    }
}

/// One atomic write to the table. It can be sent to another thread or task.
///
/// Dropping it counts as [`WriteOutcome::Unknown`](crate::WriteOutcome::Unknown), and so starts a
/// load. The write of a cancelled task could take effect after that load, so never cancel the task.
#[derive(Debug)]
#[must_use = "store the changes, and pass it to `StoredGroups::written`"]
pub struct RowWrite {
    pub(super) changes: Changes,
    /// It identifies the write, and shows whether the host still has it.
    pub(super) token: Arc<()>,
}

impl RowWrite {
    /// The new row of each key, or `None` to delete the key, which need not exist.
    ///
    /// Requests, and the offsets of an import, share a write up to [the size of a
    /// batch](crate::group::GroupConfig::with_batch_max_bytes). The changes of one request can exceed it.
    /// Lower that config if the table limits the bytes or the rows of a transaction, or an import never ends.
    pub const fn changes(&self) -> &BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        &self.changes
    }
}

/// Why the groups cannot be served. The call has changed nothing. Stop the broker, and keep the table.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StoredGroupsError {
    /// The config is invalid.
    #[error(transparent)]
    Config(#[from] GroupConfigError),
    /// The config enables streams groups or share groups.
    #[error("the config enables streams groups or share groups, which are not served")]
    GroupType,
    /// A row does not have [the format](super#the-rows).
    #[error("the row of the key \"{}\" is damaged", key.escape_ascii())]
    DamagedRow {
        /// The row's key.
        key: Vec<u8>,
    },
    /// A row is reserved for a later release, and the groups could be wrong without it.
    #[error("the row of the key \"{}\" is of a later release, or damaged", key.escape_ascii())]
    ReservedRow {
        /// The row's key.
        key: Vec<u8>,
    },
    /// A load lacks the marker row, or all rows, though this value has loaded or stored them. It cannot
    /// tell whether any other row is missing or stale.
    #[error("the table has lost rows, or a write that was reported as stored is not")]
    LostRows,
    /// The call does not follow the output that asks for it, or is repeated.
    #[error("the groups have not asked for this load or import")]
    NotRequested,
}
