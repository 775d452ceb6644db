//! The schemas of `OffsetForLeaderEpoch` and `AlterPartition`.

use crate::wire::validation::schema::FieldKind::{Array, String, Struct};
use crate::wire::validation::schema::{
    Field, INT8, INT16, INT32, INT64, Message, UUID, request, response,
};
use kafka_protocol::messages::{AlterPartitionRequest, OffsetForLeaderEpochRequest};

pub(in crate::wire::validation) const OFFSET_FOR_LEADER_EPOCH: Message = Message {
    flexible_from: 4,
    fields: &[
        Field::new("replica_id", INT32).since(3),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("topic", String),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("partition", INT32),
                        Field::new("current_leader_epoch", INT32),
                        Field::new("leader_epoch", INT32),
                    ])),
                ),
            ])),
        ),
    ],
    ..request::<OffsetForLeaderEpochRequest>()
};

pub(in crate::wire::validation) const ALTER_PARTITION: Message = Message {
    fields: &[
        Field::new("broker_id", INT32),
        Field::new("broker_epoch", INT64),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("topic_id", UUID),
                Field::new("partitions", Array(&Struct(ISR_PROPOSAL))),
            ])),
        ),
    ],
    ..request::<AlterPartitionRequest>()
};

const ISR_PROPOSAL: &[Field] = &[
    Field::new("partition_index", INT32),
    Field::new("leader_epoch", INT32),
    Field::new("new_isr", Array(&INT32)).until(2),
    Field::new(
        "new_isr_with_epochs",
        Array(&Struct(&[Field::new("broker_id", INT32), Field::new("broker_epoch", INT64)])),
    )
    .since(3),
    Field::new("leader_recovery_state", INT8),
    Field::new("partition_epoch", INT32),
];

pub(in crate::wire::validation) const ALTER_PARTITION_RESPONSE: Message = Message {
    fields: &[
        Field::new("throttle_time_ms", INT32),
        Field::new("error_code", INT16),
        Field::new(
            "topics",
            Array(&Struct(&[
                Field::new("topic_id", UUID),
                Field::new(
                    "partitions",
                    Array(&Struct(&[
                        Field::new("partition_index", INT32),
                        Field::new("error_code", INT16),
                        Field::new("leader_id", INT32),
                        Field::new("leader_epoch", INT32),
                        Field::new("isr", Array(&INT32)),
                        Field::new("leader_recovery_state", INT8),
                        Field::new("partition_epoch", INT32),
                    ])),
                ),
            ])),
        ),
    ],
    ..response::<AlterPartitionRequest>()
};
