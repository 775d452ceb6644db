//! Applying the dynamic configs of stores and of addresses. They concern only new connections.
//!
//! The stores of one listener change together or not at all, and so do the limits of addresses.

use super::Listeners;
use super::address_limits::AddressLimits;
use super::tls::{TlsClient, TlsServer, check_trust_store};
use crate::config::ConfigOverrides;
use crate::config::access::{FileValues, Reconfigurable};
use crate::config::file::{ConfigError, ConfigFile, ListenerConfig, Problems};
use crate::sync::lock;
use kafka_coordination::metadata::{ClusterImage, ConfigResourceType};
use std::collections::{BTreeMap, BTreeSet};
use std::ptr;
use std::sync::{Arc, Mutex};
use tracing::{info, warn};

/// A value that is replaced as a whole, while its users keep the one that they have.
#[derive(Debug)]
pub(super) struct Replaceable<T>(Mutex<Arc<T>>);

impl<T> Replaceable<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Mutex::new(Arc::new(value)))
    }

    pub(super) fn get(&self) -> Arc<T> {
        Arc::clone(&lock(&self.0))
    }

    fn set(&self, value: T) {
        *lock(&self.0) = Arc::new(value);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    /// No client has seen the stores of the file, so any others may replace them.
    Start,
    /// Nothing is applied.
    Request,
    Change,
}

/// The dynamic configs of a broker, some of which were just written or deleted.
pub(crate) struct Reconfiguration<'a> {
    listeners: &'a Listeners,
    file: FileValues,
    dynamic: ConfigOverrides,
    changed: BTreeSet<Reconfigurable>,
    occasion: Occasion,
}

/// The configs of these resources that listeners apply. Those of a later one win.
fn dynamic_configs<'a>(image: &'a ClusterImage, resources: &[&str]) -> BTreeMap<&'a str, &'a str> {
    let of = |resource: &&str| {
        let is_default = resource.is_empty();
        image
            .configs(ConfigResourceType::BROKER, resource)
            .filter(move |(name, _)| Reconfigurable::applies(name, is_default))
    };
    resources.iter().flat_map(of).collect()
}

fn owned(configs: BTreeMap<&str, &str>) -> ConfigOverrides {
    configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl Listeners {
    /// What has changed since the image of the last call, if anything.
    pub(crate) fn reconfiguration(
        &self,
        image: &ClusterImage,
        broker_id: i32,
    ) -> Option<Reconfiguration<'_>> {
        let last = lock(&self.last_image).replace(image.clone());
        let resources = ["", &broker_id.to_string()];
        let before = last.as_ref().map(|it| dynamic_configs(it, &resources)).unwrap_or_default();
        let after = dynamic_configs(image, &resources);
        // Writing the same location again reloads a store. Two images share a value unless a record
        // has written it, so its address shows that.
        let is_kept = |name| {
            before.get(name).zip(after.get(name)).is_some_and(|(old, new)| ptr::eq(*old, *new))
        };
        let changed = before.keys().chain(after.keys()).filter(|name| !is_kept(**name));
        let changed: BTreeSet<_> = changed.filter_map(|name| Reconfigurable::of(name)).collect();
        (!changed.is_empty()).then(|| Reconfiguration {
            listeners: self,
            file: self.file_values.clone(),
            dynamic: owned(after),
            changed,
            occasion: if last.is_some() { Occasion::Change } else { Occasion::Start },
        })
    }

    /// The validation of a request that leaves a resource with these configs, if it concerns the
    /// listeners.
    pub(crate) fn validation<'a>(
        &self,
        image: &'a ClusterImage,
        resource: &str,
        mut configs: ConfigOverrides,
        written: impl Iterator<Item = &'a str>,
    ) -> Option<Reconfiguration<'_>> {
        configs.retain(|name, _| Reconfigurable::applies(name, resource.is_empty()));
        let deleted =
            dynamic_configs(image, &[resource]).into_keys().filter(|it| !configs.contains_key(*it));
        let changed = written.filter(|it| configs.contains_key(*it)).chain(deleted);
        let changed: BTreeSet<_> = changed.filter_map(Reconfigurable::of).collect();
        // A default must be valid whatever the files of the other brokers have.
        let (file, mut dynamic) = match resource {
            "" => Default::default(),
            _ => (self.file_values.clone(), owned(dynamic_configs(image, &[""]))),
        };
        dynamic.extend(configs);
        let occasion = Occasion::Request;
        (!changed.is_empty()).then_some(Reconfiguration {
            listeners: self,
            file,
            dynamic,
            changed,
            occasion,
        })
    }
}

