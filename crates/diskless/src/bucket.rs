//! An object store such as S3. A request times out only when it makes no progress.

use crate::store::Error;
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::Error::{AlreadyExists, NotFound, NotImplemented};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// For a response, and for each further part of it.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The rate that the link must reach for the first attempt of a put.
const PUT_BYTES_PER_SECOND: u64 = 1 << 20;
/// How many puts of the journal are in flight at most, and so share the link.
pub(crate) const PUTS_IN_FLIGHT: u8 = 8;
/// A small put gets a second attempt beside it once it has taken this much longer than expected.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
/// A larger put gets none. It is slow if the link is, and a second attempt would take a part of that.
const MAX_HEDGED_BYTES: u64 = 1 << 20;

pub(crate) struct Bucket {
    objects: Arc<dyn ObjectStore>,
    /// How often each put that is not stored yet has timed out.
    put_timeouts: Mutex<BTreeMap<String, u32>>,
    /// How long the last successful attempt of a put has taken.
    last_put_ms: AtomicU64,
    /// The sizes of all puts that have begun, and of those that have ended.
    begun_bytes: AtomicU64,
    ended_bytes: AtomicU64,
}

impl Bucket {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>) -> Self {
        Self {
            objects,
            put_timeouts: Mutex::default(),
            last_put_ms: AtomicU64::new(0),
            begun_bytes: AtomicU64::new(0),
            ended_bytes: AtomicU64::new(0),
        }
    }

    fn put_timeouts(&self) -> MutexGuard<'_, BTreeMap<String, u32>> {
        self.put_timeouts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The progress of a put cannot be seen. So its time grows with each timeout, until it is enough
    /// for any link.
    pub(crate) async fn create(&self, name: String, object: Bytes) -> Result<bool, Error> {
        let attempt = self.put_timeouts().get(&name).map_or(1, |timeouts| timeouts + 1);
        let path = Path::from(name.as_str());
        let bytes = object.len() as u64;
        self.begun_bytes.fetch_add(bytes, Ordering::Relaxed);
        let result = if bytes <= MAX_HEDGED_BYTES {
            timeout(TIMEOUT * attempt, self.hedged_put(&path, &object)).await.ok()
        } else {
            tokio::select! {
                biased;
                () = self.transfer_timeout(bytes, attempt) => None,
                result = self.put(&path, &object) => Some(result),
            }
        };
        self.ended_bytes.fetch_add(bytes, Ordering::Relaxed);
        let is_created = match result {
            Some(Ok(is_created)) => is_created,
            Some(Err(NotImplemented { .. })) => return Err(Error::NoConditionalPuts),
            Some(Err(error)) => return Err(error.into()),
            None => {
                self.put_timeouts().insert(name, attempt);
                return Err(io::Error::from(io::ErrorKind::TimedOut).into());
            }
        };
        self.put_timeouts().remove(&name);
        Ok(is_created)
    }

    /// Waits for the time that a put gets, together with those that share the link with it. An attempt
    /// that is dropped still sends its bytes, so an early timeout only adds an upload.
    async fn transfer_timeout(&self, bytes: u64, attempt: u32) {
        let start = Instant::now();
        let ended_before = self.ended_bytes.load(Ordering::Relaxed);
        loop {
            let overlapping = self.begun_bytes.load(Ordering::Relaxed).saturating_sub(ended_before);
            // The journal goes on beside the put of a checkpoint, however long that hangs.
            let shared = overlapping.min(bytes * u64::from(PUTS_IN_FLIGHT));
            let transfer = Duration::from_secs(shared / PUT_BYTES_PER_SECOND);
            let deadline = start + (TIMEOUT + transfer) * attempt;
            if deadline <= Instant::now() {
                return;
            }
            sleep_until(deadline).await;
        }
    }

    /// One put that hangs stops all writes, and a commit of offsets fails after five seconds. A second
    /// attempt is safe, since both have the same bytes and the condition.
    async fn hedged_put(&self, path: &Path, object: &Bytes) -> object_store::Result<bool> {
        // If all puts are slow, second attempts would only add to the load.
        let expected = Duration::from_millis(2 * self.last_put_ms.load(Ordering::Relaxed));
        let second = async {
            sleep(expected + HEDGE_DELAY).await;
            let is_created = self.put(path, object).await?;
            if !is_created {
                // Some stores report a conflict with the first attempt, which must then go on.
                self.objects.head(path).await?;
            }
            Ok::<_, object_store::Error>(is_created)
        };
        tokio::select! {
            biased;
            result = self.put(path, object) => result,
            // If it fails, the first attempt may still succeed.
            Ok(is_created) = second => Ok(is_created),
        }
    }

    async fn put(&self, path: &Path, object: &Bytes) -> object_store::Result<bool> {
        let start = Instant::now();
        let result =
            self.objects.put_opts(path, object.clone().into(), PutMode::Create.into()).await;
        if matches!(result, Err(AlreadyExists { .. })) {
            return Ok(false);
        }
        result?;
        let elapsed_ms = start.elapsed().as_millis().try_into().unwrap_or(u32::MAX);
        self.last_put_ms.store(elapsed_ms.into(), Ordering::Relaxed);
        Ok(true)
    }

    pub(crate) async fn read(
        &self,
        name: String,
        range: Option<Range<u64>>,
    ) -> Result<Option<Bytes>, Error> {
        let options = GetOptions { range: range.map(GetRange::Bounded), ..GetOptions::default() };
        let response = match within(TIMEOUT, self.objects.get_opts(&name.into(), options)).await? {
            Err(NotFound { .. }) => return Ok(None),
            response => response?,
        };
        let size = response.range.end - response.range.start;
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(size.try_into().unwrap_or(usize::MAX)).map_err(io::Error::from)?;
        let mut chunks = response.into_stream();
        while let Some(chunk) = within(TIMEOUT, chunks.try_next()).await?? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(Some(bytes.into()))
    }

    pub(crate) async fn list(&self, prefix: String, after: String) -> Result<Vec<String>, Error> {
        let mut objects = self.objects.list_with_offset(Some(&prefix.into()), &after.into());
        let mut names = Vec::new();
        while let Some(object) = within(TIMEOUT, objects.try_next()).await?? {
            names.push(object.location.into());
        }
        Ok(names)
    }

    pub(crate) async fn delete(&self, name: String) -> Result<(), Error> {
        match within(TIMEOUT, self.objects.delete(&name.into())).await? {
            Ok(()) | Err(NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = T>) -> io::Result<T> {
    Ok(timeout(limit, step).await?)
}

#[cfg(feature = "s3")]
pub(crate) fn s3(location: &str) -> Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>> {
    use object_store::ClientConfigKey;
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    let builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
    // Without keys the client would ask a cloud's metadata service for them.
    let keys = [AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::SecretAccessKey];
    if keys.iter().any(|key| builder.get_config_value(key).is_none_or(|it| it.is_empty())) {
        return Err("an s3:// store needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into());
    } else if bucket.is_empty() {
        return Err("the URL has no bucket: use s3://BUCKET/PREFIX".into());
    }
    #[allow(deprecated, reason = "`ring` has no post-quantum key exchange, but builds in seconds")]
    let tls = tokio_rustls::rustls::crypto::ring::default_provider();
    tls.install_default().or(Err("the store is opened twice"))?;
    // The client would end each request after 30 seconds, whatever its progress.
    let builder = builder.with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), "24h");
    let no_retries = object_store::RetryConfig { max_retries: 0, ..Default::default() };
    let bucket = builder.with_retry(no_retries).build()?;
    Ok(Arc::new(object_store::prefix::PrefixStore::new(bucket, Path::parse(prefix)?)))
}

#[cfg(not(feature = "s3"))]
pub(crate) fn s3(_: &str) -> Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>> {
    Err("an s3:// store needs a build with `--features s3`".into())
}
