//! The requests and responses of the group and offset APIs, for [`crate::group::GroupCoordinator`].
//!
//! On the [`broker`](crate::broker) layer, [`dispatch`](super::dispatch) calls these functions for
//! the host (the broker that embeds this crate).
//!
//! | API | versions | request | response |
//! | --- | --- | --- | --- |
//! | `JoinGroup` | 0 to 9 | [`with_join_group`] | [`join_group_response`] |
//! | `SyncGroup` | 0 to 5 | [`with_sync_group`] | [`sync_group_response`] |
//! | `Heartbeat` | 0 to 4 | [`heartbeat`] | [`heartbeat_response`] |
//! | `LeaveGroup` | 0 to 5 | [`with_leave_group`] | [`leave_group_response`] |
//! | `ConsumerGroupHeartbeat` | 0 and 1 | [`with_consumer_heartbeat`] | [`consumer_heartbeat_response`] |
//! | `OffsetCommit` | 2 to 10 | [`PendingCommit`] | [`PendingCommit::response`] |
//! | `TxnOffsetCommit` | 0 to 6 | [`PendingTxnCommit`] | [`PendingTxnCommit::response`] |
//! | `OffsetFetch` | 1 to 10 | [`PendingFetch`], for each group | [`PendingFetch::response_for`], [`offset_fetch_response`] |
//! | `OffsetDelete` | 0 | [`PendingDelete`] | [`PendingDelete::response`] |
//! | `DescribeGroups` | 0 to 6 | [`named_groups`] | [`described_group`], for each group |
//! | `ConsumerGroupDescribe` | 0 and 1 | [`named_groups`] | [`described_consumer_group`], for each group |
//! | `ListGroups` | 0 to 5 | [`with_group_filter`] | [`listed_group`], for each group |
//! | `DeleteGroups` | 0 to 3 | [`named_groups`] | [`deleted_groups`] |
//! | any of these APIs | | | [`error_response`], if the host rejects the whole request |
//!
//! The `with_*` functions pass a borrowed view of a request to a closure, which calls the
//! coordinator. A function takes the request version if its behaviour depends on the version.
//!
//! Offset requests refer to topics, which the coordinator does not look up. The `Pending*` types
//! resolve topic names and ids, filter out the partitions that do not exist, and add the errors of
//! those partitions to the response.
//!
//! The host serves `FindCoordinator` itself: the coordinator is the leader of the group's
//! `__consumer_offsets` [partition](crate::partition_of).
//!
//! # Requests with several groups
//!
//! The groups of one request may have different coordinators. The host passes each group to its
//! coordinator, and fails each group whose coordinator is not available. [`error_response`] would
//! fail all groups of the request.
//!
//! | API | result that fails one group with `code` |
//! | --- | --- |
//! | `OffsetFetch` | [`OffsetsError::NotWritten`](crate::group::offsets::OffsetsError::NotWritten) |
//! | `DescribeGroups` | [`ClassicGroupError::Coordinator`](crate::group::ClassicGroupError::Coordinator) |
//! | `ConsumerGroupDescribe` | [`ConsumerGroupError::Unavailable`](crate::group::ConsumerGroupError::Unavailable) |
//! | `DeleteGroups` | [`DeleteGroupError::Coordinator`](crate::group::DeleteGroupError::Coordinator) |
//!
//! # Access control
//!
//! This module checks only the permissions that the host passes as closures. The host checks all
//! other permissions, and fails an unauthorized group with `GROUP_AUTHORIZATION_FAILED`.
//!
//! | API | permission on the group | other permissions |
//! | --- | --- | --- |
//! | `JoinGroup`, `SyncGroup`, `Heartbeat`, `LeaveGroup` | READ | |
//! | `ConsumerGroupHeartbeat` | READ | DESCRIBE on each subscribed topic, or else `TOPIC_AUTHORIZATION_FAILED` |
//! | `OffsetCommit` | READ | `may_read` |
//! | `TxnOffsetCommit` | READ | first WRITE on the transactional id, or else `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`; `may_read` |
//! | `OffsetFetch` | DESCRIBE | `may_describe` |
//! | `OffsetDelete` | DELETE | `may_read` |
//! | `DescribeGroups` | DESCRIBE | |
//! | `ConsumerGroupDescribe` | DESCRIBE | DESCRIBE on each topic in the result, or else `TOPIC_AUTHORIZATION_FAILED` for the group |
//! | `ListGroups` | DESCRIBE, or else the group is omitted | DESCRIBE on the cluster shows all groups |
//! | `DeleteGroups` | DELETE | |
//!
//! # Example: from request bytes to response bytes
//!
//! ```
//! use kafka_coordination::group::offsets::OffsetsAnswer;
//! use kafka_coordination::group::{
//!     GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
//! };
//! use kafka_coordination::metadata::{ClusterImage, ImageDelta};
//! use kafka_coordination::wire::bytes::{Bytes, BytesMut};
//! use kafka_coordination::wire::group::PendingCommit;
//! use kafka_coordination::wire::kafka_protocol::messages::{RequestKind, ResponseKind};
//! use kafka_coordination::wire::{Preamble, decode_request, encode_response};
//! use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
//! use std::collections::HashMap;
//!
//! // The cluster has the topic "orders" with one partition.
//! let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
//! let orders = TopicId::from_u128(1);
//! delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
//! image.apply(&delta)?;
//! let env = &mut GroupEnv {
//!     now: Monotonic::from_millis(0),
//!     time: Timestamp::from_millis(1_700_000_000_000),
//!     image: &image,
//!     random: &mut SeededRandom::new(7),
//! };
//! let mut groups = GroupCoordinator::new(GroupConfig::default());
//! let mut end_offset = 0;
//! groups.loaded_at(end_offset, end_offset, env);
//! // In-flight requests, by the request id passed to the coordinator.
//! let mut waiting: HashMap<RequestId, (Preamble, PendingCommit)> = HashMap::new();
//!
//! // OffsetCommit (8) version 2: the group "billing" commits offset 42 for orders-0.
//! let request = b"\0\x08\0\x02\0\0\0\x07\xff\xff\0\x07billing\xff\xff\xff\xff\0\0\
//!     \xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x01\0\x06orders\0\0\0\x01\
//!     \0\0\0\0\0\0\0\0\0\0\0\x2a\xff\xff";
//! let preamble = Preamble::read(request)?;
//! let (_header, body) = decode_request(Bytes::from_static(request))?;
//! if let RequestKind::OffsetCommit(request) = body {
//!     match PendingCommit::new(request, preamble.api_version, env.image, |_| true) {
//!         Ok(pending) => {
//!             pending.ask(|commit| groups.commit_offsets(RequestId(1), commit, env));
//!             waiting.insert(RequestId(1), (preamble, pending));
//!         }
//!         Err(_response) => { /* No partition of the request exists. Send the response. */ }
//!     }
//! }
//!
//! let mut response = BytesMut::new();
//! while let Some(output) = groups.poll() {
//!     match output {
//!         // This log appends and commits every write immediately.
//!         GroupOutput::Append(write) => {
//!             groups.appended(write.id(), Ok(end_offset), env);
//!             end_offset += write.records().count() as i64;
//!             groups.committed(end_offset, env);
//!         }
//!         GroupOutput::Respond { request, response: reply } => {
//!             let (preamble, pending) = waiting.remove(&request).ok_or("one response")?;
//!             if let GroupResponse::Offsets(OffsetsAnswer::Commit(result)) = reply {
//!                 let body = ResponseKind::OffsetCommit(pending.response(result));
//!                 encode_response(preamble, &body, &mut response)?;
//!             }
//!         }
//!         _ => {}
//!     }
//! }
//! // No error for orders-0.
//! assert_eq!(&response[..], b"\0\0\0\x07\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\0\0");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod admin;
mod classic;
mod commit;
mod consumer;
mod errors;
mod fetch;
mod requested_topics;
#[cfg(feature = "share")]
pub(super) mod share;

pub(super) use admin::not_found_message;
pub use admin::{deleted_groups, described_group, listed_group, named_groups, with_group_filter};
pub use classic::{
    GroupClient, heartbeat, heartbeat_response, join_group_response, leave_group_response,
    sync_group_response, with_join_group, with_leave_group, with_sync_group,
};
pub(super) use classic::{join_error_response, lacks_protocol};
pub use commit::{PendingCommit, PendingDelete, PendingTxnCommit};
pub use consumer::{
    consumer_heartbeat_response, described_consumer_group, with_consumer_heartbeat,
};
pub use errors::error_response;
pub use fetch::{PendingFetch, offset_fetch_response};

use super::str_bytes;
