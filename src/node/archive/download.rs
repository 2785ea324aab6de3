//! Reads objects. A download continues where it broke off, and objects with entries are fetched ahead.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use futures::stream::{self, BoxStream, FuturesOrdered};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::{GetOptions, GetRange, GetResultPayload};

use super::compression::decompress_entries;
use super::entries::{self, ArchivedEntry, FormatError, OBJECT_BYTES_MAX};
use super::error::StoreError;
use super::listing::Object;
use super::name::ObjectName;
use super::store::Store;

/// How much of a file is read at once.
const CHUNK_BYTES: usize = 256 << 10;
/// The objects that are fetched ahead, and their stored size.
const AHEAD_OBJECTS_MAX: usize = 32;
const AHEAD_BYTES_MAX: u64 = 32 << 20;

type Chunks = BoxStream<'static, object_store::Result<Bytes>>;

/// The bytes of an object, not checked yet. A read error contains a [`StoreError`].
pub(crate) struct Download<'a> {
    store: &'a Store,
    name: ObjectName,
    /// `None` before the first request, and after a failure.
    chunks: Option<Chunks>,
    received: u64,
    chunk: Bytes,
}

impl Store {
    /// Begins to download an object.
    pub(crate) fn reader(&self, name: &ObjectName) -> Result<Download<'_>, StoreError> {
        let mut download = Download::new(self, *name);
        download.chunk = self.block_on(download.next())??.unwrap_or_default();
        Ok(download)
    }

    /// Reads an object with entries, and checks all of it.
    pub(crate) fn read_entries(&self, name: &ObjectName) -> Result<Vec<ArchivedEntry>, StoreError> {
        decode(*name, self.block_on(Download::new(self, *name).whole())??)
    }

    /// As [`Self::read_entries`] for each object in order, with several requests in flight.
    pub(super) fn read_ahead<'a>(
        &'a self,
        objects: impl Iterator<Item = &'a Object>,
    ) -> impl Iterator<Item = (&'a Object, Result<Vec<ArchivedEntry>, StoreError>)> {
        let (mut objects, mut running, mut bytes) = (objects.fuse(), FuturesOrdered::new(), 0);
        let size = |object: &Object| object.bytes.min(AHEAD_BYTES_MAX);
        std::iter::from_fn(move || {
            while running.len() < AHEAD_OBJECTS_MAX
                && bytes < AHEAD_BYTES_MAX
                && let Some(object) = objects.next()
            {
                bytes += size(object);
                running.push_back(async move {
                    (object, Download::new(self, object.name).whole().await)
                });
            }
            let (object, stored) =
                self.block_on(running.next()).expect("a borrowed store has its runtime")?;
            bytes -= size(object);
            Some((object, stored.and_then(|stored| decode(object.name, stored))))
        })
    }
}

fn decode(name: ObjectName, stored: Vec<u8>) -> Result<Vec<ArchivedEntry>, StoreError> {
    let entries = decompress_entries(stored).and_then(|plain| entries::decode(&name, &plain));
    entries.map_err(|cause| StoreError::Damaged { name, cause })
}

impl<'a> Download<'a> {
    fn new(store: &'a Store, name: ObjectName) -> Self {
        Self { store, name, chunks: None, received: 0, chunk: Bytes::new() }
    }

    async fn whole(mut self) -> Result<Vec<u8>, StoreError> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.next().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > OBJECT_BYTES_MAX {
                return Err(StoreError::Damaged { name: self.name, cause: FormatError::Length });
            }
        }
        Ok(bytes)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        let store = self.store;
        let attempt = async || {
            let mut chunks = match self.chunks.take() {
                Some(chunks) => chunks,
                None => self.request().await?,
            };
            let chunk = store.send(chunks.try_next()).await?;
            self.received += chunk.as_ref().map_or(0, Bytes::len) as u64;
            self.chunks = Some(chunks);
            Ok(chunk)
        };
        store.retries.run(attempt).await
    }

    async fn request(&self) -> Result<Chunks, StoreError> {
        let range = (self.received > 0).then_some(GetRange::Offset(self.received));
        let options = GetOptions { range, ..GetOptions::default() };
        let get = async {
            match self.store.objects.get_opts(&self.store.key(&self.name), options).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => found.map(|found| Some(chunks_of(found.payload))),
            }
        };
        self.store.send(get).await?.ok_or(StoreError::Missing { name: self.name })
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self
                .store
                .block_on(self.next())
                .and_then(|next| next)
                .map_err(io::Error::other)?
            {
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
