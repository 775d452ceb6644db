//! A client's end of its connections. A client is a future, which is polled once in each tick.

use crate::client::error;
use crate::host::{decode, frame};
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::kafka_protocol::messages::RequestKind;
use kafka_coordination::wire::kafka_protocol::protocol::Request;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::task::Poll;

pub(super) const RETRY_BACKOFF_MS: i64 = 50;

#[derive(Default)]
pub(super) struct Link {
    /// The frames that the broker has not received.
    pub(super) requests: RefCell<VecDeque<Bytes>>,
    pub(super) responses: RefCell<VecDeque<Bytes>>,
    /// Whether the connection has ended, so that no further response comes. The client clears it.
    pub(super) is_reset: Cell<bool>,
    pub(super) now_ms: Cell<i64>,
    last_id: Cell<i32>,
}

impl Link {
    /// Waits at least until the next tick.
    pub(super) async fn sleep(&self, ms: i64) {
        let end = self.now_ms.get() + ms;
        std::future::poll_fn(
            |_| if self.now_ms.get() > end { Poll::Ready(()) } else { Poll::Pending },
        )
        .await;
    }

    /// Returns the correlation id.
    pub(super) fn send<R: Request + Into<RequestKind>>(&self, version: i16, request: R) -> i32 {
        self.last_id.set(self.last_id.get() + 1);
        self.requests.borrow_mut().push_back(frame(version, self.last_id.get(), request));
        self.last_id.get()
    }

    pub(super) fn receive(&self) -> Option<Bytes> {
        self.responses.borrow_mut().pop_front()
    }

    /// Sends a request on one connection after the other, until it has a response.
    pub(super) async fn call<R>(&self, version: i16, request: R) -> R::Response
    where
        R: Request + Into<RequestKind> + Clone,
    {
        loop {
            self.is_reset.set(false);
            let id = self.send(version, request.clone());
            while !self.is_reset.get() {
                self.sleep(0).await;
                if let Some(response) = self.receive() {
                    return decode(version, id, response);
                }
            }
        }
    }

    /// Like `call`, and also repeats the request after an error that clients retry.
    pub(super) async fn retry<R>(
        &self,
        version: i16,
        request: R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode>
    where
        R: Request + Into<RequestKind> + Clone,
    {
        loop {
            let response = self.call(version, request.clone()).await;
            match error(code(&response)) {
                ErrorCode::None => return Ok(response),
                code if code.is_retriable() => self.sleep(RETRY_BACKOFF_MS).await,
                code => return Err(code),
            }
        }
    }
}
