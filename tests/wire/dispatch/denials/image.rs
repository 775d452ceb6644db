//! The responses from the metadata image, for a client with some permissions.

use super::{image, view};
use crate::dispatch::requests::str_bytes;
use crate::events::events;
use core::panic::{RefUnwindSafe, UnwindSafe};
use kafka_coordination::metadata::{ClusterImage, CoordinatorType};
use kafka_coordination::wire::cluster::ClusterView;
use kafka_coordination::wire::dispatch::{Operation, Resource};
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeTopicPartitionsRequest, FindCoordinatorRequest, MetadataRequest,
};

const DESCRIBE: i32 = 1 << 8;
const CREATE: i32 = 1 << 5;

const _: () = {
    const fn has_auto_traits<T: Copy + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    has_auto_traits::<ClusterView<'_>>();
};

fn cluster() -> ClusterImage {
    image([("a", 1), ("b-secret", 2), ("c", 3), ("d-secret", 4)])
}

/// The client may describe what is not secret, and create the topics whose names start with `new`.
fn client(operation: Operation, resource: Resource<'_>) -> bool {
    match (operation, resource) {
        (Operation::Describe, Resource::Topic(it) | Resource::Group(it)) => !it.ends_with("secret"),
        (Operation::Create, Resource::Topic(it)) => it.starts_with("new"),
        _ => false,
    }
}

fn metadata_request(names: Option<&[&str]>) -> MetadataRequest {
    let topic = |name: &&str| MetadataRequestTopic::default().with_name(Some(str_bytes(name)));
    MetadataRequest::default()
        .with_topics(names.map(|names| names.iter().map(topic).collect()))
        .with_include_topic_authorized_operations(true)
}

#[test]
fn metadata_for_all_topics_omits_the_denied_ones_without_an_event() {
    let image = cluster();
    let events = events(|| {
        let (response, _) = view(&image, &client).metadata(&metadata_request(None), 12);
        let topics = response.topics.iter();
        let topics =
            topics.map(|it| (it.name.as_ref().unwrap().as_str(), it.topic_authorized_operations));
        assert_eq!(topics.collect::<Vec<_>>(), [("a", DESCRIBE), ("c", DESCRIBE)]);
    });
    assert_eq!(events, [""; 0]);
}

#[test]
fn auto_creation_needs_create_on_the_topic_or_on_the_cluster() {
    let image = cluster();
    let request = metadata_request(Some(&["__consumer_offsets", "a", "new", "new-secret", "x y"]));
    let serve = |view: ClusterView<'_>, request: &MetadataRequest| {
        let (response, topics_to_create) = view.metadata(request, 12);
        let topics = response.topics.iter();
        let topics =
            topics.map(|it| (it.error_code, it.is_internal, it.topic_authorized_operations));
        (topics.collect::<Vec<_>>(), topics_to_create)
    };
    let (denied, existing) = ((29, false, i32::MIN), (0, false, DESCRIBE));
    let missing = (3, false, DESCRIBE | CREATE);

    let events = events(|| {
        let (topics, created) = serve(view(&image, &client), &request);
        assert_eq!(topics, [(29, true, i32::MIN), existing, missing, denied, denied]);
        assert_eq!(created, ["new".into()]);
    });
    assert_eq!(
        events,
        [
            "INFO an operation was denied operation=Create resource=Topic(\"__consumer_offsets\")",
            "INFO an operation was denied operation=Describe resource=Topic(\"new-secret\")",
            "INFO an operation was denied operation=Create resource=Topic(\"x y\")",
        ]
    );

    let unchecked = [(3, true, DESCRIBE), existing, missing, denied, (17, false, DESCRIBE)];
    let admin = |it: Operation, on: Resource<'_>| {
        (it, on) == (Operation::Create, Resource::Cluster) || client(it, on)
    };
    let (topics, created) = serve(view(&image, &admin), &request);
    assert_eq!(topics, unchecked);
    assert_eq!(created, ["__consumer_offsets".into(), "new".into()]);

    let without_creation = request.with_allow_auto_topic_creation(false);
    assert_eq!(serve(view(&image, &client), &without_creation), (unchecked.into(), Vec::new()));
}

#[test]
fn the_operations_on_the_cluster_need_describe() {
    let image = cluster();
    let metadata = metadata_request(None).with_include_cluster_authorized_operations(true);
    let describe =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    for (denied, expected) in [(Operation::Describe, 0), (Operation::Create, 8096 - CREATE)] {
        let hook = |operation: Operation, _: Resource<'_>| operation != denied;
        let view = view(&image, &hook);
        assert_eq!(view.metadata(&metadata, 10).0.cluster_authorized_operations, expected);
        assert_eq!(view.describe_cluster(&describe).cluster_authorized_operations, expected);
    }
}

#[test]
fn denied_topics_fill_no_page_and_are_never_the_cursor() {
    let image = cluster();
    let page = |names: &[&str], cursor: Option<&str>| {
        let topics = names.iter().map(|name| TopicRequest::default().with_name(str_bytes(name)));
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(topics.collect())
            .with_response_partition_limit(2)
            .with_cursor(cursor.map(|name| Cursor::default().with_topic_name(str_bytes(name))));
        let response = view(&image, &client).describe_topic_partitions(&request);
        let topics = response.topics.iter().map(|it| {
            let name = it.name.as_ref().unwrap().as_str();
            assert_eq!(
                it.topic_authorized_operations,
                if it.error_code == 0 { DESCRIBE } else { i32::MIN }
            );
            format!("{name}:{}:{}", it.error_code, it.partitions.len())
        });
        let next =
            response.next_cursor.as_ref().map(|it| format!("next:{}", it.topic_name.as_str()));
        topics.chain(next).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(page(&[], None), "a:0:2 next:c");
    assert_eq!(page(&[], Some("c")), "c:0:2");
    let names = ["d-secret", "c", "b-secret", "a"];
    assert_eq!(page(&names, None), "a:0:2 b-secret:29:0 d-secret:29:0 next:c");
    assert_eq!(page(&names, Some("c")), "c:0:2 d-secret:29:0");
}

#[test]
fn only_an_authorized_key_creates_the_internal_topic() {
    let image = cluster();
    let find = |key_type, keys: &[&str]| {
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_coordinator_keys(keys.iter().map(|key| str_bytes(key)).collect());
        let (response, missing) = view(&image, &client).find_coordinator(&request, 6);
        (response.coordinators.iter().map(|it| it.error_code).collect::<Vec<_>>(), missing)
    };
    assert_eq!(find(0, &["secret"]), (vec![30], None));
    assert_eq!(find(0, &["secret", "g"]), (vec![30, 15], Some(CoordinatorType::Group)));
    assert_eq!(find(1, &["t"]), (vec![53], None));
    assert_eq!(find(2, &["a", "b"]), (vec![31, 31], None));
}
