//! Lookups of the names of peers. The `controller` example also includes this module.
//!
//! A lookup takes five seconds if the first name server is dead, which is longer than some requests
//! may take. So it outlives its request, and the retry takes it over. Each name has one at a time.
//! No address is cached beyond that retry, since that of a pod changes.

use super::route::{Route, routes};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::warn;

/// A lookup that takes this long may leave its request too little time, or none.
const SLOW: Duration = Duration::from_millis(100);
/// How long the result of a slow lookup waits for the retry. It must outlast one round of an observer's
/// search, which takes up to four seconds for each bootstrap server, or no server is ever reached.
const RETRY_WINDOW: Duration = Duration::from_secs(60);
/// The least time between two warnings about one name.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Peers supply the names, and each lookup that hangs keeps a thread.
const MAX_NAMES: usize = 512;

static RESOLVER: Resolver = Resolver::new();

/// Looks a host up, and connects to the first of its addresses that accepts.
pub(crate) async fn connect(host: &str, port: u16) -> io::Result<(TcpStream, Route)> {
    connect_first(routes(host, port, &resolve(host, port).await?)).await
}

/// Connects by the first of these routes that accepts.
pub(crate) async fn connect_first(
    routes: impl IntoIterator<Item = Route>,
) -> io::Result<(TcpStream, Route)> {
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for route in routes {
        match TcpStream::connect(route.address).await {
            Ok(socket) => return socket.set_nodelay(true).map(|()| (socket, route)),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// The addresses of a host. If the call is cancelled, the next one continues its lookup.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![(ip, port).into()]);
    }
    let mut addresses = RESOLVER.resolve(host).await?;
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

/// Refuses an IPv6 address whose zone is not a number, which the standard library cannot parse.
pub(crate) fn check_zone(address: &str) -> Result<(), &'static str> {
    match address.split_once('%').and_then(|(_, rest)| rest.split([']', ':']).next()) {
        Some(zone) if zone.starts_with('+') || zone.parse::<u32>().is_err() => {
            Err("the zone of an IPv6 address must be the number of its interface")
        }
        _ => Ok(()),
    }
}

struct Resolver {
    lookups: Mutex<BTreeMap<String, Lookup>>,
    warned_at: Mutex<BTreeMap<String, Instant>>,
}

#[derive(Clone)]
struct Lookup {
    started_at: Instant,
    /// `None` while it runs.
    outcome: watch::Receiver<Option<Outcome>>,
}

#[derive(Clone)]
struct Outcome {
    addresses: Result<Vec<SocketAddr>, String>,
    ended_at: Instant,
}

impl Resolver {
    const fn new() -> Self {
        Self { lookups: Mutex::new(BTreeMap::new()), warned_at: Mutex::new(BTreeMap::new()) }
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let Lookup { started_at, mut outcome } = self.join_or_start(name)?;
        let mut wait = Wait { resolver: self, name, started_at, has_ended: false };
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        wait.has_ended = true;
        let addresses = outcome.ok_or(io::ErrorKind::Interrupted)?.addresses;
        addresses.inspect_err(|error| self.warn(name, error)).map_err(io::Error::other)
    }

    fn join_or_start(&self, name: &str) -> io::Result<Lookup> {
        let mut lookups = lock(&self.lookups);
        lookups.retain(|_, lookup| lookup.serves_another_request());
        let lookup = match lookups.remove(name) {
            Some(lookup) if lookup.outcome.borrow().is_some() => return Ok(lookup),
            Some(running) => running,
            None if lookups.len() < MAX_NAMES => Lookup::start(name)?,
            None => return Err(io::Error::other("too many lookups of names are slow")),
        };
        lookups.insert(name.to_owned(), lookup.clone());
        Ok(lookup)
    }

    fn warn(&self, name: &str, problem: &str) {
        let mut warned_at = lock(&self.warned_at);
        warned_at.retain(|_, time| time.elapsed() < WARNING_INTERVAL);
        if warned_at.len() < MAX_NAMES && !warned_at.contains_key(name) {
            warned_at.insert(name.to_owned(), Instant::now());
            warn!(name, problem, "a lookup fails or is slow: check the name and its servers");
        }
    }
}

impl Lookup {
    fn start(name: &str) -> io::Result<Self> {
        let (sender, outcome) = watch::channel(None);
        let (name, started_at) = (name.to_owned(), Instant::now());
        // A runtime waits for its blocking tasks when it ends, so one that hangs would prevent the exit.
        thread::Builder::new().name("lookup".to_owned()).spawn(move || {
            let addresses = look_up(&name).map_err(|error| error.to_string());
            sender.send_replace(Some(Outcome { addresses, ended_at: Instant::now() }));
        })?;
        Ok(Self { started_at, outcome })
    }

    fn serves_another_request(&self) -> bool {
        self.outcome.borrow().as_ref().is_none_or(|Outcome { ended_at, .. }| {
            ended_at.duration_since(self.started_at) >= SLOW && ended_at.elapsed() < RETRY_WINDOW
        })
    }
}

/// Warns if a request is cancelled while it waits for a slow lookup.
struct Wait<'a> {
    resolver: &'a Resolver,
    name: &'a str,
    started_at: Instant,
    has_ended: bool,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if !self.has_ended && self.started_at.elapsed() >= SLOW {
            self.resolver.warn(self.name, "it has outlasted a request");
        }
    }
}

