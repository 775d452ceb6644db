//! The configured limits, and which of them applies to a client. Kafka: `DefaultQuotaCallback`.

#[cfg(feature = "cluster")]
use crate::metadata::record::ClientQuotaRecord;
use alloc::boxed::Box;
use core::hash::BuildHasher as _;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "constructed by hosts")]
pub struct Client<'a> {
    /// The principal's name, without its type. `ANONYMOUS` without authentication.
    pub user: &'a str,
    /// The client id of the request header, or the empty string if that is null.
    ///
    /// Deviation: in Kafka, the quotas of the default client id do not apply to an empty client id
    /// (KAFKA-13341, KAFKA-15314). Here it is an id like any other.
    pub client_id: &'a str,
}

/// The clients to which a quota applies. `None` is the default entity: it gives each user or client
/// id a quota of its own. No name has that meaning, not even `<default>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "ClientQuotaEntity")]
pub enum QuotaEntity<'a> {
    /// A user, whose client ids share the quota.
    User(Option<&'a str>),
    /// A client id, whose users share the quota.
    ClientId(Option<&'a str>),
    /// A user, and one of its client ids.
    UserAndClientId(Option<&'a str>, Option<&'a str>),
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum QuotaType {
    /// `producer_byte_rate`: the bytes per second of `Produce` requests.
    Produce,
    /// `consumer_byte_rate`: the bytes per second of `Fetch` responses to consumers.
    Fetch,
    /// `request_percentage`: processing time, where 100 is one thread.
    Request,
}

/// How an entity refers to the user, or to the client id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Component {
    Named,
    Default,
    Absent,
}

impl Component {
    const fn of(name: Option<&str>) -> Self {
        if name.is_some() { Self::Named } else { Self::Default }
    }

    /// The component of a rate's key: a default gives each name a rate of its own.
    const fn of_rate(self) -> Self {
        match self {
            Self::Named | Self::Default => Self::Named,
            Self::Absent => Self::Absent,
        }
    }
}

/// The components of an entity for the user and for the client id.
type Level = (Component, Component);

/// All levels, by descending precedence.
const LEVELS: [Level; 8] = {
    use Component::{Absent, Default, Named};
    [
        (Named, Named),
        (Named, Default),
        (Named, Absent),
        (Default, Named),
        (Default, Default),
        (Default, Absent),
        (Absent, Named),
        (Absent, Default),
    ]
};

/// Identifies a limit or a rate. A name is empty unless its component is `Named`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key<S> {
    quota_type: QuotaType,
    level: Level,
    user: S,
    client_id: S,
}

impl<'a> Key<&'a str> {
    fn new(quota_type: QuotaType, level: Level, client: Client<'a>) -> Self {
        let name = |component, name| if component == Component::Named { name } else { "" };
        let (user, client_id) = (name(level.0, client.user), name(level.1, client.client_id));
        Self { quota_type, level, user, client_id }
    }

    fn of_entity(quota_type: QuotaType, entity: QuotaEntity<'a>) -> Self {
        let (level, user, client_id) = match entity {
            QuotaEntity::User(user) => ((Component::of(user), Component::Absent), user, None),
            QuotaEntity::ClientId(id) => ((Component::Absent, Component::of(id)), None, id),
            QuotaEntity::UserAndClientId(user, id) => {
                ((Component::of(user), Component::of(id)), user, id)
            }
        };
        Self { quota_type, level, user: user.unwrap_or(""), client_id: client_id.unwrap_or("") }
    }

    pub(super) fn boxed(self) -> Key<Box<str>> {
        let Self { quota_type, level, user, client_id } = self;
        Key { quota_type, level, user: user.into(), client_id: client_id.into() }
    }
}

impl Key<Box<str>> {
    pub(super) fn borrowed(&self) -> Key<&str> {
        let Self { quota_type, level, user, client_id } = self;
        Key { quota_type: *quota_type, level: *level, user, client_id }
    }

