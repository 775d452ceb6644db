//! A storage whose gets take time, behind a cache of the newest writes as `crates/diskless` has.

use crate::copies::is_get;
use crate::host::Host;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::standalone::StorageRequest;
use std::collections::{BTreeMap, VecDeque};

const GET_MS: i64 = 30;
const TICK_MS: i64 = 10;

/// The requests that have reached the storage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Costs {
    pub(crate) gets: usize,
    pub(crate) read_bytes: usize,
    /// These two are those of the journal.
    pub(crate) puts: usize,
    pub(crate) written_bytes: usize,
}

#[derive(Default)]
pub(crate) struct SlowGets {
    cache_bytes_max: usize,
    cache_bytes: usize,
    /// The size of each write in the cache.
    cache: BTreeMap<String, usize>,
    /// How long each of the host's held gets still takes.
    waits_ms: VecDeque<i64>,
    pub(crate) costs: Costs,
}

impl SlowGets {
    /// From now on, only this completes the host's gets, and takes its list of requests.
    pub(crate) fn new(host: &mut Host, cache_bytes_max: usize) -> Self {
        host.holds = is_get;
        host.requests.clear();
        Self { cache_bytes_max, ..Self::default() }
    }

    pub(crate) fn advance(&mut self, host: &mut Host, ms: i64) {
        for _ in 0..ms / TICK_MS {
            self.complete_gets(host);
            host.advance(TICK_MS);
            self.waits_ms.iter_mut().for_each(|wait_ms| *wait_ms -= TICK_MS);
        }
        self.complete_gets(host);
    }

    fn complete_gets(&mut self, host: &mut Host) {
        loop {
            for request in host.requests.drain(..) {
                self.add(request);
            }
            let Some(index) = self.waits_ms.iter().position(|it| *it <= 0) else { return };
            self.waits_ms.remove(index);
            host.release_one(index);
        }
    }

    fn add(&mut self, request: StorageRequest) {
        match request {
            StorageRequest::ReadRange { name, .. } if self.cache.contains_key(&name) => {
                self.waits_ms.push_back(0);
            }
            StorageRequest::ReadRange { range, .. } => {
                self.costs.gets += 1;
                self.costs.read_bytes += range.len();
                self.waits_ms.push_back(GET_MS);
            }
            StorageRequest::Create { name, buffers, .. } if name.starts_with("journal/") => {
                let bytes = buffers.iter().map(Bytes::len).sum();
                self.costs.puts += 1;
                self.costs.written_bytes += bytes;
                self.cache.insert(name, bytes);
                self.cache_bytes += bytes;
                while self.cache_bytes > self.cache_bytes_max {
                    self.cache_bytes -= self.cache.pop_first().unwrap().1;
                }
            }
            StorageRequest::Delete { name, .. } => {
                self.cache_bytes -= self.cache.remove(&name).unwrap_or(0);
            }
            _ => {}
        }
    }
}
