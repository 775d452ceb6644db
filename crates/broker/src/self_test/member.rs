//! A member of a classic group.

use super::error_codes::MEMBER_ID_REQUIRED;
use crate::self_test::client::{Client, Failure};
use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
    SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::net::SocketAddr;

/// The session and rebalance timeouts: longer than any pause of a busy machine.
pub(crate) const TIMEOUT_MS: i32 = 300_000;

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) client: Client,
    pub(crate) group: &'static str,
    pub(crate) group_instance_id: Option<&'static str>,
    pub(crate) id: StrBytes,
    pub(crate) generation: i32,
}

impl Member {
    pub(crate) async fn connect(address: SocketAddr, group: &'static str) -> Result<Self, Failure> {
        let client = Client::connect(address).await?;
        Ok(Self { client, group, group_instance_id: None, id: StrBytes::default(), generation: -1 })
    }

    fn group_id(&self) -> StrBytes {
        StrBytes::from_static_str(self.group)
    }

    fn instance_id(&self) -> Option<StrBytes> {
        self.group_instance_id.map(StrBytes::from_static_str)
    }

    pub(crate) fn join_request(&self) -> JoinGroupRequest {
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str("range"))
            .with_metadata(Bytes::from_static(b"topics"));
        JoinGroupRequest::default()
            .with_group_id(self.group_id().into())
            .with_session_timeout_ms(TIMEOUT_MS)
            .with_rebalance_timeout_ms(TIMEOUT_MS)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id())
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol])
    }

    /// Sends `JoinGroup`, and retries with the new member id after `MEMBER_ID_REQUIRED`.
    pub(crate) async fn join(&mut self) -> Result<JoinGroupResponse, Failure> {
        let mut joined = self.client.call(9, &self.join_request()).await?;
        if joined.error_code == MEMBER_ID_REQUIRED {
            self.id = joined.member_id;
            joined = self.client.call(9, &self.join_request()).await?;
        }
        if joined.error_code == 0 {
            self.id = joined.member_id.clone();
            self.generation = joined.generation_id;
        }
        Ok(joined)
    }

    /// Sends `SyncGroup`. The leader passes each member's assignment.
    pub(crate) async fn sync(
        &mut self,
        assignments: &[(&StrBytes, &'static str)],
    ) -> Result<SyncGroupResponse, Failure> {
        let assignments = assignments.iter().map(|(id, string)| {
            SyncGroupRequestAssignment::default()
                .with_member_id((*id).clone())
                .with_assignment(Bytes::from_static(string.as_bytes()))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id().into())
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id())
            .with_protocol_type(Some(StrBytes::from_static_str("consumer")))
            .with_protocol_name(Some(StrBytes::from_static_str("range")))
            .with_assignments(assignments.collect());
        self.client.call(5, &request).await
    }

    pub(crate) async fn heartbeat(&mut self) -> Result<i16, Failure> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id().into())
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        Ok(self.client.call(4, &request).await?.error_code)
    }

    pub(crate) async fn leave(&mut self) -> Result<i16, Failure> {
        let identity = MemberIdentity::default()
            .with_member_id(self.id.clone())
            .with_group_instance_id(self.instance_id());
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group_id().into())
            .with_members(vec![identity]);
        let response = self.client.call(5, &request).await?;
        let member_error = response.members.first().map(|member| member.error_code);
        Ok(member_error.unwrap_or(response.error_code))
    }
}
