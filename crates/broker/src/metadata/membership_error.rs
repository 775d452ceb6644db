//! The errors that keep the broker from joining a cluster, or make it leave. Each message includes
//! the remedy.

use super::ClusterArgs;
use crate::config::access::UnenforcedConfig;
use crate::config::file::ConfigError;
use crate::net::protocol_name;
use crate::storage::disk;
use kafka_coordination::lifecycle::Registration;
use kafka_coordination::metadata::{BrokerRegistration, ClusterImage, MetadataImage};
use kafka_coordination::{ErrorCode, TopicId};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use thiserror::Error;
use tracing::warn;

#[derive(Debug, Error)]
pub(crate) enum MembershipError {
    #[error(
        "no active controller was reached within {timeout_ms} ms (last: {failure}). Check that \
         --controllers lists their controller listeners, and that a majority of them is running. \
         They must be Kafka's: the example controller manages no brokers"
    )]
    Unreachable { timeout_ms: u32, failure: String },
    #[error(
        "the controller at {address} belongs to another cluster than --cluster-id names. \
         `kafka-cluster.sh cluster-id --bootstrap-controller {address}` prints its id"
    )]
    ClusterId { address: String },
    #[error("node {id} is a controller. Choose another --id")]
    ControllerId { id: i32 },
    #[error(
        "another process is running as broker {id}. Stop it, or choose another --id with a new \
         --data-dir"
    )]
    DuplicateId { id: i32 },
    #[error(
        "the controller has not registered the broker: {0}. The controller's log has the reason"
    )]
    Registration(ErrorCode),
    #[error(
        "broker {id} was unregistered, or another process has registered with its id. If neither \
         was intended, start it again"
    )]
    Unregistered { id: i32 },
    #[error(
        "broker {id} has replicas, but the controllers know neither it nor their topics. Keep this \
         disk, and restore the controllers' metadata. If the topics were deleted on purpose, move \
         their folders out of the log directories"
    )]
    UnknownReplicas { id: i32 },
    #[error(
        "the cluster has ACLs, and this broker has no authorizer: every client could read and write \
         its partitions. Set authorizer.class.name in --config-file as on the other brokers, remove \
         the ACLs with `kafka-acls.sh --remove`, or accept that with --ignore-acls"
    )]
    Acls,
    #[error(transparent)]
    Config(#[from] UnenforcedConfig),
    #[error(
        "a dynamic config cannot be applied: {0}. To change it, use `kafka-configs.sh \
         --bootstrap-controller HOST:PORT --alter --entity-type brokers`"
    )]
    ListenerConfig(ConfigError),
    #[error(
        "the cluster has {name} {level}, which this broker does not support. \
         `kafka-features.sh --bootstrap-controller {address} describe` lists the levels, and its \
         `downgrade` lowers them"
    )]
    FeatureLevel { name: String, level: i16, address: String },
    #[error(
        "broker {id} has no {protocol} listener named {name}, only {others}. Brokers reach each other \
         by one name: pass it with --listener or inter.broker.listener.name, or add such a listener \
         to that broker. If it is gone for good, `kafka-cluster.sh unregister` removes it"
    )]
    Listener { id: i32, name: String, protocol: &'static str, others: String },
    #[error(
        "broker {id} has the listener {name}, and this broker has only {own}. Clients of {name} would \
         find no leader for the partitions and coordinators on this broker. Add it to listeners and \
         advertised.listeners in --config-file, or accept that with --ignore-listeners"
    )]
    MissingListener { id: i32, name: String, own: String },
    #[error(
        "broker {id} has the address {address} too. Give this broker its own, with --advertised or \
         advertised.listeners. If that broker has just stopped, wait until it is fenced"
    )]
    DuplicateAddress { id: i32, address: String },
    #[error("{0}")]
    Listen(String),
    #[error("the metadata log cannot be followed: {0}")]
    Log(String),
    #[error(
        "the disk has failed: {0}. Repair it, or start with an empty --data-dir on another one. \
         Keep the old disk: the broker can fetch only the partitions that another one has in sync"
    )]
    Disk(String),
    #[error("{0}")]
    Storage(#[from] io::Error),
}

impl MembershipError {
    pub(super) fn metadata_log(error: impl Display) -> Self {
        Self::Log(error.to_string())
    }
}

