//! The object store: the names of the objects, retries, and puts whose outcome is unknown.

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode};
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::info;

const ATTEMPTS: u32 = 10;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const MAX_GETS: usize = 64;

/// Why the broker cannot start, or has stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("another broker has taken over the store")]
    Fenced,
    #[error("the store has no conditional puts (If-None-Match), so it cannot fence a former owner")]
    NoConditionalPuts,
    #[error("the object {0} cannot be used: {1}")]
    Damaged(Name, String),
    #[error("the store has failed: {0}")]
    Store(#[from] object_store::Error),
    #[error("an object cannot be encoded: {0}")]
    Encode(#[from] postcard::Error),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Numbered by epoch. It makes the previous owner stop.
    Owner,
    /// Numbered without gaps. None is ever deleted: a fenced owner's put would then succeed.
    Entry,
    /// Numbered by the first entry that it does not replace.
    Checkpoint,
}

impl Kind {
    const fn folder(self) -> &'static str {
        match self {
            Self::Owner => "owners",
            Self::Entry => "journal",
            Self::Checkpoint => "checkpoints",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Name(pub(crate) Kind, pub(crate) u64);

impl Name {
    pub(crate) fn path(self) -> Path {
        self.to_string().into()
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:020}", self.0.folder(), self.1)
    }
}

pub(crate) struct Store {
    objects: Arc<dyn ObjectStore>,
    /// `Some` if the objects are files, whose names are visible before they are durable.
    pub(crate) directory: Option<PathBuf>,
    gets: Semaphore,
}

impl Store {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>) -> Self {
        Self { objects, directory: None, gets: Semaphore::new(MAX_GETS) }
    }

    /// Opens a directory, or a URL of S3.
    pub(crate) fn open(location: &str) -> Result<Self, Box<dyn std::error::Error>> {
        match location.split_once("://") {
            Some(("s3", bucket_and_prefix)) => Ok(Self::new(s3(bucket_and_prefix)?)),
            Some(_) => Err("--store takes a directory or s3://BUCKET/PREFIX".into()),
            None => {
                let directory = create_directory(location)
                    .map_err(|error| format!("cannot create the directory {location}: {error}"))?;
                let files = LocalFileSystem::new_with_prefix(&directory)?.with_fsync(true);
                Ok(Self { directory: Some(directory), ..Self::new(Arc::new(files)) })
            }
        }
    }

    /// Stores an object unless the name is taken. Returns whether the name has these bytes now.
    ///
    /// A put that reports an error may have succeeded, or may succeed later. It is repeated with
    /// the same name and bytes, so the object is stored once however many of the attempts arrive.
    pub(crate) async fn create(&self, name: Name, bytes: &Bytes) -> Result<bool, Error> {
        let path = &name.path();
        let is_repeated = &AtomicBool::new(false);
        let created = retry(name, || async move {
            let is_first = !is_repeated.swap(true, Ordering::Relaxed);
            let put = self.objects.put_opts(path, bytes.clone().into(), PutMode::Create.into());
            let has_bytes = match put.await {
                Ok(_) if is_first => return Ok(true),
                Ok(_) => true,
                Err(object_store::Error::AlreadyExists { .. }) => {
                    self.objects.get(path).await?.bytes().await? == bytes
                }
                Err(error) => return Err(error),
            };
            // An earlier put may have created the file or its folder, and then failed to sync.
            self.sync_names(name.0).await?;
            Ok(has_bytes)
        });
        created.await.map_err(|error| match error {
            object_store::Error::NotImplemented { .. } => Error::NoConditionalPuts,
            error => error.into(),
        })
    }

    /// Makes the names of the files of one kind durable. A file has its name only after its bytes are.
    async fn sync_names(&self, kind: Kind) -> object_store::Result<()> {
        let Some(directory) = self.directory.clone() else { return Ok(()) };
        let sync = move || {
            sync_directory(&directory.join(kind.folder()))?;
            sync_directory(&directory)
        };
        let synced = spawn_blocking(sync).await?;
        synced
            .map_err(|error| object_store::Error::Generic { store: "fsync", source: error.into() })
    }

    /// Reads an object, or a range of it. `None` if it does not exist.
    pub(crate) async fn get(
        &self,
        name: Name,
        range: Option<Range<u64>>,
    ) -> Result<Option<Bytes>, Error> {
        let _permit = self.gets.acquire().await;
        let options = &GetOptions { range: range.map(GetRange::Bounded), ..GetOptions::default() };
        let bytes = retry(name, || async move {
            match self.objects.get_opts(&name.path(), options.clone()).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                result => result?.bytes().await.map(Some),
            }
        });
        Ok(bytes.await?)
    }

    /// The numbers of the objects of one kind after `name`, in order.
    pub(crate) async fn list_after(&self, name: Name) -> Result<Vec<u64>, Error> {
        let folder = &Path::from(name.0.folder());
        let list = || self.objects.list_with_offset(Some(folder), &name.path()).try_collect();
        let objects: Vec<_> = retry(name, list).await?;
        let numbers = objects.iter().filter_map(|it| it.location.filename()?.parse().ok());
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Deletes the checkpoints that this one replaces.
    pub(crate) async fn delete_checkpoints_before(&self, number: u64) -> Result<(), Error> {
        let numbers = self.list_after(Name(Kind::Checkpoint, 0)).await?;
        for name in
            numbers.into_iter().filter(|it| *it < number).map(|it| Name(Kind::Checkpoint, it))
        {
            let delete = || async move {
                match self.objects.delete(&name.path()).await {
                    Err(object_store::Error::NotFound { .. }) => Ok(()),
                    result => result,
                }
            };
            retry(name, delete).await?;
        }
        Ok(())
    }
}

/// Creates a directory durably, and returns its absolute path. What exists already is synced too: an
/// earlier start may have created it, and then failed.
fn create_directory(location: &str) -> io::Result<PathBuf> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    std::fs::create_dir_all(location)?;
    let directory = std::fs::canonicalize(location)?;
    sync_directory(&directory)?;
    for ancestor in directory.ancestors().skip(1) {
        match sync_directory(ancestor) {
            // The path may lead through another user's directory, or a file system without fsync.
            Err(error)
                if matches!(error.kind(), PermissionDenied | InvalidInput | ReadOnlyFilesystem) => {
            }
            result => result?,
        }
    }
    Ok(directory)
}

