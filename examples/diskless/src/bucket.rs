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
use tokio::time::{Instant, sleep, timeout};

/// For a response, and for each further part of it.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The rate that the first attempt of a put must reach.
const PUT_BYTES_PER_SECOND: u64 = 1 << 20;
/// A put gets a second attempt beside it once it has taken this much longer than expected.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The rate that is expected of it.
const HEDGE_BYTES_PER_MS: u64 = 16 << 10;

pub(crate) struct Bucket {
    objects: Arc<dyn ObjectStore>,
    /// How often each put that is not stored yet has timed out.
    put_timeouts: Mutex<BTreeMap<String, u32>>,
    /// How long the last successful attempt of a put has taken.
    last_put_ms: AtomicU64,
}

impl Bucket {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>) -> Self {
        Self { objects, put_timeouts: Mutex::default(), last_put_ms: AtomicU64::new(0) }
    }

    fn put_timeouts(&self) -> MutexGuard<'_, BTreeMap<String, u32>> {
        self.put_timeouts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The progress of a put cannot be seen. So its time grows with its size and with each timeout,
    /// until it is enough for any link.
    pub(crate) async fn create(&self, name: String, object: Bytes) -> Result<bool, Error> {
        let timeouts = self.put_timeouts().get(&name).copied().unwrap_or(0);
        let transfer = Duration::from_secs(object.len() as u64 / PUT_BYTES_PER_SECOND);
        let path = Path::from(name.as_str());
        let put = self.hedged_put(&path, &object);
        let is_created = match within((TIMEOUT + transfer) * (timeouts + 1), put).await {
            Ok(Ok(is_created)) => is_created,
            Ok(Err(NotImplemented { .. })) => return Err(Error::NoConditionalPuts),
            Ok(Err(error)) => return Err(error.into()),
            Err(elapsed) => {
                self.put_timeouts().insert(name, timeouts + 1);
                return Err(elapsed.into());
            }
        };
        self.put_timeouts().remove(&name);
        Ok(is_created)
    }

    /// One put that hangs stops all writes, and a commit of offsets fails after five seconds. A second
    /// attempt is safe, since both have the same bytes and the condition.
    async fn hedged_put(&self, path: &Path, object: &Bytes) -> object_store::Result<bool> {
        // If all puts are slow, second attempts would only add to the load.
        let usual_ms = 2 * self.last_put_ms.load(Ordering::Relaxed);
        let expected = Duration::from_millis(usual_ms + object.len() as u64 / HEDGE_BYTES_PER_MS);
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
