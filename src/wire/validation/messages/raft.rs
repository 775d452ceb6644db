//! The schemas of the messages between replicas of the metadata quorum, other than `Fetch`.

use crate::wire::validation::schema::FieldKind::{Array, Bytes, String, Struct};
use crate::wire::validation::schema::{
    BOOLEAN, Field, INT16, INT32, INT64, Message, UINT16, UUID, request, response,
};
use kafka_protocol::messages::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchSnapshotRequest, VoteRequest,
};

const NODE_ENDPOINTS: Field = Field::tagged(
    0,
    "node_endpoints",
    Array(&Struct(&[
        Field::new("node_id", INT32),
        Field::new("host", String),
        Field::new("port", UINT16),
    ])),
)
.since(1);

const LEADER_ENDPOINTS: Field = Field::new(
    "leader_endpoints",
    Array(&Struct(&[
        Field::new("name", String),
        Field::new("host", String),
        Field::new("port", UINT16),
    ])),
)
.since(1);

/// The fields of the `BeginQuorumEpoch` and `EndQuorumEpoch` responses.
const EPOCH_RESPONSE: &[Field] = &[
    Field::new("error_code", INT16),
    Field::new(
        "topics",
        Array(&Struct(&[
            Field::new("topic_name", String),
            Field::new(
                "partitions",
                Array(&Struct(&[
                    Field::new("partition_index", INT32),
                    Field::new("error_code", INT16),
                    Field::new("leader_id", INT32),
                    Field::new("leader_epoch", INT32),
                ])),
            ),
        ])),
    ),
    NODE_ENDPOINTS,
];

pub(in crate::wire::validation) const VOTE: Message = Message {
    fields: &[
        Field::new("cluster_id", String).nullable(),
        Field::new("voter_id", INT32).since(1),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("topic_name", String),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("partition_index", INT32),
                        Field::new("replica_epoch", INT32),
                        Field::new("replica_id", INT32),
                        Field::new("replica_directory_id", UUID).since(1),
                        Field::new("voter_directory_id", UUID).since(1),
                        Field::new("last_offset_epoch", INT32),
                        Field::new("last_offset", INT64),
                        Field::new("pre_vote", BOOLEAN).since(2),
                    ])),
                ),
            ])),
        ),
    ],
    ..request::<VoteRequest>()
};

pub(in crate::wire::validation) const VOTE_RESPONSE: Message = Message {
    fields: &[
        Field::new("error_code", INT16),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("topic_name", String),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("partition_index", INT32),
                        Field::new("error_code", INT16),
                        Field::new("leader_id", INT32),
                        Field::new("leader_epoch", INT32),
                        Field::new("vote_granted", BOOLEAN),
                    ])),
                ),
            ])),
        ),
        NODE_ENDPOINTS,
    ],
    ..response::<VoteRequest>()
};

pub(in crate::wire::validation) const BEGIN_QUORUM_EPOCH: Message = Message {
    flexible_from: 1,
    fields: &[
        Field::new("cluster_id", String).nullable(),
        Field::new("voter_id", INT32).since(1),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("topic_name", String),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("partition_index", INT32),
                        Field::new("voter_directory_id", UUID).since(1),
                        Field::new("leader_id", INT32),
                        Field::new("leader_epoch", INT32),
                    ])),
                ),
            ])),
        ),
        LEADER_ENDPOINTS,
    ],
    ..request::<BeginQuorumEpochRequest>()
};

pub(in crate::wire::validation) const BEGIN_QUORUM_EPOCH_RESPONSE: Message =
    Message { flexible_from: 1, fields: EPOCH_RESPONSE, ..response::<BeginQuorumEpochRequest>() };

pub(in crate::wire::validation) const END_QUORUM_EPOCH: Message = Message {
    flexible_from: 1,
    fields: &[
        Field::new("cluster_id", String).nullable(),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("topic_name", String),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("partition_index", INT32),
                        Field::new("leader_id", INT32),
                        Field::new("leader_epoch", INT32),
                        Field::new("preferred_successors", Array(&INT32)).until(0),
                        Field::new(
                            "preferred_candidates",
                            Array(&Struct(&[
                                Field::new("candidate_id", INT32),
                                Field::new("candidate_directory_id", UUID),
                            ])),
                        )
                        .since(1),
                    ])),
                ),
            ])),
        ),
        LEADER_ENDPOINTS,
    ],
    ..request::<EndQuorumEpochRequest>()
};

pub(in crate::wire::validation) const END_QUORUM_EPOCH_RESPONSE: Message =
    Message { flexible_from: 1, fields: EPOCH_RESPONSE, ..response::<EndQuorumEpochRequest>() };

const SNAPSHOT_ID: &[Field] = &[Field::new("end_offset", INT64), Field::new("epoch", INT32)];

pub(in crate::wire::validation) const FETCH_SNAPSHOT: Message = Message {
    fields: &[
        Field::new("replica_id", INT32),
        Field::new("max_bytes", INT32),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("name", String),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("partition", INT32),
                        Field::new("current_leader_epoch", INT32),
                        Field::new("snapshot_id", Struct(SNAPSHOT_ID)),
                        Field::new("position", INT64),
                        Field::tagged(0, "replica_directory_id", UUID).since(1),
                    ])),
                ),
            ])),
        ),
        Field::tagged(0, "cluster_id", String).nullable(),
    ],
    ..request::<FetchSnapshotRequest>()
};

pub(in crate::wire::validation) const FETCH_SNAPSHOT_RESPONSE: Message = Message {
    fields: &[
        Field::new("throttle_time_ms", INT32),
        Field::new("error_code", INT16),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("name", String),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("index", INT32),
                        Field::new("error_code", INT16),
                        Field::new("snapshot_id", Struct(SNAPSHOT_ID)),
                        Field::new("size", INT64),
                        Field::new("position", INT64),
                        Field::new("unaligned_records", Bytes),
                        Field::tagged(
                            0,
                            "current_leader",
                            Struct(&[
                                Field::new("leader_id", INT32),
                                Field::new("leader_epoch", INT32),
                            ]),
                        ),
                    ])),
                ),
            ])),
        ),
        NODE_ENDPOINTS,
    ],
    ..response::<FetchSnapshotRequest>()
};
