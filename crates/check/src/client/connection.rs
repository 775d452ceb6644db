//! One connection: its versions, and frames in bounded time and memory.

use super::requests::Request;
use crate::context::Context;
use crate::error::{Error, Result, success};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::marker::PhantomData;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The checks write a few small records, so a right response is far smaller.
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Some brokers describe all their topics, whichever a request names.
const MAX_METADATA_BYTES: usize = 4 << 20;
const CLIENT_ID: &str = env!("CARGO_PKG_NAME");

/// The versions that a broker lists.
#[derive(Default)]
pub(crate) struct Versions(pub(super) ApiVersionsResponse);

impl Versions {
    /// The versions in `wanted` that the broker has. Without any, the check is skipped.
    fn common(&self, key: ApiKey, wanted: RangeInclusive<i16>) -> Result<RangeInclusive<i16>> {
        let Some(listed) = self.0.api_keys.iter().find(|it| it.api_key == key as i16) else {
            return Err(Error::Skipped(format!("the broker has no {key:?}")));
        };
        let ApiVersion { min_version: min, max_version: max, .. } = *listed;
        let oldest = *wanted.start().max(&key.valid_versions().min);
        let newest = *wanted.end().min(&key.valid_versions().max);
        let common = min.max(oldest)..=max.min(newest);
        if common.is_empty() {
            let needs = format!("it needs {key:?} {oldest} to {newest}");
            return Err(Error::Skipped(format!("{needs}, and the broker has {min} to {max}")));
        }
        Ok(common)
    }

    pub(crate) fn highest(&self, key: ApiKey, wanted: RangeInclusive<i16>) -> Result<i16> {
        Ok(*self.common(key, wanted)?.end())
    }
}

/// A request whose response has not been read. Responses are read in the order of their requests.
#[must_use]
pub(crate) struct Pending<R> {
    correlation_id: i32,
    pub(super) version: i16,
    request: PhantomData<R>,
}

pub(crate) struct Connection<'a> {
    pub(super) context: &'a Context,
    pub(crate) versions: Versions,
    stream: TcpStream,
    correlation_id: i32,
}

impl<'a> Connection<'a> {
    pub(crate) fn open(context: &'a Context, address: &str) -> Result<Self> {
        let mut connection = Self::without_versions(context, address)?;
        connection.versions = connection.negotiate()?;
        Ok(connection)
    }

    fn without_versions(context: &'a Context, address: &str) -> Result<Self> {
        let stream = connect(address, context.deadline())
            .map_err(|error| Error::Retriable(format!("no connection to {address} ({error})")))?;
        Ok(Self { context, versions: Versions::default(), stream, correlation_id: 0 })
    }

    /// Asks for the versions, which also shows whether the connection still works.
    pub(crate) fn negotiate(&mut self) -> Result<Versions> {
        // Version 3 is that of librdkafka. Later ones add nothing that a check needs.
        let pending = self.send(3, &versions_request())?;
        self.versions_in(&pending)
    }

    /// Begins a connection as a client that is newer than the broker, whose newest version of
    /// `ApiVersions` is `newest` (KIP-511). The body is that of Java's client 4.4.0 (KIP-1242).
    pub(super) fn negotiate_as_newer(
        context: &'a Context,
        address: &str,
        newest: i16,
        (cluster_id, node_id): (Option<StrBytes>, i32),
    ) -> Result {
        const BODY_VERSION: i16 = 5;
        let mut connection = Self::without_versions(context, address)?;
        let request = versions_request().with_cluster_id(cluster_id).with_node_id(node_id);
        let version = newest.saturating_add(1).max(BODY_VERSION);
        let pending = connection.send_as(version, BODY_VERSION, &request)?;
        connection.versions_in(&pending).map(drop)
    }

