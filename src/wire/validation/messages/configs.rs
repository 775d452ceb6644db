//! The schemas of the APIs that describe and alter the configs of topics, groups and brokers,
//! client quotas, and SCRAM credentials.

use crate::wire::validation::schema::FieldKind::{Array, String, Struct};
use crate::wire::validation::schema::{BOOLEAN, Field, INT8, Message, request};
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeClientQuotasRequest, DescribeConfigsRequest,
    DescribeUserScramCredentialsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest,
};

pub(in crate::wire::validation) const DESCRIBE_CONFIGS: Message = Message {
    flexible_from: 4,
    fields: &[
        Field::new(
            "resources",
            Array(&Struct(&[
                Field::new("resource_type", INT8),
                Field::new("resource_name", String),
                Field::new("configuration_keys", Array(&String)).nullable(),
            ])),
        ),
        Field::new("include_synonyms", BOOLEAN),
        Field::new("include_documentation", BOOLEAN).since(3),
    ],
    ..request::<DescribeConfigsRequest>()
};

pub(in crate::wire::validation) const ALTER_CONFIGS: Message = Message {
    flexible_from: 2,
    fields: &[
        Field::new(
            "resources",
            Array(&Struct(&[
                Field::new("resource_type", INT8),
                Field::new("resource_name", String),
                Field::new(
                    "configs",
                    Array(&Struct(&[
                        Field::new("name", String),
                        Field::new("value", String).nullable(),
                    ])),
                ),
            ])),
        ),
        Field::new("validate_only", BOOLEAN),
    ],
    ..request::<AlterConfigsRequest>()
};

pub(in crate::wire::validation) const INCREMENTAL_ALTER_CONFIGS: Message = Message {
    flexible_from: 1,
    fields: &[
        Field::new(
            "resources",
            Array(&Struct(&[
                Field::new("resource_type", INT8),
                Field::new("resource_name", String),
                Field::new(
                    "configs",
                    Array(&Struct(&[
                        Field::new("name", String),
                        Field::new("config_operation", INT8),
                        Field::new("value", String).nullable(),
                    ])),
                ),
            ])),
        ),
        Field::new("validate_only", BOOLEAN),
    ],
    ..request::<IncrementalAlterConfigsRequest>()
};

pub(in crate::wire::validation) const LIST_CONFIG_RESOURCES: Message = Message {
    fields: &[Field::new("resource_types", Array(&INT8)).since(1)],
    ..request::<ListConfigResourcesRequest>()
};

pub(in crate::wire::validation) const DESCRIBE_CLIENT_QUOTAS: Message = Message {
    flexible_from: 1,
    fields: &[
        Field::new(
            "components",
            Array(&Struct(&[
                Field::new("entity_type", String),
                Field::new("match_type", INT8),
                Field::new("match", String).nullable(),
            ])),
        ),
        Field::new("strict", BOOLEAN),
    ],
    ..request::<DescribeClientQuotasRequest>()
};

pub(in crate::wire::validation) const DESCRIBE_USER_SCRAM_CREDENTIALS: Message = Message {
    fields: &[Field::new("users", Array(&Struct(&[Field::new("name", String)]))).nullable()],
    ..request::<DescribeUserScramCredentialsRequest>()
};