    /// Empty names are not passed to `memcmp`: with AVX-512 it takes some 100 ns for their dangling
    /// pointers.
    pub(super) fn is(&self, key: Key<&str>) -> bool {
        let is_equal =
            |own: &str, other: &str| own.len() == other.len() && (own.is_empty() || own == other);
        (self.quota_type, self.level) == (key.quota_type, key.level)
            && is_equal(&self.user, key.user)
            && is_equal(&self.client_id, key.client_id)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.user.len() + self.client_id.len()
    }
}

/// The quota that applies to a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quota<'a> {
    pub(super) limit: f64,
    /// The rate that is held to the limit.
    pub(super) rate: Key<&'a str>,
}

/// The limits of all entities. Each is above 0.
#[derive(Debug)]
pub(super) struct Limits {
    table: HashTable<(Key<Box<str>>, f64)>,
    hasher: FixedState,
    /// The number of limits of each quota type and level, so that lookups skip the unused levels.
    counts: [[usize; LEVELS.len()]; 3],
}

impl Limits {
    pub(super) fn new(hash_seed: u64) -> Self {
        let hasher = FixedState::with_seed(hash_seed);
        Self { table: HashTable::new(), hasher, counts: Default::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn set(
        &mut self,
        entity: QuotaEntity<'_>,
        quota_type: QuotaType,
        limit: Option<f64>,
    ) {
        let Self { table, hasher, counts } = self;
        let key = Key::of_entity(quota_type, entity);
        let counts = counts.get_mut(quota_type as usize).into_iter().flatten();
        let Some((count, _)) = counts.zip(LEVELS).find(|(_, level)| *level == key.level) else {
            debug_assert!(false, "each entity has a level");
            return;
        };
        let hash = hasher.hash_one(key);
        if let Ok(previous) = table.find_entry(hash, |(other, _)| other.is(key)) {
            previous.remove();
            *count -= 1;
        }
        if let Some(limit) = limit.filter(|limit| *limit > 0.0) {
            table.insert_unique(hash, (key.boxed(), limit), |it| hasher.hash_one(it.0.borrowed()));
            *count += 1;
        }
    }

    /// Applies a record, unless its key or one of its entity types is not enforced here.
    #[cfg(feature = "cluster")]
    pub(super) fn apply(&mut self, record: &ClientQuotaRecord<'_>) {
        let quota_type = match record.key.as_str() {
            Some("producer_byte_rate") => QuotaType::Produce,
            Some("consumer_byte_rate") => QuotaType::Fetch,
            Some("request_percentage") => QuotaType::Request,
            _ => return,
        };
        let (mut user, mut client_id) = (None, None);
        for entry in &record.entity {
            let name = entry.entity_name.map(crate::codec::Text::to_str_lossy);
            match entry.entity_type.as_str() {
                Some("user") => user = Some(name),
                Some("client-id") => client_id = Some(name),
                _ => return,
            }
        }
        let entity = match (&user, &client_id) {
            (Some(user), Some(id)) => QuotaEntity::UserAndClientId(user.as_deref(), id.as_deref()),
            (Some(user), None) => QuotaEntity::User(user.as_deref()),
            (None, Some(id)) => QuotaEntity::ClientId(id.as_deref()),
            (None, None) => return,
        };
        self.set(entity, quota_type, (!record.remove).then_some(record.value));
    }

    /// The quota of the first level that has a limit for the client.
    pub(super) fn find<'a>(&self, quota_type: QuotaType, client: Client<'a>) -> Option<Quota<'a>> {
        let counts = self.counts.get(quota_type as usize)?;
        counts.iter().zip(&LEVELS).filter(|(count, _)| **count > 0).find_map(|(_, &level)| {
            let key = Key::new(quota_type, level, client);
            let hash = self.hasher.hash_one(key);
            let &(_, limit) = self.table.find(hash, |(other, _)| other.is(key))?;
            let rate = Key::new(quota_type, (level.0.of_rate(), level.1.of_rate()), client);
            Some(Quota { limit, rate })
        })
    }
}
