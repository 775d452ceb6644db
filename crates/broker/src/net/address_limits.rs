//! `max.connections.per.ip` and its overrides, for all listeners together. Kafka: `ConnectionQuotas`.

use crate::config::access::{PER_IP, PER_IP_OVERRIDES};
use crate::config::file::{ConfigError, ConfigFile, Problems, Setting};
use crate::sync::lock;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex};

/// Each takes a lookup.
const MAX_HOST_NAMES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct AddressLimits {
    default: Option<i32>,
    overrides: BTreeMap<IpAddr, i32>,
}

#[derive(Debug, Default)]
pub(super) struct AddressQuotas {
    pub(super) limits: Mutex<AddressLimits>,
    connections: Mutex<BTreeMap<IpAddr, i32>>,
}

/// A connection, which counts until this is dropped.
pub(super) struct AddressPermit(Arc<AddressQuotas>, IpAddr);

impl AddressLimits {
    /// Resolves the host names. Unless `is_strict`, an invalid limit that blocks no address is
    /// skipped with a warning.
    pub(super) fn new(file: &ConfigFile, is_strict: bool) -> Result<Self, ConfigError> {
        let (mut limits, mut problems) = (Self::default(), Problems::default());
        let mut refuse = |setting: Setting<'_>, blocks: bool, message: &str| {
            if is_strict || blocks {
                problems.add(setting.error(message));
            } else {
                file.warn(setting.key, format_args!("{message}. It is ignored"));
            }
        };
        let overrides = file.non_empty(PER_IP_OVERRIDES);
        if let Some(setting) = file.get(PER_IP) {
            match setting.number() {
                Ok(0) if overrides.is_none() => {
                    refuse(
                        setting,
                        true,
                        &format!("0 blocks all addresses. Allow some in {PER_IP_OVERRIDES}"),
                    );
                }
                Ok(limit) => limits.default = Some(limit),
                Err(_) => refuse(setting, false, "expected a number of 0 or more"),
            }
        }
        let mut lookups = 0..MAX_HOST_NAMES;
        if let Some(setting) = overrides {
            for (item, position) in setting.value.trim_end_matches(',').split(',').zip(1..) {
                let (host, limit) = item.rsplit_once(':').unwrap_or(("", item));
                let (host, limit) = (host.trim_ascii(), limit.trim_ascii().parse::<i32>().ok());
                let addresses = match host.parse::<IpAddr>() {
                    Ok(address) => Some(vec![address]),
                    Err(_) => limit.and_then(|_| lookups.next()).and_then(|_| resolve(host)),
                };
                if let Some((addresses, limit)) = addresses.zip(limit) {
                    limits.overrides.extend(addresses.iter().map(|it| (it.to_canonical(), limit)));
                } else {
                    let message = format!(
                        "item {position}: expected HOST:COUNT, with an IP address or one of at \
                         most {MAX_HOST_NAMES} names that resolve"
                    );
                    refuse(setting, limit == Some(0), &message);
                }
            }
        }
        problems.finish().map(|()| limits)
    }
}

fn resolve(host: &str) -> Option<Vec<IpAddr>> {
    let is_name = !host.is_empty()
        && host.bytes().all(|it| it.is_ascii_alphanumeric() || b"-%._:".contains(&it));
    let addresses = is_name.then(|| (host, 0).to_socket_addrs().ok())??;
    Some(addresses.map(|it| it.ip()).collect())
}

impl AddressQuotas {
    pub(super) fn new(limits: AddressLimits) -> Arc<Self> {
        Arc::new(Self { limits: Mutex::new(limits), connections: Mutex::default() })
    }

    /// `None` if the address is at its limit.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Option<AddressPermit> {
        let (address, limits) = (address.to_canonical(), lock(&self.limits));
        let limit = limits.overrides.get(&address).copied().or(limits.default);
        let mut connections = lock(&self.connections);
        let count = connections.get(&address).copied().unwrap_or(0);
        limit.is_none_or(|limit| count < limit).then(|| {
            connections.insert(address, count + 1);
            AddressPermit(Arc::clone(self), address)
        })
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = lock(&self.0.connections).entry(self.1) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