fn sync_directory(path: &std::path::Path) -> io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

/// Repeats an operation until it succeeds, for about five seconds if the store responds at once.
async fn retry<T, F>(name: Name, operation: impl Fn() -> F) -> object_store::Result<T>
where
    F: Future<Output = object_store::Result<T>>,
{
    use object_store::Error::{Generic, NotImplemented, PermissionDenied, Unauthenticated};
    let mut attempt = 1;
    loop {
        let result = timeout(ATTEMPT_TIMEOUT, operation()).await;
        match result
            .unwrap_or_else(|elapsed| Err(Generic { store: "timeout", source: elapsed.into() }))
        {
            Err(
                error @ (NotImplemented { .. } | PermissionDenied { .. } | Unauthenticated { .. }),
            ) => {
                return Err(error);
            }
            Err(error) if attempt < ATTEMPTS => {
                info!(%name, attempt, error = error.to_string(), "retrying a request to the store");
            }
            result => return result,
        }
        sleep(FIRST_BACKOFF * (1 << (attempt - 1))).await;
        attempt += 1;
    }
}

#[cfg(feature = "s3")]
fn s3(bucket_and_prefix: &str) -> Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>> {
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

    let (bucket, prefix) = bucket_and_prefix.split_once('/').unwrap_or((bucket_and_prefix, ""));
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
    let no_retries = object_store::RetryConfig { max_retries: 0, ..Default::default() };
    let bucket = builder.with_retry(no_retries).build()?;
    Ok(Arc::new(object_store::prefix::PrefixStore::new(bucket, Path::parse(prefix)?)))
}

#[cfg(not(feature = "s3"))]
fn s3(_: &str) -> Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>> {
    Err("an s3:// store needs a build with `--features s3`".into())
}
