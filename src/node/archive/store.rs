//! A backup store: a directory or an S3 bucket. An object appears complete or not at all.
//!
//! All calls block, and each request has a timeout. They must not be made from async code.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{GetResultPayload, MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload};
use tokio::runtime::{Builder, Runtime};

use super::entries::{self, ArchivedEntry, FormatError, OBJECT_BYTES_MAX};
use super::error::StoreError;
use super::folder;
use super::listing::{History, Object};
use super::name::{HistoryId, ObjectName};
use quorate_runtime::config::settings::StoreUrl;
use quorate_runtime::supervisor::StopSignal;

/// The time for one request with its retries. It allows a part of 8 MiB at 70 kB/s.
const REQUEST_PATIENCE: Duration = Duration::from_secs(120);
/// The time for aborting an upload that has failed.
const ABORT_PATIENCE: Duration = Duration::from_secs(5);
/// How much of a file is read at once.
const CHUNK_BYTES: usize = 256 << 10;

type Chunks = BoxStream<'static, object_store::Result<Bytes>>;

/// Where the credentials for S3 come from, apart from the AWS environment variables.
#[derive(Debug, Clone, Default)]
#[cfg_attr(not(feature = "s3"), expect(dead_code, reason = "only S3 needs credentials"))]
pub(crate) struct Access {
    /// A file in the format of `~/.aws/credentials`.
    pub(crate) credentials_file: Option<std::path::PathBuf>,
    /// Whether the cloud may be asked for the credentials of the machine's or pod's IAM role.
    pub(crate) iam_role: bool,
}

#[derive(Debug)]
pub(crate) struct Store {
    url: StoreUrl,
    objects: Arc<dyn ObjectStore>,
    prefix: Key,
    /// `None` only while the store is dropped.
    runtime: Option<Runtime>,
    stop: Option<StopSignal>,
}

impl Store {
    /// Opens a directory, which must exist, or a `file://` or `s3://` URL. This sends no request.
    pub(crate) fn open(url: &str, access: &Access) -> Result<Self, StoreError> {
        Self::at(&url.parse()?, access)
    }

    #[cfg_attr(not(feature = "s3"), expect(unused_variables, reason = "only S3 needs credentials"))]
    pub(super) fn at(url: &StoreUrl, access: &Access) -> Result<Self, StoreError> {
        let (objects, prefix): (Arc<dyn ObjectStore>, _) = match url {
            StoreUrl::Directory(path) => {
                path.read_dir().map_err(file_error(path))?;
                let files = LocalFileSystem::new_with_prefix(path).map_err(failed(url))?;
                (Arc::new(files.with_fsync(true)), Key::default())
            }
            #[cfg(feature = "s3")]
            StoreUrl::S3 { bucket, prefix } => (
                Arc::new(super::s3::open(bucket, access)?),
                Key::parse(prefix).map_err(failed(url))?,
            ),
            #[cfg(not(feature = "s3"))]
            StoreUrl::S3 { .. } => return Err(StoreError::NoS3),
        };
        let runtime =
            Builder::new_current_thread().thread_name("backup store").enable_all().build();
        let runtime = Some(runtime.map_err(failed(url))?);
        Ok(Self { url: url.clone(), objects, prefix, runtime, stop: None })
    }

    /// Makes all requests fail as soon as the signal is given.
    pub(super) fn until(mut self, stop: StopSignal) -> Self {
        self.stop = Some(stop);
        self
    }

    /// Lists all histories that have an object, and ignores other files.
    pub(crate) fn list(&self) -> Result<Vec<History>, StoreError> {
        let folders = self.request(self.objects.list_with_delimiter(Some(&self.prefix)))?;
        let folders = folders.common_prefixes.iter();
        let ids = folders.filter_map(|folder| HistoryId::parse(folder.filename()?));
        let mut histories = ids.map(|id| self.history(id)).collect::<Result<Vec<_>, _>>()?;
        histories.retain(|history| !history.snapshots.is_empty() || !history.entries.is_empty());
        histories.sort_by_key(|history| history.id);
        Ok(histories)
    }

    /// Lists the objects of one history.
    pub(crate) fn history(&self, id: HistoryId) -> Result<History, StoreError> {
        let folder = self.prefix.clone().join(id.to_string());
        let mut listing = self.request(async { Ok(self.objects.list(Some(&folder))) })?;
        let (mut objects, mut written_ms) = (Vec::new(), 0);
        while let Some(found) = self.request(listing.try_next())? {
            let name = found.location.filename().and_then(|file| ObjectName::parse(id, file));
            if let Some(name) = name.filter(|name| self.key(name) == found.location) {
                objects.push(Object { name, bytes: found.size });
                written_ms = written_ms.max(found.last_modified.timestamp_millis());
            }
        }
        Ok(History::new(id, objects, written_ms.unsigned_abs()))
    }

