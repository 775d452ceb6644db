//! The directories in Kafka's layout that the broker of commit `72c2ba45` wrote open whole: that of
//! a single node, and that of a member of a cluster.
//!
//! Both got the same requests, and have segments of a few batches. The single node was killed, and
//! the member shut down cleanly. The broker's clock was set to the year 2100, so nothing in the
//! directories expires or times out.

use crate::controller::Controller;
use crate::coordinators::{name, stable_offsets, transaction};
use crate::directories::{fetch, fetch_from, values};
use crate::nodes::{commit_the_open_transaction, has_description, start_member, wait_until};
use crate::program::{Client, Directory, Program};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{MetadataRequest, ShareFetchRequest};

/// A new member of the share group `workers` fetches `jobs`. Returns each offset that it acquires,
/// with its delivery count.
fn acquire_jobs(client: &mut Client) -> Vec<(i64, i16)> {
    let jobs = MetadataRequestTopic::default().with_name(Some(name("jobs")));
    let metadata = client.call(12, &MetadataRequest::default().with_topics(Some(vec![jobs])));
    let topic = FetchTopic::default().with_topic_id(metadata.topics[0].topic_id);
    let request = ShareFetchRequest::default()
        .with_group_id(Some(name("workers")))
        .with_member_id(Some(name("successor")))
        .with_max_wait_ms(60_000)
        .with_min_bytes(1)
        .with_max_records(100)
        .with_batch_size(100)
        .with_topics(vec![topic.with_partitions(vec![FetchPartition::default()])]);
    let partition = client.call(1, &request).responses.remove(0).partitions.remove(0);
    assert_eq!(partition.error_code, 0);
    let ranges = partition.acquired_records.into_iter();
    ranges
        .flat_map(|it| (it.first_offset..=it.last_offset).map(move |at| (at, it.delivery_count)))
        .collect()
}

fn check_contents(client: &mut Client) {
    wait_until("the description is loaded", || has_description(client));
    wait_until("the transactions are loaded", || transaction(client, "committer").error_code == 0);

    // The first three records were deleted.
    let orders = fetch_from(client, "orders", 0, 3);
    assert_eq!(orders.log_start_offset, 3);
    assert_eq!(values(&orders), (3..12).map(|n| format!("order-{n}")).collect::<Vec<_>>());
    assert_eq!(stable_offsets(client, "billing"), [7, -1].map(|it| (0, it, String::new())));
    // Twelve values of three keys, of which the last four are in the active segment.
    let prices = values(&fetch(client, "prices", 0));
    assert_eq!(prices, (5..12).map(|n| format!("price-{n}")).collect::<Vec<_>>());

    let payments = fetch(client, "payments", 0);
    assert_eq!((payments.last_stable_offset, payments.high_watermark), (4, 5));
    assert_eq!(values(&payments), ["committed"]);
    commit_the_open_transaction(client);

    // Of six records, a member has accepted 0 and 3, rejected 1, and released the others.
    assert_eq!(acquire_jobs(client), [(2, 2), (4, 2), (5, 2)]);
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_single_node_has_everything() {
    let directory = Directory::copy("layout/single");
    let mut broker = Program::start("broker", &directory, &["--listen", "127.0.0.1:0"]);
    check_contents(&mut broker.connect());
}

#[test]
#[cfg_attr(not(unix), ignore = "the broker's data directory needs Unix")]
fn a_member_has_everything_after_a_clean_and_an_unclean_shutdown() {
    for is_clean in [true, false] {
        let directory = Directory::copy("layout/member");
        if !is_clean {
            std::fs::remove_file(directory.path().join(".kafka_cleanshutdown")).unwrap();
        }
        let controller = Controller::start(include_bytes!("directories/layout/metadata.log"));
        check_contents(&mut start_member(&directory, &controller).connect());
    }
}
