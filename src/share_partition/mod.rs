//! Share partitions: what the leader of a partition keeps for the share groups that read it.

mod partition;
