//! The listeners of the broker, and how it connects to those of its peers. They come from Kafka's
//! keys in `--config-file`, or else from `--listen`, `--advertised` and `--listener`.

use super::address_limits::{AddressLimits, AddressQuotas};
use super::admission::Admission;
use super::reconfiguration::Replaceable;
use super::route::Route;
use super::sasl::{Login, SaslServer};
use super::tls::{TlsClient, TlsServer};
use super::{Stream, lookup};
use crate::args::{Args, Endpoint, parse_listener_name, split_address};
use crate::config::access::FileValues;
use crate::config::file::{ConfigError, ConfigFile, ListenerConfig, Problems};
use crate::stats::ListenerCounters;
use kafka_coordination::lifecycle::AdvertisedListener;
use kafka_coordination::metadata::{ClusterImage, SecurityProtocol};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::{fs, io};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const INTER_BROKER_NAME: &str = "inter.broker.listener.name";
const KAFKA_PORT: u16 = 9092;

const PROTOCOLS: [(&str, SecurityProtocol); 4] = [
    ("PLAINTEXT", SecurityProtocol::Plaintext),
    ("SSL", SecurityProtocol::Ssl),
    ("SASL_PLAINTEXT", SecurityProtocol::SaslPlaintext),
    ("SASL_SSL", SecurityProtocol::SaslSsl),
];

#[derive(Debug)]
pub(crate) struct Listeners {
    /// Invariant: not empty.
    pub(crate) all: Vec<Arc<Listener>>,
    pub(crate) inter_broker: Arc<Connector>,
    pub(crate) controller: Arc<Connector>,
    pub(crate) file_values: FileValues,
    pub(super) address_quotas: Arc<AddressQuotas>,
    /// The image whose dynamic configs were applied last.
    pub(super) last_image: Mutex<Option<ClusterImage>>,
}

#[derive(Debug)]
pub(crate) struct Listener {
    /// The name, in upper case.
    pub(crate) name: String,
    pub(crate) protocol: SecurityProtocol,
    pub(crate) counters: ListenerCounters,
    /// The `HOST:PORT` to bind. An empty host is every interface.
    pub(crate) address: String,
    /// The option or the key that has the address.
    pub(crate) source: &'static str,
    /// The address for clients, if it is configured. In a cluster, port 0 is the bound port.
    pub(crate) advertised: Option<Endpoint>,
    /// False if `advertised.listeners` leaves the listener out.
    is_registered: bool,
    pub(super) tls: Option<Replaceable<TlsServer>>,
    pub(super) sasl: Option<SaslServer>,
    pub(crate) admission: Admission,
    /// Shared by all listeners.
    pub(super) address_quotas: Arc<AddressQuotas>,
}

/// How the broker connects to one listener of its peers.
#[derive(Debug)]
pub(crate) struct Connector {
    /// The name of that listener.
    pub(crate) listener: String,
    pub(super) tls: Option<Replaceable<TlsClient>>,
    pub(crate) login: Option<Login>,
}

impl Listener {
    /// Whether a connection starts with TLS or SASL.
    pub(super) const fn is_secured(&self) -> bool {
        self.has_tls() || self.has_sasl()
    }

    pub(crate) const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) const fn has_sasl(&self) -> bool {
        self.sasl.is_some()
    }
}

impl Connector {
    fn plaintext(listener: &str) -> Arc<Self> {
        Arc::new(Self { listener: listener.to_owned(), tls: None, login: None })
    }

    fn new(
        file: &ConfigFile,
        listener: &str,
        protocol: SecurityProtocol,
        mechanism_key: &str,
    ) -> Result<Arc<Self>, ConfigError> {
        let config = &ListenerConfig::new(file, listener);
        let (tls, login) = ConfigError::both(
            has_tls(protocol).then(|| TlsClient::new(config).map(Replaceable::new)).transpose(),
            has_sasl(protocol).then(|| Login::new(config, mechanism_key)).transpose(),
        )?;
        Ok(Arc::new(Self { listener: listener.to_owned(), tls, login }))
    }

