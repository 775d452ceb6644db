//! A client of a controller: requests and responses of `kafka-protocol` over TCP.

use crate::route::{Route, routes};
use crate::{frame, lookup};
use bytes::BytesMut;
use kafka_coordination::kraft::format::Address;
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use std::error::Error;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An error that ends the operation.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// The largest response that is accepted.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// The request timeout. It includes the time to commit an append.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to a node.
#[derive(Debug)]
pub(crate) struct Client {
    stream: TcpStream,
    pub(crate) route: Route,
    correlation_id: i32,
}

impl Client {
    pub(crate) async fn connect(to: &Address) -> Result<Self, Failure> {
        // The lookup alone can take longer than the timeout.
        let addresses = lookup::resolve(&to.host, to.port).await?;
        Self::open(routes(&to.host, to.port, &addresses)).await
    }

    async fn open(routes: impl IntoIterator<Item = Route>) -> Result<Self, Failure> {
        let (stream, route) = timeout(TIMEOUT, lookup::connect_first(routes)).await??;
        Ok(Self { stream, route, correlation_id: 0 })
    }

    /// Sends a request that changes nothing to each address of a node, until a response
    /// `is_useful`. If none is, returns the first response, or else the last error.
    pub(crate) async fn query<R: Request>(
        to: &Address,
        version: i16,
        request: &R,
        is_useful: impl Fn(&R::Response) -> bool,
    ) -> Result<R::Response, Failure> {
        let mut fallback = Err("the name has no address".into());
        for route in routes(&to.host, to.port, &lookup::resolve(&to.host, to.port).await?) {
            let call = async { Self::open([route]).await?.call(version, request).await };
            match call.await {
                Ok(response) if is_useful(&response) => return Ok(response),
                result => fallback = fallback.or(result),
            }
        }
        fallback
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Failure> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(StrBytes::from_static_str("controller")));
        let mut bytes = BytesMut::new();
        header.encode(&mut bytes, R::header_version(version))?;
        request.encode(&mut bytes, version)?;
        timeout(TIMEOUT, frame::write(&mut self.stream, &bytes)).await??;
        let response =
            timeout(TIMEOUT, frame::read(&mut self.stream, MAX_RESPONSE_BYTES)).await??;
        let mut response = response.ok_or("the node has closed the connection")?;
        let header = ResponseHeader::decode(&mut response, R::Response::header_version(version))?;
        if header.correlation_id != self.correlation_id {
            return Err("the response belongs to another request".into());
        }
        let body = R::Response::decode(&mut response, version)?;
        if !response.is_empty() {
            return Err("the response has trailing bytes".into());
        }
        self.route.works = true;
        Ok(body)
    }
}
