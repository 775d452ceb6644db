//! A request that began with an authorizer, and whose response is built without one.

use super::host;
use crate::dispatch::host::{Host, PARTITIONS};
use crate::dispatch::requests::str_bytes;
use crate::events::events;
use kafka_coordination::wire::dispatch::Context;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ListGroupsRequest, ListTransactionsRequest, OffsetFetchRequest,
    RequestHeader, RequestKind,
};

/// The response as text, and the number of error events. Each context has an authorizer that allows
/// everything, or has none.
fn serve(host: &mut Host, version: i16, request: RequestKind, has: [bool; 2]) -> (String, usize) {
    let (header, image) =
        (RequestHeader::default().with_request_api_version(version), host.image.clone());
    let open = Context::new(&header, [10, 0, 0, 1].into(), &image, PARTITIONS, PARTITIONS);
    let [first, second] =
        has.map(|has| if has { open.with_authorizer(&|_, _| true) } else { open });
    let mut response = String::new();
    let events = events(|| {
        let exchange = crate::dispatch::begin(request, &first).unwrap();
        response = format!("{:?}", super::complete(host, exchange, &second));
    });
    (response, events.iter().filter(|it| it.starts_with("ERROR")).count())
}

#[test]
fn a_later_context_that_lacks_the_authorizer_denies() {
    let all_topics = OffsetFetchRequestGroup::default()
        .with_group_id(str_bytes("open-offsets-b"))
        .with_topics(None);
    let consumers =
        ConsumerGroupDescribeRequest::default().with_group_ids(vec![str_bytes("open-consumers-a")]);
    let host = &mut host();
    for (version, request, secret) in [
        (4, RequestKind::from(ListGroupsRequest::default()), "secret-offsets-b"),
        (0, ListTransactionsRequest::default().into(), "open-transaction-b"),
        (9, OffsetFetchRequest::default().with_groups(vec![all_topics]).into(), "orders"),
        (1, consumers.into(), "orders"),
    ] {
        for has in [[true, false], [true, true], [false, true], [false, false]] {
            let (response, errors) = serve(host, version, request.clone(), has);
            let expected = if has == [true, false] { (false, 1) } else { (true, 0) };
            assert_eq!((response.contains(secret), errors), expected, "{has:?}: {response}");
        }
    }
}
