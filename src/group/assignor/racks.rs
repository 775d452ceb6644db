//! The racks that an assignor may follow.

use core::fmt;

use crate::metadata::MetadataImage;
use crate::topic::TopicId;

/// The racks of a group's members, and of the replicas of partitions: the second input of
/// [`Assignor::assign_with_racks`](super::Assignor::assign_with_racks).
///
/// ```
/// use kafka_coordination::TopicId;
/// use kafka_coordination::group::assignor::Racks;
/// use kafka_coordination::metadata::{ClusterImage, ImageDelta};
///
/// let orders = TopicId::from_u128(1);
/// let mut delta = ImageDelta::new(1);
/// delta.register_broker(1, Some("east")).register_broker(2, Some("west"));
/// delta.create_topic(orders, "orders").add_partition(orders, 0, &[2, 1]);
/// let mut image = ClusterImage::new();
/// image.apply(&delta)?;
///
/// let racks = Racks::new(&[Some("east"), None], &image);
/// assert_eq!(racks.of_member(0), Some("east"));
/// assert!(racks.of_partition(orders, 0).eq(["west", "east"]));
/// # Ok::<(), kafka_coordination::metadata::ImageError>(())
/// ```
#[derive(Clone, Copy)]
pub struct Racks<'a> {
    members: &'a [Option<&'a str>],
    image: &'a dyn MetadataImage,
}

impl<'a> Racks<'a> {
    /// Takes each member's rack, in the order of [`GroupSpec::members`](super::GroupSpec::members).
    pub const fn new(members: &'a [Option<&'a str>], image: &'a dyn MetadataImage) -> Self {
        Self { members, image }
    }

    /// Returns the `client.rack` of the member at this index. O(1).
    #[doc(alias = "rackId")]
    pub fn of_member(&self, index: usize) -> Option<&'a str> {
        self.members.get(index).copied().flatten()
    }

    /// Returns the rack of each replica whose broker is registered with one, the preferred leader
    /// first, so a rack may repeat. An unknown partition has none. One lookup in the image for the
    /// topic, and one for each replica.
    #[doc(alias = "racksForPartition")]
    pub fn of_partition(
        &self,
        topic: TopicId,
        partition: i32,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let image = self.image;
        let replicas = image.topic_by_id(topic).and_then(|topic| topic.replicas(partition));
        replicas.unwrap_or_default().iter().filter_map(move |&broker| image.rack(broker))
    }
}

impl fmt::Debug for Racks<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Racks").field("members", &self.members).finish_non_exhaustive()
    }
}
