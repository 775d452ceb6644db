//! The filter of `DescribeClientQuotas`. Kafka: `ClientQuotasImage.describe`.

use crate::error_code::ErrorCode;
use arrayvec::ArrayVec;
use thiserror::Error;

const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];

/// The entities that a `DescribeClientQuotas` request selects.
///
/// ```
/// use kafka_coordination::quota::QuotaFilter;
///
/// // The match type 0 selects a name.
/// let filter = QuotaFilter::new([("user", 0, Some("alice"))], false)?;
/// assert!(filter.matches([("user", Some("alice")), ("client-id", None)]));
/// assert!(!filter.matches([("user", None)]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "ClientQuotaFilter")]
pub struct QuotaFilter<'a> {
    /// Each entity type occurs at most once.
    components: ArrayVec<(&'a str, Match<'a>), { ENTITY_TYPES.len() }>,
    is_strict: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Match<'a> {
    /// This name, or the default entity.
    Exact(Option<&'a str>),
    Any,
}

/// Why a [`QuotaFilter`] is not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum QuotaFilterError {
    /// An entity type is the empty string.
    #[error("an entity type is empty")]
    EmptyType,
    /// Two components have the same entity type.
    #[error("an entity type occurs twice")]
    DuplicateType,
    /// An entity type is unknown.
    #[error("an entity type is not user, client-id or ip")]
    UnknownType,
    /// A match type is unknown, or does not fit its name.
    #[error("a match type is not 0 with a name, or 1 or 2 without a name")]
    InvalidMatch,
    /// The entity type `ip` occurs together with another.
    #[error("the entity type ip cannot be combined with another")]
    IpWithOtherType,
}

impl QuotaFilterError {
    /// The top-level error of the response.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::UnknownType => ErrorCode::UnsupportedVersion,
            _ => ErrorCode::InvalidRequest,
        }
    }
}

impl<'a> QuotaFilter<'a> {
    /// Validates the components of a request: each an entity type, a match type and a name. The
    /// match type 0 selects that name, 1 the default entity, and 2 both the default and all names.
    /// A strict filter excludes the entities that also have other types. O(1).
    ///
    /// # Errors
    /// The first fault, in the order of the components.
    pub fn new(
        components: impl IntoIterator<Item = (&'a str, i8, Option<&'a str>)>,
        is_strict: bool,
    ) -> Result<Self, QuotaFilterError> {
        let mut filter = Self { components: ArrayVec::new(), is_strict };
        for (entity_type, match_type, name) in components {
            if entity_type.is_empty() {
                return Err(QuotaFilterError::EmptyType);
            } else if filter.component(entity_type).is_some() {
                return Err(QuotaFilterError::DuplicateType);
            } else if !ENTITY_TYPES.contains(&entity_type) {
                return Err(QuotaFilterError::UnknownType);
            }
            let name = match (match_type, name) {
                (0, Some(_)) | (1, None) => Match::Exact(name),
                (2, None) => Match::Any,
                _ => return Err(QuotaFilterError::InvalidMatch),
            };
            filter.components.push((entity_type, name));
        }
        if filter.components.len() > 1 && filter.component("ip").is_some() {
            return Err(QuotaFilterError::IpWithOtherType);
        }
        Ok(filter)
    }

    /// Whether the filter selects an entity: its distinct types, each with a name, or with `None`
    /// for the default. O(size of the entity).
    pub fn matches<'e>(
        &self,
        entity: impl IntoIterator<Item = (&'e str, Option<&'e str>)>,
    ) -> bool {
        let mut matched = 0;
        for (entity_type, name) in entity {
            match self.component(entity_type) {
                Some(Match::Exact(selected)) if selected != name => return false,
                Some(_) => matched += 1,
                None if self.is_strict => return false,
                None => {}
            }
        }
        matched == self.components.len() && (matched > 0 || !self.is_strict)
    }

    fn component(&self, entity_type: &str) -> Option<Match<'a>> {
        self.components.iter().find(|(other, _)| *other == entity_type).map(|(_, name)| *name)
    }
}