    /// Reads the response to `ApiVersions`, and asks again if the broker lacks that version.
    fn versions_in(&mut self, pending: &Pending<ApiVersionsRequest>) -> Result<Versions> {
        let body = self.receive_body(pending)?;
        let unsupported = ResponseError::UnsupportedVersion.code().to_be_bytes();
        let response: ApiVersionsResponse = if body.starts_with(&unsupported) {
            self.call(0, &ApiVersionsRequest::default())?
        } else {
            decode(body, pending)?
        };
        success("ApiVersions", response.error_code)?;
        Ok(Versions(response))
    }

    /// Asks for the versions again, in a version that the broker has listed.
    pub(crate) fn repeat_api_versions(&mut self) -> Result {
        let response = self.call(self.any_version::<ApiVersionsRequest>()?, &versions_request())?;
        success("ApiVersions", response.error_code)
    }

    /// A version in `wanted` that both sides have: the newest, unless the scenario wants the oldest.
    pub(super) fn version<R: Request>(&self, wanted: RangeInclusive<i16>) -> Result<i16> {
        let wanted = *wanted.start()..=R::VERSIONS.max.min(*wanted.end());
        let (oldest, newest) = self.versions.common(R::KEY, wanted)?.into_inner();
        Ok(if self.context.uses_oldest_versions() { oldest } else { newest })
    }

    pub(super) fn any_version<R: Request>(&self) -> Result<i16> {
        self.version::<R>(0..=i16::MAX)
    }

    pub(super) fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        let pending = self.send(version, request)?;
        self.receive(&pending)
    }

    pub(super) fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<Pending<R>> {
        self.send_as(version, version, request)
    }

    /// The header names the version `claimed`, whichever version the body has.
    fn send_as<R: Request>(
        &mut self,
        claimed: i16,
        version: i16,
        request: &R,
    ) -> Result<Pending<R>> {
        let key = R::KEY;
        self.correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(key as i16)
            .with_request_api_version(claimed)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(CLIENT_ID.into()));
        let mut message = BytesMut::new();
        let encoded = header.encode(&mut message, R::header_version(version));
        // A request can repeat a value of the broker's, such as a member id of any length.
        encoded.and_then(|()| request.encode(&mut message, version)).map_err(|error| {
            Error::Undecodable(format!("a value that {key:?} {version} cannot carry ({error})"))
        })?;
        let mut frame = Vec::new();
        frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
        frame.put(message);
        let timeout = self.stream.set_write_timeout(Some(time_until(self.context.deadline())));
        timeout.and_then(|()| self.stream.write_all(&frame)).map_err(|_| closed(key))?;
        Ok(Pending { correlation_id: self.correlation_id, version, request: PhantomData })
    }

    /// Whether a response begins to arrive within this time, or the connection ends.
    pub(crate) fn responds_within(&self, time: Duration) -> Result<bool> {
        let wanted = Instant::now() + time;
        let deadline = self.context.at_latest(wanted);
        let timeout = self.stream.set_read_timeout(Some(time_until(deadline)));
        let peeked = timeout.and_then(|()| self.stream.peek(&mut [0]));
        let is_silent = peeked.is_err_and(|it| is_timeout(&it));
        // A wait that was cut short must not decide a verdict.
        if is_silent && deadline < wanted {
            return Err(self.context.timed_out(deadline, "no response"));
        }
        Ok(!is_silent)
    }

    pub(super) fn receive<R: Request>(&mut self, pending: &Pending<R>) -> Result<R::Response> {
        decode(self.receive_body(pending)?, pending)
    }

    fn receive_body<R: Request>(&mut self, pending: &Pending<R>) -> Result<Bytes> {
        let deadline = self.context.deadline();
        let mut prefix = [0; 4];
        self.read(&mut prefix, R::KEY, deadline)?;
        let length = usize::try_from(u32::from_be_bytes(prefix)).unwrap_or(usize::MAX);
        let limit =
            if R::KEY == ApiKey::Metadata { MAX_METADATA_BYTES } else { MAX_RESPONSE_BYTES };
        if length > limit {
            let start = prefix.escape_ascii();
            return Err(undecodable(pending, format!("\"{start}\" announces {length} bytes")));
        }
        let mut frame = vec![0; length];
        self.read(&mut frame, R::KEY, deadline)?;
        let mut frame = Bytes::from(frame);
        let header =
            ResponseHeader::decode(&mut frame, R::Response::header_version(pending.version));
        let id = header.map_err(|error| undecodable(pending, error))?.correlation_id;
        if id != pending.correlation_id {
            let problem = format!("its correlation id is {id}, not {}", pending.correlation_id);
            return Err(undecodable(pending, problem));
        }
        Ok(frame)
    }

    /// Fills the buffer. The deadline also holds if the broker sends one byte at a time.
    fn read(&mut self, mut buffer: &mut [u8], key: ApiKey, deadline: Instant) -> Result {
        while !buffer.is_empty() {
            if Instant::now() >= deadline {
                return Err(self.context.timed_out(deadline, &format!("no response to {key:?}")));
            }
            let timeout = self.stream.set_read_timeout(Some(time_until(deadline)));
            match timeout.and_then(|()| self.stream.read(buffer)) {
                Ok(count @ 1..) => buffer = buffer.split_at_mut(count).1,
                Err(error) if is_timeout(&error) => {}
                Ok(0) | Err(_) => return Err(closed(key)),
            }
        }
        Ok(())
    }
}

fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(CLIENT_ID.into())
        .with_client_software_version(env!("CARGO_PKG_VERSION").into())
}

/// Tries each address of the name, and gives each a share of the time.
fn connect(address: &str, deadline: Instant) -> io::Result<TcpStream> {
    let addresses = look_up(address, deadline)?;
    let mut result = Err(io::Error::other("the name has no address"));
    for (tried, address) in addresses.iter().enumerate() {
        let left = u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        result =
            result.or_else(|_| TcpStream::connect_timeout(address, time_until(deadline) / left));
    }
    let stream = result?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn look_up(address: &str, deadline: Instant) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    // The system's resolver takes no timeout.
    let (sender, found) = mpsc::channel();
    let address = address.to_owned();
    thread::Builder::new()
        .spawn(move || sender.send(address.to_socket_addrs().map(Vec::from_iter)))?;
    found.recv_timeout(time_until(deadline)).map_err(|_| ErrorKind::TimedOut)?
}

/// Sockets refuse a timeout of zero.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}

fn closed(key: ApiKey) -> Error {
    Error::Retriable(format!("a closed connection in place of the response to {key:?}"))
}

fn decode<R: Request>(mut body: Bytes, pending: &Pending<R>) -> Result<R::Response> {
    let response = R::Response::decode(&mut body, pending.version);
    let response = response.map_err(|error| undecodable(pending, error))?;
    // Sarama and kafka-go reject such a response. Java's client and librdkafka ignore the rest, and
    // so read wrong values if the stray bytes are not the last.
    if !body.is_empty() {
        return Err(undecodable(pending, format!("it has leftover bytes ({})", body.len())));
    }
    Ok(response)
}

fn undecodable<R: Request>(pending: &Pending<R>, problem: impl Display) -> Error {
    let request = format!("{:?} {}", R::KEY, pending.version);
    Error::Undecodable(format!("a response to {request} that cannot be decoded: {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_wait_that_the_end_of_the_run_cuts_short_gives_no_result() -> io::Result<()> {
        let silent = TcpListener::bind("127.0.0.1:0")?;
        for (seconds_left, is_cut_short) in [(0, true), (3600, false)] {
            let end = Instant::now() + Duration::from_secs(seconds_left);
            let context = &Context::without_a_run(end);
            let stream = TcpStream::connect(silent.local_addr()?)?;
            let connection =
                Connection { context, versions: Versions::default(), stream, correlation_id: 0 };
            let result = connection.responds_within(Duration::from_millis(10));
            assert!(
                matches!(
                    (&result, is_cut_short),
                    (Err(Error::NotChecked(_)), true) | (Ok(false), false)
                ),
                "{result:?}"
            );
        }
        Ok(())
    }
}
