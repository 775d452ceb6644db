//! `DescribeClientQuotas`.

use alloc::string::ToString as _;
use alloc::vec::Vec;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;

use super::{Context, Operation, Resource};
use crate::error_code::ErrorCode;
use crate::metadata::ClusterImage;
use crate::metadata::record::{ClientQuotaRecord, MetadataRecord, Text};
use crate::quota::QuotaFilter;
use crate::wire::str_bytes;

/// The response to `DescribeClientQuotas` (features `access` and `cluster`), which needs
/// `DESCRIBE_CONFIGS` on the cluster. It has all keys of each entity that the request's
/// [filter](QuotaFilter) selects, also those that no broker enforces. O(quotas in the image).
pub fn describe_client_quotas(
    request: &DescribeClientQuotasRequest,
    context: &Context<'_>,
    image: &ClusterImage,
) -> DescribeClientQuotasResponse {
    if let Err(error) = context.authorize(Operation::DescribeConfigs, Resource::Cluster) {
        return error_response(error, None);
    }
    #[allow(clippy::used_underscore_binding, reason = "the field's name in `kafka-protocol`")]
    let components =
        request.components.iter().map(|it| (&*it.entity_type, it.match_type, it._match.as_deref()));
    let filter = match QuotaFilter::new(components, request.strict) {
        Ok(filter) => filter,
        Err(error) => return error_response(error.code(), Some(error.to_string().into())),
    };
    // The quotas come first, and those of one entity are adjacent.
    let quotas = image.access_records().map_while(|record| match record {
        MetadataRecord::ClientQuota(quota) => Some(quota),
        _ => None,
    });
    let selected: Vec<_> = quotas.filter(|quota| filter.matches(entity(quota))).collect();
    let entries = selected.chunk_by(|a, b| a.entity == b.entity).map(entry);
    DescribeClientQuotasResponse::default().with_entries(Some(entries.collect()))
}

fn error_response(error: ErrorCode, message: Option<StrBytes>) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::default()
        .with_error_code(error.code())
        .with_error_message(message)
        .with_entries(None)
}

/// The image stores only valid UTF-8.
fn as_str(text: Text<'_>) -> &str {
    text.as_str().unwrap_or_default()
}

fn entity<'a>(quota: &ClientQuotaRecord<'a>) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
    quota.entity.iter().map(|it| (as_str(it.entity_type), it.entity_name.map(as_str)))
}

/// Converts the quotas of one entity.
fn entry(quotas: &[ClientQuotaRecord<'_>]) -> EntryData {
    let entity = quotas.first().into_iter().flat_map(entity).map(|(entity_type, name)| {
        EntityData::default()
            .with_entity_type(str_bytes(entity_type))
            .with_entity_name(name.map(str_bytes))
    });
    let values = quotas
        .iter()
        .map(|it| ValueData::default().with_key(str_bytes(as_str(it.key))).with_value(it.value));
    EntryData::default().with_entity(entity.collect()).with_values(values.collect())
}
