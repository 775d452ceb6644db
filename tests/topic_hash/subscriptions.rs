//! The index between groups and topics, and its export and import.

use kafka_coordination::TopicName;
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::topic_hash::{GroupSubscription, Subscriptions, SubscriptionsError};
use std::collections::BTreeSet;

fn groups<'a>(subscriptions: &'a Subscriptions, topic: &str) -> BTreeSet<&'a str> {
    subscriptions.groups(topic).collect()
}

fn topics<'a>(subscriptions: &'a Subscriptions, group: &str) -> Vec<&'a str> {
    subscriptions.topics(group).map(TopicName::as_str).collect()
}

#[test]
fn the_index_follows_changing_subscriptions() {
    let mut subscriptions = Subscriptions::new(3);
    subscriptions.subscribe("g", ["foo", "bar"]);
    subscriptions.subscribe("h", ["foo", "zoo"]);
    assert_eq!(groups(&subscriptions, "foo"), ["g", "h"].into());
    assert_eq!(topics(&subscriptions, "g"), ["bar", "foo"]);

    subscriptions.subscribe("g", ["foo", "foo", "zoo", "foo"]);
    assert_eq!(topics(&subscriptions, "g"), ["foo", "zoo"]);
    assert_eq!(
        (groups(&subscriptions, "bar"), groups(&subscriptions, "zoo")),
        ([].into(), ["g", "h"].into())
    );
    subscriptions.subscribe("g", ["zoo", "foo"]);
    assert_eq!(topics(&subscriptions, "g"), ["foo", "zoo"]);

    subscriptions.remove("h");
    assert_eq!(
        (groups(&subscriptions, "foo"), groups(&subscriptions, "zoo")),
        (["g"].into(), ["g"].into())
    );
    subscriptions.remove("h");
    subscriptions.remove("unknown");
    assert_eq!(subscriptions.group_count(), 1);
    subscriptions.subscribe("g", [] as [&str; 0]);
    assert_eq!(
        (
            subscriptions.group_count(),
            topics(&subscriptions, "g").len(),
            groups(&subscriptions, "foo").len()
        ),
        (0, 0, 0)
    );
}

#[test]
fn subscriptions_are_exported_and_imported() {
    let mut subscriptions = Subscriptions::new(3);
    subscriptions.subscribe("g", ["foo", "bar", "\u{1f600}", "\u{ffff}"]);
    subscriptions.subscribe("h", ["foo"]);
    subscriptions.subscribe("gone", ["foo"]);
    subscriptions.remove("gone");
    let exported: Vec<_> = subscriptions.export().collect();
    let expected = [
        GroupSubscription::new("g", ["bar", "foo", "\u{1f600}", "\u{ffff}"].map(Into::into).into()),
        GroupSubscription::new("h", vec!["foo".into()]),
    ];
    assert_eq!(exported, expected);
    let mut imported = Subscriptions::import(4, exported).unwrap();
    assert_eq!(imported.export().collect::<Vec<_>>(), expected);
    assert_eq!(groups(&imported, "foo"), ["g", "h"].into());
    let image = ClusterImage::new();
    assert_eq!(imported.metadata_hash("g", &image), subscriptions.metadata_hash("g", &image));
}

#[test]
fn an_invalid_state_is_not_imported() {
    let subscription = |group: &str, topics: &[&str]| {
        GroupSubscription::new(group, topics.iter().map(|&name| name.into()).collect())
    };
    let import_error = |groups: Vec<_>| Subscriptions::import(1, groups).unwrap_err();
    assert_eq!(
        import_error(vec![subscription("g", &[])]),
        SubscriptionsError::NoTopics { group: "g".into() }
    );
    assert_eq!(
        import_error(vec![
            subscription("g", &["a"]),
            subscription("h", &["a"]),
            subscription("g", &["b"])
        ]),
        SubscriptionsError::DuplicateGroup { group: "g".into() },
    );
    for topics in [["b", "a"], ["a", "a"], ["\u{ffff}", "\u{1f600}"]] {
        let [previous, topic] = topics.map(Into::into);
        let order = SubscriptionsError::Order { group: "g".into(), topic, previous };
        assert_eq!(import_error(vec![subscription("g", &topics)]), order);
    }
}

#[cfg(feature = "serde")]
#[test]
fn stored_subscriptions_stay_readable() {
    let mut subscriptions = Subscriptions::new(3);
    subscriptions.subscribe("g", ["foo", "bar"]);
    subscriptions.subscribe("h", ["foo"]);
    let exported: Vec<_> = subscriptions.export().collect();
    crate::serde_check::assert_serde_format(&exported, include_str!("subscriptions.json"));
}