    pub(crate) const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects, and completes the handshake of TLS. SASL is up to the caller.
    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<(Stream, Route)> {
        let (socket, route) = lookup::connect(host, port).await?;
        match &self.tls {
            Some(tls) => Ok((tls.get().connect(host, socket).await?, route)),
            None => Ok((Stream::Plaintext(socket), route)),
        }
    }
}

impl Listeners {
    /// The one plaintext listener of a broker without a config file.
    pub(crate) fn from_options(args: &Args) -> Self {
        let address_quotas = Arc::default();
        let listener = Listener {
            name: args.cluster.listener.clone(),
            protocol: SecurityProtocol::Plaintext,
            counters: ListenerCounters::default(),
            address: args.listen.clone(),
            source: "--listen",
            advertised: args.advertised.clone(),
            is_registered: true,
            tls: None,
            sasl: None,
            admission: Admission::default(),
            address_quotas: Arc::clone(&address_quotas),
        };
        Self {
            all: vec![Arc::new(listener)],
            inter_broker: Connector::plaintext(&args.cluster.listener),
            controller: Connector::plaintext(&args.cluster.controller_listener),
            file_values: FileValues::of(&ConfigFile::default(), args.allowed_providers.clone()),
            address_quotas,
            last_image: Mutex::default(),
        }
    }

    /// Reads the listeners. `--listen` and `--advertised` replace the addresses of the inter-broker
    /// listener, which on a single node is the first one by default.
    pub(crate) fn from_file(
        file: &ConfigFile,
        args: &Args,
        has_listen_option: bool,
        has_listener_option: bool,
    ) -> Result<Self, ConfigError> {
        let mut problems = Problems::default();
        let address_quotas =
            AddressQuotas::new(problems.note(AddressLimits::new(file, false)).unwrap_or_default());
        let advertised = problems.note(endpoints(file, ADVERTISED));
        let (is_advertised_valid, advertised) = (advertised.is_some(), advertised.flatten());
        // Without these, it is unknown which keys of TLS and SASL apply.
        let names = ConfigError::both(endpoints(file, LISTENERS), inter_broker_name(file));
        let ((configured, inter_broker), protocols) =
            problems.require(ConfigError::both(names, protocol_map(file)))?;
        let first = configured.as_ref().and_then(|it| it.first()).map(|(name, _)| name);
        let default_name = first.filter(|_| !args.is_clustered() && !has_listener_option);
        let inter_broker =
            inter_broker.unwrap_or_else(|| default_name.unwrap_or(&args.cluster.listener).clone());
        if has_listen_option
            && args.advertised.is_none()
            && let Some((_, kept)) = advertised.iter().flatten().find(|it| it.0 == inter_broker)
        {
            let (listen, kept) = (&args.listen, address(kept));
            let message = format!(
                "clients are still sent to {kept}. If that does not lead to --listen {listen}, \
                 pass --advertised"
            );
            file.warn(ADVERTISED, message);
        }
        let has_listen_option = has_listen_option || configured.is_none() && !args.is_clustered();
        let configured = configured.unwrap_or_else(|| {
            vec![(inter_broker.clone(), Endpoint { host: String::new(), port: KAFKA_PORT })]
        });
        let controller = &args.cluster.controller_listener;
        let protocols = protocols.unwrap_or_else(|| default_protocols(controller, &configured));
        let protocol_of = |name: &str| {
            let message = format!("the listener {name} is missing. Add {name}:PROTOCOL");
            protocols.get(name).copied().ok_or_else(|| ConfigError::new(PROTOCOL_MAP, message))
        };
        problems.note(check_names(args, &inter_broker, &configured, advertised.as_deref()));

        let mut all = Vec::new();
        for (name, endpoint) in configured {
            let is_overridden = has_listen_option && name == inter_broker;
            let listed = advertised.iter().flatten().find(|(it, _)| *it == name).map(|it| &it.1);
            let is_default = is_advertised_valid
                && advertised.is_none()
                && args.is_clustered()
                && !is_overridden;
            let option = args.advertised.as_ref().filter(|_| name == inter_broker);
            let for_clients = option.or(listed).or_else(|| is_default.then_some(&endpoint));
            let for_clients = for_clients.filter(|it| it.port != 0 || args.is_clustered());
            let Some(protocol) = problems.note(protocol_of(&name)) else { continue };
            let config = &ListenerConfig::new(file, &name);
            let tls = has_tls(protocol).then(|| TlsServer::new(config, has_sasl(protocol)));
            let sasl = has_sasl(protocol).then(|| SaslServer::new(config, args.is_clustered()));
            all.push(Arc::new(Listener {
                protocol,
                tls: tls.and_then(|it| problems.note(it)).map(Replaceable::new),
                sasl: sasl.and_then(|it| problems.note(it)),
                admission: Admission::default(),
                address_quotas: Arc::clone(&address_quotas),
                address: if is_overridden { args.listen.clone() } else { address(&endpoint) },
                source: if is_overridden { "--listen" } else { LISTENERS },
                counters: ListenerCounters::default(),
                is_registered: advertised.is_none() || for_clients.is_some(),
                advertised: for_clients.and_then(|it| problems.note(reachable(&name, it))),
                name,
            }));
        }
        let connector = |name: &str, mechanism_key| {
            if args.is_clustered() {
                Connector::new(file, name, protocol_of(name)?, mechanism_key)
            } else {
                Ok(Connector::plaintext(name))
            }
        };
        let (inter_broker, controller) = problems.require(ConfigError::both(
            connector(&inter_broker, "sasl.mechanism.inter.broker.protocol"),
            connector(controller, "sasl.mechanism.controller.protocol"),
        ))?;
        problems.finish().map(|()| Self {
            all,
            inter_broker,
            controller,
            file_values: FileValues::of(file, args.allowed_providers.clone()),
            address_quotas,
            last_image: Mutex::default(),
        })
    }