fn look_up(name: &str) -> io::Result<Vec<SocketAddr>> {
    #[cfg(test)]
    if let Some(supplied) = tests::supplied(name) {
        return supplied();
    }
    Ok((name, 0).to_socket_addrs()?.collect())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU8, Ordering};
    use std::sync::mpsc::{Sender, channel};
    use tokio::time::{sleep, timeout};

    type LookUp = Arc<dyn Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync>;

    static SUPPLIED: Mutex<BTreeMap<String, LookUp>> = Mutex::new(BTreeMap::new());

    /// From now on, this function replaces the system for this name.
    pub(crate) fn supply(
        name: &str,
        look_up: impl Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) {
        lock(&SUPPLIED).insert(name.to_owned(), Arc::new(look_up));
    }

    /// Each lookup of this name takes five seconds, and finds the local host.
    pub(crate) fn supply_slowly(name: &str) {
        supply(name, || {
            thread::sleep(Duration::from_secs(5));
            Ok(vec![address(1)])
        });
    }

    /// Each lookup finds 127.0.0.n for each n of `wrong`, in a rotating order, and then 127.0.0.1.
    #[cfg(not(target_os = "macos"))]
    pub(crate) fn supply_rotating(name: &str, wrong: &[u8]) {
        let wrong = Mutex::new(wrong.to_vec());
        supply(name, move || {
            let mut wrong = lock(&wrong);
            wrong.rotate_left(1);
            Ok(wrong.iter().copied().chain([1]).map(address).collect())
        });
    }

    pub(super) fn supplied(name: &str) -> Option<LookUp> {
        lock(&SUPPLIED).get(name).cloned()
    }

    /// The lookups of this name hang until the sender is dropped. The nth one finds `address(n)`.
    fn supply_held(name: &str) -> Sender<()> {
        let (sender, held) = channel();
        let (held, count) = (Mutex::new(held), AtomicU8::new(1));
        supply(name, move || {
            let number = count.fetch_add(1, Ordering::Relaxed);
            let _is_released = lock(&held).recv();
            Ok(vec![address(number)])
        });
        sender
    }

    fn address(number: u8) -> SocketAddr {
        ([127, 0, 0, number], 0).into()
    }

    /// Cancels requests until the lookup is slow, and lets it end while none waits.
    async fn outlast_requests(resolver: &Resolver, name: &str) {
        let held = supply_held(name);
        for _ in 0..10 {
            timeout(SLOW / 5, resolver.resolve(name)).await.unwrap_err();
        }
        let mut outcome = lock(&resolver.lookups)[name].outcome.clone();
        drop(held);
        outcome.wait_for(Option::is_some).await.unwrap();
    }

    #[tokio::test]
    async fn cancelled_requests_share_a_lookup_whose_result_serves_one_retry() {
        let (resolver, name) = (Resolver::new(), "retried.test");
        outlast_requests(&resolver, name).await;
        assert_eq!(resolver.resolve(name).await.unwrap(), [address(1)]);
        assert_eq!(resolver.resolve(name).await.unwrap(), [address(2)]);
    }

    /// If the lookup always ended just before the timeout, no request would ever be sent.
    #[tokio::test]
    async fn a_slow_result_serves_all_requests_that_wait_and_then_one_retry() {
        let (resolver, name) = (Resolver::new(), "awaited.test");
        let held = supply_held(name);
        let release = async {
            sleep(2 * SLOW).await;
            drop(held);
        };
        let (first, second, ()) =
            tokio::join!(biased; resolver.resolve(name), resolver.resolve(name), release);
        assert_eq!([first.unwrap(), second.unwrap()], [[address(1)]; 2]);
        assert_eq!(resolver.resolve(name).await.unwrap(), [address(1)]);
        assert_eq!(resolver.resolve(name).await.unwrap(), [address(2)]);
    }

    #[tokio::test]
    async fn a_later_request_gets_only_a_slow_result_of_the_last_round_of_a_search() {
        let name = "moved.test";
        // Each of six other controllers costs a timeout, and the silent leader another one.
        let round = 6 * Duration::from_secs(4);
        let cases = [(SLOW / 2, Duration::ZERO, 1), (SLOW, RETRY_WINDOW, 1), (SLOW, round, 9)];
        for (duration, age, expected) in cases {
            drop(supply_held(name));
            let ended_at = Instant::now().checked_sub(age).unwrap();
            let former = Outcome { addresses: Ok(vec![address(9)]), ended_at };
            let (_sender, outcome) = watch::channel(Some(former));
            let lookup = Lookup { started_at: ended_at.checked_sub(duration).unwrap(), outcome };
            let resolver = Resolver::new();
            lock(&resolver.lookups).insert(name.to_owned(), lookup);
            assert_eq!(resolver.resolve(name).await.unwrap(), [address(expected)]);
        }
    }

    #[tokio::test]
    async fn a_limited_number_of_lookups_hang() {
        let resolver = Resolver::new();
        let names: Vec<_> = (0..=MAX_NAMES).map(|number| format!("{number}.test")).collect();
        let mut held: Vec<_> = names.iter().map(|name| supply_held(name)).collect();
        for name in &names[..MAX_NAMES] {
            resolver.join_or_start(name).unwrap();
        }
        drop(held.pop());
        resolver.resolve(&names[MAX_NAMES]).await.unwrap_err();
        // A lookup that runs already takes no further thread.
        resolver.join_or_start(&names[0]).unwrap();
    }

    #[test]
    fn a_runtime_ends_while_a_lookup_hangs() {
        let name = "hanging.test";
        let _held = supply_held(name);
        let (sender, ended) = channel();
        thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let result = runtime.block_on(async { timeout(SLOW, resolve(name, 1)).await });
            drop(runtime);
            sender.send(result).unwrap();
        });
        ended.recv_timeout(Duration::from_secs(60)).unwrap().unwrap_err();
    }
}