    /// Reads an object with entries, and checks all of it.
    pub(crate) fn read_entries(&self, name: &ObjectName) -> Result<Vec<ArchivedEntry>, StoreError> {
        let damaged = |cause| StoreError::Damaged { name: *name, cause };
        let (mut bytes, mut chunks) = (Vec::new(), self.reader(name)?.chunks);
        while let Some(chunk) = self.request(chunks.try_next())? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > OBJECT_BYTES_MAX {
                return Err(damaged(FormatError::Length));
            }
        }
        entries::decode(name, &bytes).map_err(damaged)
    }

    /// Begins to download an object.
    pub(crate) fn reader(&self, name: &ObjectName) -> Result<Download<'_>, StoreError> {
        let found = self.request(async {
            match self.objects.get(&self.key(name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => found.map(|found| Some(chunks_of(found.payload))),
            }
        })?;
        let chunks = found.ok_or(StoreError::Missing { name: *name })?;
        Ok(Download { store: self, chunks, chunk: Bytes::new() })
    }

    /// The path, if the store is a directory.
    pub(super) fn directory(&self) -> Option<&Path> {
        self.url.directory()
    }

    /// Writes an object, which is durable when this returns.
    pub(crate) fn put(&self, name: &ObjectName, bytes: Bytes) -> Result<(), StoreError> {
        self.prepare(name)?;
        self.request(self.objects.put(&self.key(name), bytes.into()))?;
        self.protect(name);
        Ok(())
    }

    /// Begins an object that is written in parts.
    pub(super) fn begin(&self, name: &ObjectName) -> Result<Upload<'_>, StoreError> {
        self.prepare(name)?;
        let parts = self.request(self.objects.put_multipart(&self.key(name)))?;
        Ok(Upload { store: self, name: *name, parts, is_complete: false })
    }

    /// Deletes objects. One that is already gone is no error.
    pub(super) fn delete(&self, names: &[ObjectName]) -> Result<(), StoreError> {
        let keys: Vec<_> = names.iter().map(|name| Ok(self.key(name))).collect();
        self.request(async {
            let mut results = self.objects.delete_stream(stream::iter(keys).boxed());
            while let Some(result) = results.next().await {
                if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
    }

    fn prepare(&self, name: &ObjectName) -> Result<(), StoreError> {
        let Some(root) = self.url.directory() else { return Ok(()) };
        let path = root.join(name.history.to_string());
        folder::create(&path).map_err(file_error(&path))
    }

    fn protect(&self, name: &ObjectName) {
        if let Some(root) = self.directory() {
            folder::make_private(&root.join(name.to_string()));
        }
    }

    fn key(&self, name: &ObjectName) -> Key {
        self.prefix.clone().join(name.history.to_string()).join(name.file())
    }

    fn request<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        let stopped = async {
            match self.stop.clone() {
                Some(mut stop) => stop.stopped().await,
                None => std::future::pending().await,
            }
        };
        self.wait(REQUEST_PATIENCE, async {
            tokio::select! {
                biased;
                () = stopped => Err(StoreError::Stopped),
                answer = request => answer.map_err(failed(&self.url)),
            }
        })?
    }

    fn wait<T>(&self, patience: Duration, work: impl Future<Output = T>) -> Result<T, StoreError> {
        let runtime = self.runtime.as_ref().ok_or(StoreError::Stopped)?;
        let done = runtime.block_on(async { tokio::time::timeout(patience, work).await });
        done.map_err(|_| StoreError::Timeout {
            url: self.url.to_string(),
            seconds: patience.as_secs(),
        })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // An ordinary drop would wait for a file system or a name lookup that hangs.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The bytes of an object, not checked yet. A read error contains a [`StoreError`].
pub(crate) struct Download<'a> {
    store: &'a Store,
    chunks: Chunks,
    chunk: Bytes,
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.store.request(self.chunks.try_next()).map_err(io::Error::other)? {
                Some(chunk) => self.chunk = chunk,
                None => return Ok(0),
            }
        }
        (&mut self.chunk).reader().read(buffer)
    }
}

/// Reads a file on the calling thread. The library would switch threads for every 8 KiB.
fn chunks_of(payload: GetResultPayload) -> Chunks {
    let file = match payload {
        GetResultPayload::Stream(chunks) => return chunks.fuse().boxed(),
        GetResultPayload::File(file, _) => file,
    };
    let next = move || {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        match (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk) {
            Ok(0) => None,
            Ok(_) => Some(Ok(chunk.into())),
            Err(error) => {
                Some(Err(object_store::Error::Generic { store: "file", source: error.into() }))
            }
        }
    };
    stream::iter(std::iter::from_fn(next)).boxed()
}

/// An unfinished object. Dropping it discards its parts.
pub(super) struct Upload<'a> {
    store: &'a Store,
    name: ObjectName,
    parts: Box<dyn MultipartUpload>,
    is_complete: bool,
}

impl Upload<'_> {
    pub(super) fn put(&mut self, part: PutPayload) -> Result<(), StoreError> {
        self.store.request(async { self.parts.put_part(part).await })
    }

    pub(super) fn complete(mut self) -> Result<(), StoreError> {
        self.store.request(self.parts.complete())?;
        self.is_complete = true;
        self.store.protect(&self.name);
        Ok(())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            // If this fails, the parts stay behind like those of a killed node.
            let _aborted = self.store.wait(ABORT_PATIENCE, self.parts.abort());
        }
    }
}

pub(super) fn file_error(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |cause| StoreError::File { path: path.to_owned(), cause }
}

fn failed<E: std::error::Error + Send + Sync + 'static>(
    url: &StoreUrl,
) -> impl FnOnce(E) -> StoreError {
    move |cause| StoreError::Request { url: url.to_string(), cause: Box::new(cause) }
}