    /// The listeners to register with the controller, given the address that each is bound to.
    pub(crate) fn advertised(
        &self,
        bound: &[SocketAddr],
    ) -> Result<Vec<AdvertisedListener>, String> {
        let advertise = |(listener, bound): (&Arc<Listener>, &SocketAddr)| {
            let (host, port) = match &listener.advertised {
                Some(Endpoint { host, port: 0 }) => (host.clone(), bound.port()),
                Some(Endpoint { host, port }) => (host.clone(), *port),
                None if bound.ip().is_unspecified() => {
                    return Err(format!(
                        "other brokers cannot connect to {bound}: pass --advertised"
                    ));
                }
                None => (bound.ip().to_string(), bound.port()),
            };
            Ok(AdvertisedListener::new(&listener.name, &host, port, listener.protocol))
        };
        self.all.iter().zip(bound).filter(|(it, _)| it.is_registered).map(advertise).collect()
    }
}

const fn has_tls(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
}

const fn has_sasl(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
}

/// The name of a security protocol in Kafka's configs.
pub(crate) fn protocol_name(id: i16) -> &'static str {
    PROTOCOLS.iter().find(|(_, protocol)| protocol.id() == id).map_or("unknown", |(name, _)| name)
}

fn parse_protocol(name: &str) -> Result<SecurityProtocol, &'static str> {
    let found = PROTOCOLS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim()));
    found.map(|it| it.1).ok_or("expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
}

/// Parses a list of `NAME://HOST:PORT`. `None` if the key is missing or empty.
fn endpoints(file: &ConfigFile, key: &str) -> Result<Option<Vec<(String, Endpoint)>>, ConfigError> {
    const FORMAT_ERROR: &str = "expected NAME://HOST:PORT, such as PLAINTEXT://:9092";
    let Some(list) = file.get(key) else { return Ok(None) };
    let endpoints = list.parse_items(|item| {
        let (name, address) = item.split_once("://").ok_or(FORMAT_ERROR)?;
        lookup::check_zone(address)?;
        Ok::<_, &str>((parse_listener_name(name)?, split_address(address).ok_or(FORMAT_ERROR)?))
    })?;
    for (name, _) in &endpoints {
        if endpoints.iter().filter(|(other, _)| other == name).count() > 1 {
            return Err(list.error(format_args!("{name} is listed twice. Keep one")));
        }
    }
    Ok(Some(endpoints).filter(|it| !it.is_empty()))
}