impl Reconfiguration<'_> {
    /// Reads files and resolves host names. Whatever has an error stays as it is.
    pub(crate) fn run(&self) -> Result<(), ConfigError> {
        let Listeners { all, controller, .. } = self.listeners;
        let has_changed = |part| {
            self.changed.contains(&part) || self.changed.contains(&Reconfigurable::Providers)
        };
        let mut problems = Problems::default();
        if has_changed(Reconfigurable::AddressLimits) {
            problems.note(self.replace_limits());
        }
        // As in Kafka, one change reloads the files of all listeners, which often share them.
        let reloads_all = self.occasion == Occasion::Change
            && self.changed.iter().any(|it| matches!(it, Reconfigurable::Stores(_)));
        let own = all.iter().filter(|it| it.has_tls()).map(|it| &it.name);
        for name in own.chain(controller.has_tls().then_some(&controller.listener)) {
            if reloads_all || has_changed(Reconfigurable::Stores(name.to_ascii_lowercase())) {
                problems.note(self.replace_stores(name));
            }
        }
        problems.finish()
    }

    /// Builds something from the file and the dynamic configs. `None` if it is not to be applied.
    fn load<T>(
        &self,
        build: impl FnOnce(&ConfigFile) -> Result<T, ConfigError>,
    ) -> Result<Option<T>, ConfigError> {
        let (file, mut problems) = (self.file.with_dynamic(&self.dynamic), Problems::default());
        let value = problems.note(build(&file)).filter(|_| self.occasion != Occasion::Request);
        let warnings = file.take_warnings();
        file.check_variables(&mut problems);
        problems.finish()?;
        Ok(value.inspect(|_| warnings.iter().for_each(|it| warn!("{it}"))))
    }

    fn replace_limits(&self) -> Result<(), ConfigError> {
        let is_strict = self.occasion == Occasion::Request;
        if let Some(limits) = self.load(|file| AddressLimits::new(file, is_strict))? {
            *lock(&self.listeners.address_quotas.limits) = limits;
            info!("applied new limits of connections per address");
        }
        Ok(())
    }

    /// The new TLS configs have no sessions, so no client resumes one with a removed certificate.
    fn replace_stores(&self, name: &str) -> Result<(), ConfigError> {
        let Listeners { all, inter_broker, controller, .. } = self.listeners;
        let listener = all.iter().find(|it| it.name == name);
        let connector = [inter_broker, controller].into_iter().find(|it| it.listener == name);
        let (server, client) =
            (listener.and_then(|it| it.tls.as_ref()), connector.and_then(|it| it.tls.as_ref()));
        let loaded = self.load(|file| {
            let config = &ListenerConfig::new(file, name);
            let (new_server, new_client) = ConfigError::both(
                listener.map(|it| TlsServer::new(config, it.has_sasl())).transpose(),
                client.map(|_| TlsClient::new(config)).transpose(),
            )?;
            if self.occasion == Occasion::Request {
                check_trust_store(config)?;
            }
            if self.occasion != Occasion::Start {
                if let Some((old, new)) = server.zip(new_server.as_ref()) {
                    old.get().check_successor(new, config)?;
                }
                if let Some((old, new)) = client.zip(new_client.as_ref()) {
                    old.get().check_successor(new, new_server.as_ref(), config)?;
                }
            }
            Ok((server.zip(new_server), client.zip(new_client)))
        });
        let Some((server, client)) = loaded? else { return Ok(()) };
        if let Some((current, new)) = server {
            current.set(new);
        }
        if let Some((current, new)) = client {
            current.set(new);
        }
        info!(listener = %name, "reloaded the key store and the trust store");
        Ok(())
    }
}
