//! An object store in memory whose requests are slow, get lost, and report errors after they succeed.

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

#[derive(Debug)]
pub(super) struct Behaviour {
    random: StdRng,
    /// The latency of a request without a fault.
    pub(super) latency: Duration,
    /// The probability that a request has a fault.
    pub(super) fault_rate: f64,
    pub(super) is_down: bool,
    pub(super) ignores_conditions: bool,
    pub(super) puts: usize,
    pub(super) gets: usize,
    /// The bytes that gets have returned.
    pub(super) read_bytes: u64,
}

#[derive(Clone, Debug)]
pub(super) struct FaultyStore {
    pub(super) objects: Arc<InMemory>,
    behaviour: Arc<Mutex<Behaviour>>,
}

impl FaultyStore {
    pub(super) fn new(seed: u64) -> Self {
        let behaviour = Behaviour {
            random: StdRng::seed_from_u64(seed),
            latency: Duration::from_millis(10),
            fault_rate: 0.0,
            is_down: false,
            ignores_conditions: false,
            puts: 0,
            gets: 0,
            read_bytes: 0,
        };
        Self { objects: Arc::default(), behaviour: Arc::new(Mutex::new(behaviour)) }
    }

    pub(super) fn behaviour(&self) -> MutexGuard<'_, Behaviour> {
        self.behaviour.lock().unwrap()
    }

    /// The name and size of each object.
    pub(super) async fn contents(&self) -> Vec<(String, u64)> {
        let objects = self.objects.list(None).map_ok(|it| (it.location.to_string(), it.size));
        objects.try_collect().await.unwrap()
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
        let arrival = tokio::spawn(async move {
            sleep(delays[0]).await;
            if arrives { Some(execute.await) } else { None }
        });
        // An error may be reported while the request is still on its way.
        let result = if is_reported { arrival.await.unwrap() } else { None };
        sleep(delays[1]).await;
        result
            .unwrap_or_else(|| Err(Error::Generic { store: "test", source: "no response".into() }))
    }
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
        self.behaviour().puts += 1;
        let options =
            if self.behaviour().ignores_conditions { PutMode::Overwrite.into() } else { options };
        let (objects, path) = (Arc::clone(&self.objects), path.clone());
        self.request(async move { objects.put_opts(&path, bytes, options).await }).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let (objects, path) = (Arc::clone(&self.objects), path.clone());
        let result = self.request(async move { objects.get_opts(&path, options).await }).await?;
        let mut behaviour = self.behaviour();
        behaviour.gets += 1;
        behaviour.read_bytes += result.range.end - result.range.start;
        Ok(result)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, objects, prefix) = (self.clone(), Arc::clone(&self.objects), prefix.cloned());
        let list = async move { Ok(objects.list(prefix.as_ref())) };
        stream::once(async move { store.request(list).await }).try_flatten().boxed()
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let deleted =
            paths.and_then(move |path| {
                let (store, objects) = (store.clone(), Arc::clone(&store.objects));
                async move {
                    store.request(async move { objects.delete(&path).await.map(|()| path) }).await
                }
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