fn inter_broker_name(file: &ConfigFile) -> Result<Option<String>, ConfigError> {
    match (file.non_empty(INTER_BROKER_NAME), file.non_empty("security.inter.broker.protocol")) {
        (None, None) => Ok(None),
        (Some(name), None) => {
            parse_listener_name(name.value).map(Some).map_err(|it| name.error(it))
        }
        (None, Some(protocol)) => {
            let id = parse_protocol(protocol.value).map_err(|it| protocol.error(it))?.id();
            Ok(Some(protocol_name(id).to_owned()))
        }
        (Some(_), Some(protocol)) => {
            Err(protocol.error(format_args!("{INTER_BROKER_NAME} is set too. Keep only that")))
        }
    }
}

/// The security protocol of each listener name, if the file has no map.
fn default_protocols(
    controller: &str,
    listeners: &[(String, Endpoint)],
) -> BTreeMap<String, SecurityProtocol> {
    let mut protocols = BTreeMap::from(PROTOCOLS.map(|(name, it)| (name.to_owned(), it)));
    let is_secured = |name| parse_protocol(name).is_ok_and(|it| it != SecurityProtocol::Plaintext);
    if !is_secured(controller) && !listeners.iter().any(|(name, _)| is_secured(name)) {
        protocols.insert(controller.to_owned(), SecurityProtocol::Plaintext);
    }
    protocols
}

fn protocol_map(
    file: &ConfigFile,
) -> Result<Option<BTreeMap<String, SecurityProtocol>>, ConfigError> {
    let Some(map) = file.non_empty(PROTOCOL_MAP) else { return Ok(None) };
    let entries = map.parse_items(|item| {
        let (name, protocol) = item.rsplit_once(':').ok_or("expected NAME:PROTOCOL")?;
        Ok::<_, &str>((parse_listener_name(name)?, parse_protocol(protocol)?))
    })?;
    Ok(Some(entries.into_iter().collect()))
}

/// Checks that the keys agree on the names of the listeners.
fn check_names(
    args: &Args,
    inter_broker: &str,
    listeners: &[(String, Endpoint)],
    advertised: Option<&[(String, Endpoint)]>,
) -> Result<(), ConfigError> {
    let has = |list: &[(String, Endpoint)], name: &str| list.iter().any(|(it, _)| it == name);
    let controller = &args.cluster.controller_listener;
    let mut problems = Problems::default();
    let mut refuse = |key, message: String| problems.add(ConfigError::new(key, message));
    if !has(listeners, inter_broker) {
        refuse(
            INTER_BROKER_NAME,
            format!("{inter_broker} is not among the listeners. Name one of them"),
        );
    } else if args.is_clustered()
        && args.advertised.is_none()
        && advertised.is_some_and(|it| !has(it, inter_broker))
    {
        refuse(ADVERTISED, format!("the inter-broker listener {inter_broker} is missing. Add it"));
    }
    if args.is_clustered() && has(listeners, controller) {
        refuse(LISTENERS, format!("{controller} is the listener of the controllers. Remove it"));
    }
    for (name, _) in advertised.into_iter().flatten() {
        if name != controller && !has(listeners, name) {
            refuse(ADVERTISED, format!("{name} is not among the listeners. Remove it"));
        }
    }
    problems.finish()
}

pub(crate) fn address(Endpoint { host, port }: &Endpoint) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Replaces an empty host with the machine's name, and refuses the wildcard address.
fn reachable(name: &str, Endpoint { host, port }: &Endpoint) -> Result<Endpoint, ConfigError> {
    let host = match host.as_str() {
        "" => fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned(),
        host => host.to_owned(),
    };
    if host.is_empty() || host.parse().is_ok_and(|address: IpAddr| address.is_unspecified()) {
        let message = format!("{name} needs a host that clients can connect to");
        return Err(ConfigError::new(ADVERTISED, message));
    }
    Ok(Endpoint { host, port: *port })
}
