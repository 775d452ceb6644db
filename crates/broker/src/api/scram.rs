//! `DescribeUserScramCredentials`: the mechanisms and iterations of users, never their salts or keys.

use super::configs::str_bytes;
use super::dedup::dedup;
use crate::net::Credentials;
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};

pub(super) fn describe(
    credentials: &Credentials,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut users: Vec<_> = request.users.into_iter().flatten().map(|user| user.name).collect();
    if users.is_empty() {
        users.extend(credentials.users().map(|user| str_bytes(user.to_owned())));
    }
    let results = dedup(users, Clone::clone).map(|(user, is_repeated)| {
        let infos = credentials.describe(&user).map(|(mechanism, iterations)| {
            CredentialInfo::default().with_mechanism(mechanism).with_iterations(iterations)
        });
        let infos: Vec<_> = infos.collect();
        let result = DescribeUserScramCredentialsResult::default().with_user(user);
        let (error, message) = if is_repeated {
            (ErrorCode::DuplicateResource, "The request names this user more than once.")
        } else if infos.is_empty() {
            (ErrorCode::ResourceNotFound, "This user has no SCRAM credentials.")
        } else {
            return result.with_credential_infos(infos);
        };
        result.with_error_code(error.code()).with_error_message(Some(str_bytes(message)))
    });
    DescribeUserScramCredentialsResponse::default().with_results(results.collect())
}
