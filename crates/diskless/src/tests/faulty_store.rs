//! An object store in memory whose requests are slow, get lost, and report errors after they succeed.

use super::objects::{is_fence, number};
use super::world::fail;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, Result,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

#[derive(Debug)]
pub(super) struct Behaviour {
    random: StdRng,
    /// The latency of a request without a fault.
    pub(super) latency: Duration,
    /// What the get of a range takes in addition.
    pub(super) range_latency: Duration,
    /// What a put takes in addition.
    pub(super) put_latency: Duration,
    /// The speed that the puts of a link share, if it has a limit.
    pub(super) upload_bytes_per_second: Option<usize>,
    /// The speed at which the bytes of a get arrive, if it has a limit.
    pub(super) bytes_per_second: Option<usize>,
    /// The probability that a request has a fault.
    pub(super) fault_rate: f64,
    pub(super) is_down: bool,
    pub(super) ignores_conditions: bool,
    /// Whether a put is refused, as if its name were taken by another that is under way.
    pub(super) reports_conflicts: bool,
    pub(super) puts: usize,
    pub(super) gets: usize,
    /// The gets of a range, which only fetches make. `gets` includes them.
    pub(super) range_gets: usize,
    pub(super) lists: usize,
    /// The bytes that gets have returned.
    pub(super) read_bytes: u64,
    /// The bytes of all puts.
    pub(super) written_bytes: usize,
    /// The puts that have stored a checkpoint.
    pub(super) checkpoints: usize,
    /// The names that deletes have arrived for.
    pub(super) deleted: BTreeSet<String>,
    newest_fence: u64,
}

/// The network between one process and the store.
#[derive(Debug, Default)]
struct Link {
    is_held: AtomicBool,
    released: Notify,
    hides_claims: AtomicBool,
    /// Puts take turns with it.
    uplink: tokio::sync::Mutex<()>,
    /// The number of the last fence that the process has stored.
    fence: AtomicU64,
}

#[derive(Clone, Debug)]
pub(super) struct FaultyStore {
    pub(super) objects: Arc<InMemory>,
    behaviour: Arc<Mutex<Behaviour>>,
    link: Arc<Link>,
}

impl FaultyStore {
    pub(super) fn new(seed: u64) -> Self {
        let behaviour = Behaviour {
            random: StdRng::seed_from_u64(seed),
            latency: Duration::from_millis(10),
            range_latency: Duration::ZERO,
            put_latency: Duration::ZERO,
            upload_bytes_per_second: None,
            bytes_per_second: None,
            fault_rate: 0.0,
            is_down: false,
            ignores_conditions: false,
            reports_conflicts: false,
            puts: 0,
            gets: 0,
            range_gets: 0,
            lists: 0,
            read_bytes: 0,
            written_bytes: 0,
            checkpoints: 0,
            deleted: BTreeSet::new(),
            newest_fence: 0,
        };
        let behaviour = Arc::new(Mutex::new(behaviour));
        Self { objects: Arc::default(), behaviour, link: Arc::default() }
    }

    /// The same store, for another process.
    pub(super) fn with_new_link(&self) -> Self {
        Self { link: Arc::default(), ..self.clone() }
    }

    pub(super) fn behaviour(&self) -> MutexGuard<'_, Behaviour> {
        self.behaviour.lock().unwrap()
    }

    /// Keeps the requests of this link on their way, or lets them arrive.
    pub(super) fn hold_requests(&self, is_held: bool) {
        self.link.is_held.store(is_held, Relaxed);
        self.link.released.notify_waiters();
    }

    /// Lets the gets of this link find no claim of an epoch.
    pub(super) fn hide_claims(&self) {
        self.link.hides_claims.store(true, Relaxed);
    }

    /// A request that was sent arrives, whether or not its sender still waits or exists.
    async fn request<T: Send + 'static>(
        &self,
        execute: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (delays, arrives, is_reported) = {
            let Behaviour { random, latency, fault_rate, is_down, .. } = &mut *self.behaviour();
            let mut delays = [*latency / 2; 2];
            let is_faulty = random.random_bool(*fault_rate);
            if is_faulty {
                let longest_ms = [30, 30, 300, 3_000, 15_000][random.random_range(0..5)];
                delays[random.random_range(0..2)] +=
                    Duration::from_millis(random.random_range(0..longest_ms));
            }
            let mut survives = || !*is_down && (!is_faulty || random.random_bool(0.6));
            (delays, survives(), survives())
        };
        let link = Arc::clone(&self.link);
        // A paused process finds the response when it resumes.
        let response = tokio::spawn(async move {
            sleep(delays[0]).await;
            while link.is_held.load(Relaxed) {
                link.released.notified().await;
            }
            let result = if arrives { Some(execute.await) } else { None };
            sleep(delays[1]).await;
            result
        });
        let error = || Err(Error::Generic { store: "test", source: "no response".into() });
        if is_reported {
            return response.await.unwrap().unwrap_or_else(error);
        }
        // An error may be reported while the request is still on its way.
        sleep(delays[1]).await;
        error()
    }

    /// As with hyper, the upload goes on after its sender has given up.
    async fn upload(&self, bytes: usize, latency: Duration) {
        const TURNS_PER_SECOND: u32 = 500;
        let bytes_per_second = self.behaviour().upload_bytes_per_second;
        let turns = bytes_per_second.map_or(0, |it| bytes.div_ceil(it / TURNS_PER_SECOND as usize));
        for _ in 0..turns {
            let _turn = self.link.uplink.lock().await;
            sleep(Duration::from_secs(1) / TURNS_PER_SECOND).await;
        }
        if !latency.is_zero() {
            sleep(latency).await;
        }
    }

    fn note_stored(&self, name: &str, object: &[u8]) {
        let mut behaviour = self.behaviour();
        if behaviour.deleted.contains(name) {
            // The put has arrived after the delete of its name.
            return;
        }
        if name.starts_with("checkpoints/") {
            behaviour.checkpoints += 1;
        } else if name.starts_with("journal/") && is_fence(object) {
            behaviour.newest_fence = behaviour.newest_fence.max(number(name));
            self.link.fence.store(number(name), Relaxed);
        }
    }

    /// No broker may delete what the owner's fetches read. A successor need not care for its predecessor.
    fn check_missing_range(&self, name: &str) {
        let behaviour = self.behaviour();
        if behaviour.deleted.contains(name)
            && self.link.fence.load(Relaxed) == behaviour.newest_fence
        {
            fail(&format!("a fetch of the owner has found {name} deleted"));
        }
    }
}

