//! The first copy of a request arrives after its retry, which has come on a newer connection.

use super::client::{self, Client};
use super::{ALONE, formatted};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, RequestKind, WriteTxnMarkersRequest,
};

#[test]
fn a_late_request_changes_no_file() {
    for index in 0..3 {
        let disk = formatted(ALONE);
        let client = Client::start(&disk, ALONE).unwrap();
        client.create_topic();
        let (producer, given_up) = (client.init_producer(true), client.connect());
        let markers = vec![client::abort_marker(producer, client::topic())];
        let markers = WriteTxnMarkersRequest::default().with_markers(markers);
        let requests: [(_, _, RequestKind); 3] = [
            (ApiKey::EndTxn, 3, client::commit_transaction(producer).into()),
            (ApiKey::WriteTxnMarkers, 2, markers.into()),
            (ApiKey::OffsetCommit, 8, client::commit_offset(10).into()),
        ];
        let (api, version, request) = requests[index].clone();
        client.add_partitions(producer, vec![1]);
        client.ask(api, version, request.clone());
        // The sender goes on.
        client.commit_offset(20);
        client.send(0, producer, true, "next");
        let files = disk.files();

        client.ask_on(&given_up, api, version, request.clone());
        assert!(disk.files() == files, "a late {api:?} has changed a file");

        client.ask(api, version, request);
        assert!(disk.files() != files, "{api:?} changes nothing in any case");
    }
}