/// Checks that the broker can be a member of this cluster, before it registers.
pub(super) fn check_cluster(
    args: &ClusterArgs,
    registration: &Registration,
    image: &ClusterImage,
    (leader_id, address): (i32, String),
) -> Result<(), MembershipError> {
    let own_id = registration.broker_id;
    if own_id == leader_id || image.controllers().any(|(id, _)| id == own_id) {
        return Err(MembershipError::ControllerId { id: own_id });
    }
    if let Some(&(name, level)) = registration.unsupported_features(image).first() {
        return Err(MembershipError::FeatureLevel { name: name.to_owned(), level, address });
    }
    let (listed, registered) = (args.controllers.len(), image.controllers().count());
    if listed < registered {
        warn!(
            "--controllers lists {listed} of {registered} controllers. List all of them: the broker \
             asks only those for the next active one"
        );
    }
    check_acls(args, image)?;
    check_listener(args, registration, image)?;
    check_address(args, registration, image)
}

/// Checks that the controllers have not lost the metadata of this broker's replicas, which would all
/// become strays. Neither sign suffices alone: a broker can be unregistered, and a topic deleted.
pub(super) fn check_replicas(
    id: i32,
    topic_ids: &BTreeSet<TopicId>,
    image: &ClusterImage,
) -> Result<(), MembershipError> {
    let is_known =
        image.broker(id).is_some() || topic_ids.iter().any(|it| image.topic_by_id(*it).is_some());
    if is_known || topic_ids.is_empty() {
        Ok(())
    } else {
        Err(MembershipError::UnknownReplicas { id })
    }
}

/// Checks that no unfenced broker has this broker's inter-broker address. Brokers may share the
/// addresses of other listeners, such as one on `localhost`.
fn check_address(
    args: &ClusterArgs,
    registration: &Registration,
    image: &ClusterImage,
) -> Result<(), MembershipError> {
    let own = registration.listeners.iter().find(|it| it.name == args.listener);
    let Some(own) = own else { return Ok(()) };
    let duplicate = other_brokers(registration.broker_id, image).find(|(_, broker)| {
        let listener = broker.listener(&own.name).filter(|_| !broker.is_fenced());
        listener.is_some_and(|it| it.port == own.port && it.host.eq_ignore_ascii_case(&own.host))
    });
    duplicate.map_or(Ok(()), |(id, _)| {
        let address = format!("{}:{}", own.host, own.port);
        Err(MembershipError::DuplicateAddress { id, address })
    })
}

/// The other unfenced brokers, or the fenced brokers if none is unfenced.
fn other_brokers(
    own_id: i32,
    image: &ClusterImage,
) -> impl Iterator<Item = (i32, &BrokerRegistration)> {
    let others = move || image.broker_registrations().filter(move |(id, _)| *id != own_id);
    let are_all_fenced = others().all(|(_, it)| it.is_fenced());
    others().filter(move |(_, it)| are_all_fenced || !it.is_fenced())
}

/// Checks that the other brokers have this broker's inter-broker listener, and none that it lacks.
fn check_listener(
    args: &ClusterArgs,
    registration: &Registration,
    image: &ClusterImage,
) -> Result<(), MembershipError> {
    let own = registration.listeners.iter().find(|it| it.name == args.listener);
    let protocol = own.map_or(-1, |it| it.security_protocol.id());
    let without_listener = other_brokers(registration.broker_id, image).find(|(_, broker)| {
        broker.listener(&args.listener).is_none_or(|it| it.security_protocol != protocol)
    });
    without_listener.map_or(Ok(()), |(id, broker)| {
        let listeners = broker
            .listeners()
            .iter()
            .map(|it| format!("{}:{}", it.name, protocol_name(it.security_protocol)));
        let others = listeners.collect::<Vec<_>>().join(", ");
        let (name, protocol) = (args.listener.clone(), protocol_name(protocol));
        Err(MembershipError::Listener { id, name, protocol, others })
    })?;
    check_missing_listeners(args, registration, image)
}

/// Checks that no other broker has a listener that this broker lacks. The controller places replicas
/// without regard to listeners.
pub(super) fn check_missing_listeners(
    args: &ClusterArgs,
    registration: &Registration,
    image: &ClusterImage,
) -> Result<(), MembershipError> {
    let own: Vec<_> = registration.listeners.iter().map(|it| it.name.as_str()).collect();
    let missing = other_brokers(registration.broker_id, image).find_map(|(id, broker)| {
        Some((id, broker.listeners().iter().find(|it| !own.contains(&&*it.name))?))
    });
    missing.filter(|_| !args.ignore_listeners).map_or(Ok(()), |(id, listener)| {
        let (name, own) = (listener.name.to_string(), own.join(", "));
        Err(MembershipError::MissingListener { id, name, own })
    })
}

pub(super) fn check_acls(args: &ClusterArgs, image: &ClusterImage) -> Result<(), MembershipError> {
    let is_accepted = args.authorizer.is_some() || args.ignore_acls || !image.has_acls();
    if is_accepted { Ok(()) } else { Err(MembershipError::Acls) }
}

