//! Group requests and responses, compared with the bytes that Apache Kafka 4.4.0 encodes.
//!
//! `kafka.txt` has three lines for each API at each version: a request, the response of the
//! coordinator whose state [`Host::new`] sets up, and the `NOT_COORDINATOR` response. Each line has
//! its kind (`request`, `response` or `refused`), the API key, the version, and the message in hex,
//! header included. `Groups.java` writes the file; run it as `../altered/README.md` describes.

mod host;
mod offsets;
mod versions;

use kafka_coordination::ErrorCode;
use kafka_coordination::wire::group::error_response;
use kafka_coordination::wire::request_versions;
use kafka_protocol::messages::{MetadataRequest, RequestKind, ResponseKind};

use crate::kafka_bytes::{self, encoded, messages};
use host::Host;

const KAFKA_VECTORS: &str = include_str!("kafka.txt");

fn kafka_request(key: i16, version: i16) -> RequestKind {
    kafka_bytes::request(KAFKA_VECTORS, key, version)
}

#[test]
fn responses_equal_kafkas() {
    let mut versions: Vec<(i16, i16)> = Vec::new();
    for (key, version, bytes) in messages(KAFKA_VECTORS, "response") {
        let mut host = Host::new();
        if key == 69 {
            // There must be a consumer group to describe.
            host.serve(kafka_request(68, 1), 1);
        }
        let response = host.serve(kafka_request(key, version), version);
        assert_eq!(encoded(key, version, &response), bytes, "{key} v{version}: {response:?}");
        versions.push((key, version));
    }
    let keys = [8, 9, 11, 12, 13, 14, 15, 16, 28, 42, 47, 68, 69];
    let all = keys.into_iter().flat_map(|key| {
        request_versions(key).into_iter().flatten().map(move |version| (key, version))
    });
    assert_eq!(versions, all.collect::<Vec<_>>());
}

#[test]
fn not_coordinator_responses_equal_kafkas() {
    for (key, version, bytes) in messages(KAFKA_VECTORS, "refused") {
        let request = kafka_request(key, version);
        let response = error_response(&request, version, ErrorCode::NotCoordinator).unwrap();
        assert_eq!(encoded(key, version, &response), bytes, "{key} v{version}: {response:?}");
    }
}

#[test]
fn a_heartbeat_gets_no_error_while_the_coordinator_loads() {
    let RequestKind::Heartbeat(request) = kafka_request(12, 4) else { panic!() };
    let loading = ErrorCode::CoordinatorLoadInProgress;
    let response = error_response(&RequestKind::Heartbeat(request), 4, loading);
    let Some(ResponseKind::Heartbeat(response)) = response else { panic!() };
    assert_eq!(response.error_code, 0);
}

#[test]
fn a_non_group_request_has_no_group_error_response() {
    let request = RequestKind::Metadata(MetadataRequest::default());
    assert_eq!(error_response(&request, 12, ErrorCode::NotCoordinator), None);
}