/// Passes the bytes on in a chunk for each second.
fn throttle(bytes: Bytes, bytes_per_second: usize) -> GetResultPayload {
    let chunks = stream::unfold(bytes, move |mut rest| async move {
        let chunk = rest.split_to(bytes_per_second.min(rest.len()));
        sleep(Duration::from_millis((1_000 * chunk.len() / bytes_per_second) as u64)).await;
        (!chunk.is_empty()).then_some((Ok(chunk), rest))
    });
    GetResultPayload::Stream(chunks.boxed())
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a faulty store")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        bytes: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let bytes = Bytes::from(bytes);
        self.behaviour().puts += 1;
        self.behaviour().written_bytes += bytes.len();
        if self.behaviour().reports_conflicts {
            return Err(Error::AlreadyExists { path: path.to_string(), source: "conflict".into() });
        }
        let options =
            if self.behaviour().ignores_conditions { PutMode::Overwrite.into() } else { options };
        let (store, path) = (self.clone(), path.clone());
        let latency = self.behaviour().put_latency;
        self.request(async move {
            store.upload(bytes.len(), latency).await;
            let result = store.objects.put_opts(&path, bytes.clone().into(), options).await?;
            store.note_stored(path.as_ref(), &bytes);
            Ok(result)
        })
        .await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let has_range = options.range.is_some();
        let range_latency = self.behaviour().range_latency;
        if has_range && !range_latency.is_zero() {
            sleep(range_latency).await;
        }
        let is_hidden =
            self.link.hides_claims.load(Relaxed) && path.as_ref().starts_with("owners/");
        let target = if is_hidden { "hidden".into() } else { path.clone() };
        let objects = Arc::clone(&self.objects);
        let result = self.request(async move { objects.get_opts(&target, options).await }).await;
        if has_range && matches!(result, Err(Error::NotFound { .. })) {
            self.check_missing_range(path.as_ref());
        }
        let result = result?;
        let bytes_per_second = {
            let mut behaviour = self.behaviour();
            behaviour.gets += 1;
            behaviour.range_gets += usize::from(has_range);
            behaviour.read_bytes += result.range.end - result.range.start;
            behaviour.bytes_per_second
        };
        let Some(bytes_per_second) = bytes_per_second else { return Ok(result) };
        // The object may be deleted by now, so the bytes are those of the response.
        let GetResultPayload::Stream(body) = result.payload else { panic!("a get has a file") };
        let chunks: Vec<_> = body.try_collect().await?;
        Ok(GetResult { payload: throttle(chunks.concat().into(), bytes_per_second), ..result })
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.behaviour().lists += 1;
        let (store, objects, prefix) = (self.clone(), Arc::clone(&self.objects), prefix.cloned());
        let list = async move { Ok(objects.list(prefix.as_ref())) };
        stream::once(async move { store.request(list).await }).try_flatten().boxed()
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let deleted = paths.and_then(move |path| {
            let (sender, store) = (store.clone(), store.clone());
            let delete = async move {
                store.behaviour().deleted.insert(path.to_string());
                store.objects.delete(&path).await.map(|()| path)
            };
            async move { sender.request(delete).await }
        });
        deleted.boxed()
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("the broker makes no multipart uploads")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        panic!("the broker lists without a delimiter")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("the broker copies nothing")
    }
}