pub(super) fn check_disk() -> Result<(), MembershipError> {
    disk::FIRST_DISK_FAILURE
        .borrow()
        .clone()
        .map_or(Ok(()), |error| Err(MembershipError::Disk(error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Args;
    use crate::random::SystemRandom;
    use kafka_coordination::lifecycle::AdvertisedListener;
    use kafka_coordination::metadata::record::{EndpointEntry, RegisterBrokerRecord};
    use kafka_coordination::metadata::{MetadataLoader, SecurityProtocol};

    fn own(id: i32, names: &[&str]) -> Registration {
        let mut registration = Registration::new(id, "c", &mut SystemRandom::new());
        let listener =
            |name: &&str| AdvertisedListener::new(name, "h", 1, SecurityProtocol::Plaintext);
        registration.listeners.extend(names.iter().map(listener));
        registration
    }

    #[test]
    fn listeners_of_fenced_brokers_are_checked_only_if_all_are_fenced() {
        for (others, is_accepted) in [
            (&[][..], true),
            (&[("PLAINTEXT", true)], true),
            (&[("INNER", true)], false),
            (&[("INNER", true), ("PLAINTEXT", false)], true),
            (&[("PLAINTEXT", true), ("INNER", false)], false),
        ] {
            let mut loader = MetadataLoader::new();
            for (broker_id, &(name, fenced)) in (0..).zip([("OLD", false)].iter().chain(others)) {
                let listeners = [EndpointEntry { name: name.into(), ..EndpointEntry::default() }];
                let end_points = (&listeners).into();
                let record =
                    RegisterBrokerRecord { broker_id, end_points, fenced, ..Default::default() };
                assert!(loader.load_records(0, [record.into()]).is_empty());
            }
            let checked = check_listener(
                &Args::default().cluster,
                &own(0, &["PLAINTEXT"]),
                loader.publish().unwrap().image(),
            );
            assert_eq!(checked.is_ok(), is_accepted, "{others:?}");
        }
    }

    #[test]
    fn the_inter_broker_address_of_another_unfenced_broker_is_refused() {
        for (broker_id, fenced, ports, is_accepted) in [
            (11, false, [1, 2], false),
            (11, true, [1, 1], true),
            (11, false, [2, 1], true),
            (0, false, [1, 1], true),
        ] {
            let names = ["PLAINTEXT", "LOCAL"];
            let listeners = [0, 1].map(|index| {
                let (name, host, port) = (names[index].into(), "H".into(), ports[index]);
                EndpointEntry { name, host, port, ..EndpointEntry::default() }
            });
            let (mut loader, end_points) = (MetadataLoader::new(), (&listeners).into());
            let record =
                RegisterBrokerRecord { broker_id, end_points, fenced, ..Default::default() };
            assert!(loader.load_records(0, [record.into()]).is_empty());
            let (update, args) = (loader.publish().unwrap(), Args::default().cluster);
            let checked = check_cluster(&args, &own(0, &names), update.image(), (1, String::new()));
            assert_eq!(checked.is_ok(), is_accepted, "{broker_id} {fenced} {ports:?}");
            if let Err(message) = checked.map_err(|error| error.to_string()) {
                assert!(message.contains("broker 11") && message.contains("--advertised"));
            }
        }
    }

    #[test]
    fn a_listener_that_the_broker_lacks_is_refused() {
        let listeners = ["PLAINTEXT", "EXTERNAL"]
            .map(|name| EndpointEntry { name: name.into(), ..EndpointEntry::default() });
        let (mut loader, end_points) = (MetadataLoader::new(), (&listeners).into());
        let record = RegisterBrokerRecord { broker_id: 11, end_points, ..Default::default() };
        assert!(loader.load_records(0, [record.into()]).is_empty());
        let (update, args) = (loader.publish().unwrap(), Args::default().cluster);
        let message =
            check_listener(&args, &own(0, &["PLAINTEXT"]), update.image()).unwrap_err().to_string();
        for part in ["broker 11", "listener EXTERNAL", "--ignore-listeners"] {
            assert!(message.contains(part), "{message}");
        }
        check_listener(&args, &own(0, &["EXTERNAL", "PLAINTEXT"]), update.image()).unwrap();
        check_listener(&args, &own(11, &["PLAINTEXT"]), update.image())
            .expect("its own earlier registration");
        check_listener(
            &ClusterArgs { ignore_listeners: true, ..args },
            &own(0, &["PLAINTEXT"]),
            update.image(),
        )
        .unwrap();
    }
}
