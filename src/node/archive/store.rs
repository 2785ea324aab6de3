//! A backup store: a directory or an S3 bucket. An object appears complete or not at all.
//!
//! All calls block, and each request has a timeout. They must not be made from async code.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload};
use tokio::runtime::{Builder, Runtime};

use super::error::StoreError;
use super::folder;
use super::listing::{History, Object};
use super::name::{HistoryId, ObjectName};
use super::retries::Retries;
use super::status::{STATUS_FILE, Status};
use quorate_runtime::config::settings::StoreUrl;
use quorate_runtime::supervisor::StopSignal;

/// The time for one request with its retries. It allows a part of 8 MiB at 70 kB/s.
const REQUEST_PATIENCE: Duration = Duration::from_secs(120);
/// The time for aborting an upload that has failed.
const ABORT_PATIENCE: Duration = Duration::from_secs(5);
/// No valid status is larger.
const STATUS_BYTES_MAX: u64 = 16 << 20;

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
    pub(super) objects: Arc<dyn ObjectStore>,
    /// The client for requests that the store has refused in their usual form.
    strict: Arc<dyn ObjectStore>,
    needs_checksums: Cell<bool>,
    pub(super) retries: Retries,
    prefix: Key,
    /// `None` only while the store is dropped.
    runtime: Option<Runtime>,
    stop: Option<StopSignal>,
}

impl Store {
    /// Opens a directory, which must exist, or a `file://` or `s3://` URL. This sends no request. Reads
    /// from S3 outlast passing failures.
    pub(crate) fn open(url: &str, access: &Access) -> Result<Self, StoreError> {
        let mut store = Self::at(&url.parse()?, access)?;
        store.retries.are_enabled = store.directory().is_none();
        Ok(store)
    }

    #[cfg_attr(not(feature = "s3"), expect(unused_variables, reason = "only S3 needs credentials"))]
    pub(super) fn at(url: &StoreUrl, access: &Access) -> Result<Self, StoreError> {
        let ([objects, strict], prefix): ([Arc<dyn ObjectStore>; 2], _) = match url {
            StoreUrl::Directory(path) => {
                path.read_dir().map_err(file_error(path))?;
                let files = LocalFileSystem::new_with_prefix(path).map_err(failed(url))?;
                let files: Arc<dyn ObjectStore> = Arc::new(files.with_fsync(true));
                ([Arc::clone(&files), files], Key::default())
            }
            #[cfg(feature = "s3")]
            StoreUrl::S3 { bucket, prefix } => (
                super::s3::open(bucket, access)?.map(|client| Arc::new(client) as _),
                Key::parse(prefix).map_err(failed(url))?,
            ),
            #[cfg(not(feature = "s3"))]
            StoreUrl::S3 { .. } => return Err(StoreError::NoS3),
        };
        let runtime =
            Builder::new_current_thread().thread_name("backup store").enable_all().build();
        let runtime = Some(runtime.map_err(failed(url))?);
        Ok(Self {
            url: url.clone(),
            objects,
            strict,
            needs_checksums: Cell::new(false),
            retries: Retries::default(),
            prefix,
            runtime,
            stop: None,
        })
    }

    /// Makes all requests fail as soon as the signal is given.
    pub(super) fn until(mut self, stop: StopSignal) -> Self {
        self.stop = Some(stop);
        self
    }

    /// Lists all histories that have an object, and ignores other files.
    pub(crate) fn list(&self) -> Result<Vec<History>, StoreError> {
        let folders = self
            .read(async || self.send(self.objects.list_with_delimiter(Some(&self.prefix))).await)?;
        let folders = folders.common_prefixes.iter();
        let ids = folders.filter_map(|folder| HistoryId::parse(folder.filename()?));
        let mut histories = ids.map(|id| self.history(id)).collect::<Result<Vec<_>, _>>()?;
        histories.retain(|history| history.names().next().is_some() || history.end().0 > 0);
        histories.sort_by_key(|history| history.id);
        Ok(histories)
    }

    /// Lists the objects of one history.
    pub(crate) fn history(&self, id: HistoryId) -> Result<History, StoreError> {
        let status = self.status(id)?;
        let folder = self.folder(id);
        let history = self.read(async || {
            let mut listing = self.objects.list(Some(&folder));
            let (mut objects, mut written_ms) = (Vec::new(), 0);
            while let Some(found) = self.send(listing.try_next()).await? {
                let name = found.location.filename().and_then(|file| ObjectName::parse(id, file));
                if let Some(name) = name.filter(|name| self.key(name) == found.location) {
                    objects.push(Object { name, bytes: found.size });
                    written_ms = written_ms.max(found.last_modified.timestamp_millis());
                }
            }
            Ok(History::new(id, objects, written_ms.unsigned_abs()))
        })?;
        Ok(History {
            has_damaged_status: matches!(status, Some(Err(_))),
            status: status.and_then(Result::ok),
            ..history
        })
    }

