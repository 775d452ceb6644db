//! Each request has a connection of its own, which its sender closes when it gives the request up.

use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, RequestHeader, RequestKind, ResponseKind,
};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::task::Poll;

pub(super) struct Request {
    pub(super) header: RequestHeader,
    pub(super) body: RequestKind,
    pub(super) socket: Socket,
}

/// The broker's end of a connection.
pub(super) struct Socket {
    response: Sender<ResponseKind>,
    is_open: Weak<()>,
    /// It keeps the connection open whatever the sender does.
    lost_close: Option<Rc<()>>,
}

impl Socket {
    pub(super) fn is_closed(&self) -> bool {
        self.is_open.strong_count() == 0
    }

    pub(super) fn respond(self, response: ResponseKind) {
        // This fails if the sender has given the request up.
        _ = self.response.send(response);
    }

    /// The sender's close, which has yet to come, will not reach the broker.
    pub(super) fn lose_close(&mut self) {
        self.lost_close = self.is_open.upgrade();
    }
}

/// The sender's end. Dropping it closes the connection.
pub(super) struct Connection {
    response: Receiver<ResponseKind>,
    _is_open: Rc<()>,
}

impl Connection {
    pub(super) fn open(api: ApiKey, version: i16, body: RequestKind) -> (Self, Request) {
        let header = RequestHeader::default().with_request_api_key(api as i16);
        let header = header.with_request_api_version(version);
        let (sender, response) = mpsc::channel();
        let is_open = Rc::new(());
        let socket =
            Socket { response: sender, is_open: Rc::downgrade(&is_open), lost_close: None };
        (Self { response, _is_open: is_open }, Request { header, body, socket })
    }

    pub(super) async fn receive(&self, gives_up: impl Fn() -> bool) -> Option<ResponseKind> {
        receive(&self.response, gives_up).await
    }
}

/// Returns `None` if the sender is dropped, or once the receiver `gives_up`.
pub(super) async fn receive<T>(receiver: &Receiver<T>, gives_up: impl Fn() -> bool) -> Option<T> {
    poll_fn(|_| match receiver.try_recv() {
        Err(TryRecvError::Empty) if !gives_up() => Poll::Pending,
        result => Poll::Ready(result.ok()),
    })
    .await
}
