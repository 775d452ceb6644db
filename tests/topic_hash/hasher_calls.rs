//! Every way to hash a topic gives the reference hash, whatever the hasher has hashed before.

use crate::choices::Choices;
use crate::host_image::{HostImage, NAMES};
use crate::reference;
use crate::seed::exact_seeds;
use kafka_coordination::topic_hash::{MetadataHash, TopicHash, TopicHasher};
use std::collections::BTreeSet;

/// Hashes some topics with one `ImageHasher`, which reads the rack of each of their brokers once.
fn check_image_hasher(hasher: &mut TopicHasher, image: &HostImage, names: &[&str]) {
    let mut hasher = hasher.with_image(image);
    let mut brokers = BTreeSet::new();
    for &name in names {
        let Some(topic) = image.topics.get(name) else { continue };
        let expected = reference::topic_hash(image, name);
        let new_brokers = topic.brokers().filter(|&broker| brokers.insert(broker)).count();
        image.rack_lookups.set(0);
        assert_eq!(Some(hasher.topic_hash(topic.view(name)).as_i64()), expected, "{image:?}");
        assert_eq!(image.rack_lookups.get(), new_brokers, "{image:?}");
    }
}

#[test]
fn a_reused_hasher_gives_the_reference_hash_for_any_image() {
    for seed in exact_seeds(20) {
        let mut choices = Choices::new(seed);
        let mut image = HostImage::random(&mut choices);
        let mut hasher = TopicHasher::default();
        for _ in 0..30 {
            image.change(&mut choices);
            check_image_hasher(&mut hasher, &image, &choices.some_of(&NAMES, 4));
            image.change(&mut choices);
            let name = choices.one_of(&NAMES);
            let expected = reference::topic_hash(&image, name).map(TopicHash::from_i64);
            let hash = image.topics.get(name).map(|it| hasher.topic_hash(&image, it.view(name)));
            assert_eq!(hash, expected, "{name:?} in {image:?}");
            assert_eq!(TopicHash::of(&image, name), expected, "{name:?} in {image:?}");
        }
    }
}

#[test]
fn topic_hashes_in_any_order_and_with_repetitions_give_the_reference_metadata_hash() {
    for seed in exact_seeds(50) {
        let mut choices = Choices::new(seed);
        let image = HostImage::random(&mut choices);
        let mut names = choices.some_of(&NAMES, 8);
        let hashes = names.iter().filter_map(|&name| Some((name, TopicHash::of(&image, name)?)));
        let hash = MetadataHash::of(hashes);
        let mut seen = BTreeSet::new();
        names.retain(|&name| seen.insert(name));
        assert_eq!(hash.as_i64(), reference::metadata_hash(&image, names), "seed {seed}");
    }
}

#[cfg(feature = "std")]
#[test]
fn the_draft_hash_of_any_topic_is_the_reference_hash() {
    use kafka_coordination::topic_hash::DraftTopicHash;

    for seed in exact_seeds(50) {
        let image = HostImage::random(&mut Choices::new(seed));
        for (name, topic) in &image.topics {
            let expected = reference::draft_hash(&image, name).unwrap();
            let hash = DraftTopicHash::of(&image, topic.view(name));
            assert_eq!(hash.as_i64(), expected, "{name:?} in {image:?}");
            assert_eq!(format!("{hash:?}"), format!("DraftTopicHash({expected})"));
        }
    }
}

#[test]
fn hashes_are_printed_as_signed_decimals_on_one_line() {
    assert_eq!(format!("{:#?}", TopicHash::from_i64(-17)), "TopicHash(-17)");
    assert_eq!(format!("{:#?}", MetadataHash::from_i64(-17)), "MetadataHash(-17)");
}