    /// Reads the status of a history; `None` if it has none.
    pub(super) fn status(
        &self,
        id: HistoryId,
    ) -> Result<Option<serde_json::Result<Status>>, StoreError> {
        let key = self.folder(id).join(STATUS_FILE);
        let get = async || match self.objects.get(&key).await {
            // S3 answers 403 for a missing object if the key may list only a prefix of the bucket.
            Err(
                object_store::Error::NotFound { .. } | object_store::Error::PermissionDenied { .. },
            ) => Ok(None),
            Ok(found) if found.meta.size > STATUS_BYTES_MAX => Ok(Some(Bytes::new())),
            found => found?.bytes().await.map(Some),
        };
        Ok(self.read(async || self.send(get()).await)?.map(|bytes| Status::decode(&bytes)))
    }

    pub(super) fn put_status(&self, id: HistoryId, status: &Status) -> Result<(), StoreError> {
        self.put_file(id, STATUS_FILE, status.encode().map_err(failed(&self.url))?.into())
    }

    /// The path, if the store is a directory.
    pub(super) fn directory(&self) -> Option<&Path> {
        self.url.directory()
    }

    /// Writes an object, which is durable when this returns.
    pub(crate) fn put(&self, name: &ObjectName, bytes: Bytes) -> Result<(), StoreError> {
        self.put_file(name.history, &name.file(), bytes)
    }

    fn put_file(&self, id: HistoryId, file: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.prepare(id)?;
        let key = self.folder(id).join(file);
        match self.request(self.writer().put(&key, bytes.clone().into())) {
            Err(error) if error.is_about_form() && !self.needs_checksums.get() => {
                self.request(self.strict.put(&key, bytes.into())).map_err(|strict| {
                    StoreError::Refused { usual: Box::new(error), strict: Box::new(strict) }
                })?;
                self.needs_checksums.set(true);
            }
            result => drop(result?),
        }
        self.protect(id, file);
        Ok(())
    }

    fn writer(&self) -> &Arc<dyn ObjectStore> {
        if self.needs_checksums.get() { &self.strict } else { &self.objects }
    }

    /// Begins an object that is written in parts.
    pub(super) fn begin(&self, name: &ObjectName) -> Result<Upload<'_>, StoreError> {
        self.prepare(name.history)?;
        let parts = self.request(self.writer().put_multipart(&self.key(name)))?;
        Ok(Upload { store: self, name: *name, parts, is_complete: false })
    }

    /// Deletes objects. One that is already gone is no error.
    pub(super) fn delete(&self, names: &[ObjectName]) -> Result<(), StoreError> {
        match self.delete_with(&*self.objects, names) {
            Err(error) if error.is_about_form() => self.delete_with(&*self.strict, names),
            result => result,
        }
    }

    fn delete_with(
        &self,
        client: &dyn ObjectStore,
        names: &[ObjectName],
    ) -> Result<(), StoreError> {
        let keys: Vec<_> = names.iter().map(|name| Ok(self.key(name))).collect();
        self.request(async {
            let mut results = client.delete_stream(stream::iter(keys).boxed());
            while let Some(result) = results.next().await {
                if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
    }

    fn prepare(&self, id: HistoryId) -> Result<(), StoreError> {
        let Some(root) = self.url.directory() else { return Ok(()) };
        let path = root.join(id.to_string());
        folder::create(&path).map_err(file_error(&path))
    }

    fn protect(&self, id: HistoryId, file: &str) {
        if let Some(root) = self.directory() {
            folder::make_private(&root.join(id.to_string()).join(file));
        }
    }

    fn folder(&self, id: HistoryId) -> Key {
        self.prefix.clone().join(id.to_string())
    }

    pub(super) fn key(&self, name: &ObjectName) -> Key {
        self.folder(name.history).join(name.file())
    }

    fn request<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        self.block_on(self.send(request))?
    }

    pub(super) fn read<T>(
        &self,
        attempt: impl AsyncFnMut() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.block_on(self.retries.run(attempt))?
    }

    pub(super) async fn send<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        let stopped = async {
            match self.stop.clone() {
                Some(mut stop) => stop.stopped().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = stopped => Err(StoreError::Stopped),
            answer = request => answer.map_err(failed(&self.url)),
            () = tokio::time::sleep(REQUEST_PATIENCE) => {
                Err(StoreError::Timeout { url: self.url.to_string(), seconds: REQUEST_PATIENCE.as_secs() })
            }
        }
    }

    pub(super) fn block_on<T>(&self, work: impl Future<Output = T>) -> Result<T, StoreError> {
        Ok(self.runtime.as_ref().ok_or(StoreError::Stopped)?.block_on(work))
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
        self.store.protect(self.name.history, &self.name.file());
        Ok(())
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            // If this fails, the parts stay behind like those of a killed node.
            let _aborted = self
                .store
                .block_on(async { tokio::time::timeout(ABORT_PATIENCE, self.parts.abort()).await });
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
