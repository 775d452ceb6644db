//! The storage. Each call is one attempt: the crate's broker repeats a request that has failed.

use crate::bucket::Bucket;
use crate::cache::Cache;
use crate::directory::Directory;
use crate::throttle::Throttle;
use bytes::Bytes;
use kafka_coordination::wire::standalone::{BrokerError, StorageRequest, StorageResponse};
use object_store::ObjectStore;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tracing::info;

/// How many reads of fetches run at a time, if there are enough descriptors.
pub(crate) const MAX_READS: usize = 64;

/// Why the broker cannot start, or has stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("another broker has taken over the store")]
    Fenced,
    #[error("the store has no conditional puts (If-None-Match), so it cannot fence a former owner")]
    NoConditionalPuts,
    #[error("the store has failed: {0}")]
    Store(#[from] object_store::Error),
    #[error(transparent)]
    Broker(BrokerError),
}

impl Error {
    /// Whether a further attempt may succeed.
    pub(crate) const fn is_transient(&self) -> bool {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match self {
            Self::Store(error) => {
                !matches!(error, PermissionDenied { .. } | Unauthenticated { .. })
            }
            _ => false,
        }
    }
}

impl From<BrokerError> for Error {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::Fenced => Self::Fenced,
            error => Self::Broker(error),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Store(object_store::Error::Generic { store: "I/O", source: error.into() })
    }
}

enum Backend {
    Bucket(Bucket),
    Directory(Arc<Directory>),
}

pub(crate) struct Store {
    backend: Backend,
    cache: Mutex<Cache>,
    /// Only the reads of fetches need a permit, so that no other request waits behind them.
    reads: Semaphore,
    waiting_reads: Throttle,
    failures: Throttle,
}

impl Store {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>) -> Self {
        Self::with_backend(Backend::Bucket(Bucket::new(objects)))
    }

    /// Opens a directory, or a URL of S3.
    pub(crate) fn open(location: &str) -> Result<Self, Box<dyn std::error::Error>> {
        match location.split_once("://") {
            Some(("s3", bucket_and_prefix)) => Ok(Self::new(crate::bucket::s3(bucket_and_prefix)?)),
            Some(_) => Err("--store takes a directory or s3://BUCKET/PREFIX".into()),
            None => {
                let directory = Directory::open(location.as_ref())
                    .map_err(|error| format!("cannot create the directory {location}: {error}"))?;
                Ok(Self::with_backend(Backend::Directory(Arc::new(directory))))
            }
        }
    }

    fn with_backend(backend: Backend) -> Self {
        Self {
            backend,
            cache: Mutex::default(),
            reads: Semaphore::new(MAX_READS),
            waiting_reads: Throttle::default(),
            failures: Throttle::default(),
        }
    }

    pub(crate) fn with_reads_max(self, reads: usize) -> Self {
        Self { reads: Semaphore::new(reads), ..self }
    }

    pub(crate) fn with_cache(self, max_bytes: usize) -> Self {
        Self { cache: Mutex::new(Cache::new(max_bytes)), ..self }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn execute(&self, request: StorageRequest) -> Result<StorageResponse, Error> {
        let found = |it: Option<_>| it.map_or(StorageResponse::NotFound, StorageResponse::Bytes);
        Ok(match request {
            StorageRequest::Create { name, buffers, .. } => {
                // The cache needs a copy: the buffers hold the memory of the clients' requests.
                let object = Bytes::from(buffers.concat());
                if self.create(&name, object.clone()).await? {
                    self.cache().insert(name, object);
                    StorageResponse::Done
                } else {
                    StorageResponse::AlreadyExists
                }
            }
            StorageRequest::Read { name, .. } => found(self.read(&name, None).await?),
            StorageRequest::ReadRange { name, range, .. } => {
                found(self.read_for_fetch(&name, range).await?)
            }
            StorageRequest::List { prefix, start_after, .. } => {
                StorageResponse::Names(self.list(prefix, start_after).await?)
            }
            StorageRequest::Delete { name, .. } => {
                self.cache().remove(&name);
                self.delete(name).await?;
                StorageResponse::Done
            }
        })
    }

    /// Logs why an attempt has failed.
    pub(crate) fn report(&self, error: &Error) {
        if self.failures.is_due() {
            info!(error = error.to_string(), "retrying a request to the store");
        }
    }

    async fn read_for_fetch(
        &self,
        name: &str,
        range: Range<usize>,
    ) -> Result<Option<Bytes>, Error> {
        if let Some(bytes) = self.cache().get(name, range.clone()) {
            return Ok(Some(bytes));
        }
        if self.reads.available_permits() == 0 && self.waiting_reads.is_due() {
            info!("fetches wait for the limit on concurrent gets");
        }
        let _permit = self.reads.acquire().await;
        self.read(name, Some(range.start as u64..range.end as u64)).await
    }

    /// Stores an object, or returns false if the name is taken. Either way that name is durable.
    pub(crate) async fn create(&self, name: &str, object: Bytes) -> Result<bool, Error> {
        let name = name.to_owned();
        match &self.backend {
            Backend::Bucket(bucket) => bucket.create(name, object).await,
            Backend::Directory(files) => blocking(files, move |it| it.create(&name, &object)).await,
        }
    }

    /// Reads an object, or a range of it. `None` if it does not exist.
    pub(crate) async fn read(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> Result<Option<Bytes>, Error> {
        let name = name.to_owned();
        match &self.backend {
            Backend::Bucket(bucket) => bucket.read(name, range).await,
            Backend::Directory(files) => {
                blocking(files, move |it| it.read(&name, range.as_ref())).await
            }
        }
    }

    /// The names in a folder that follow `after`.
    pub(crate) async fn list(&self, prefix: String, after: String) -> Result<Vec<String>, Error> {
        match &self.backend {
            Backend::Bucket(bucket) => bucket.list(prefix, after).await,
            Backend::Directory(files) => blocking(files, move |it| it.list(&prefix, &after)).await,
        }
    }

    async fn delete(&self, name: String) -> Result<(), Error> {
        match &self.backend {
            Backend::Bucket(bucket) => bucket.delete(name).await,
            Backend::Directory(files) => blocking(files, move |it| it.delete(&name)).await,
        }
    }

    /// Removes what the unfinished puts of earlier brokers have left. A failure only wastes space.
    pub(crate) async fn remove_unfinished_puts(&self) {
        if let Backend::Directory(files) = &self.backend
            && let Err(error) = blocking(files, Directory::remove_staging_files).await
        {
            info!(error = error.to_string(), "cannot remove the staging files");
        }
    }
}

/// A file call has no timeout: it cannot be cancelled, so each retry would take a further thread.
async fn blocking<T: Send + 'static>(
    directory: &Arc<Directory>,
    call: impl FnOnce(&Directory) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let directory = Arc::clone(directory);
    Ok(spawn_blocking(move || call(&directory)).await.map_err(io::Error::from)??)
}
