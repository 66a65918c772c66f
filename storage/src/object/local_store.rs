//! Sends the requests of `object_store`'s `LocalFileSystem` through a [`LocalDisk`], so that a directory on a stalled
//! disk fails like a bucket that does not answer.

use std::sync::Arc;
use std::{fmt, io};

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use tokio::runtime::Handle;

use crate::local_files::disk::LocalDisk;

#[derive(Debug, Clone)]
pub(super) struct LocalStore {
    pub(super) files: Arc<LocalFileSystem>,
    pub(super) disk: LocalDisk,
}

/// Turns a request into blocking work. It then counts as running until its system calls return, even if its caller has
/// given up. Besides, `LocalFileSystem` makes some of those calls on the thread that polls it.
pub(super) fn blocking<T>(request: impl Future<Output = T>) -> impl FnOnce() -> T {
    move || Handle::current().block_on(request)
}

pub(super) fn stalled(error: io::Error) -> Error {
    Error::Generic { store: "local", source: Box::new(error) }
}

impl fmt::Display for LocalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.files, f)
    }
}

#[async_trait]
impl ObjectStore for LocalStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let files = Arc::clone(&self.files);
        let location = location.clone();
        let bytes = payload.content_length() as u64;
        let put = async move { files.put_opts(&location, payload, options).await };
        self.disk.sync(bytes, blocking(put)).await.map_err(stalled)?
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let files = Arc::clone(&self.files);
        let location = location.clone();
        let begin = async move { files.put_multipart_opts(&location, options).await };
        let upload = self.disk.write(blocking(begin)).await.map_err(stalled)??;
        Ok(Box::new(LocalUpload { upload: Some(upload), bytes: 0, disk: self.disk.clone() }))
    }

    /// The response for a range contains the open file, which the caller must read through the disk too.
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let files = Arc::clone(&self.files);
        let location = location.clone();
        let is_whole = options.range.is_none();
        let open = async move { files.get_opts(&location, options).await };
        let response = self.disk.read(blocking(open)).await.map_err(stalled)??;
        if !is_whole {
            return Ok(response);
        }

        // The content is read only on demand, because callers check its size first.
        let meta = response.meta.clone();
        let range = response.range.clone();
        let attributes = response.attributes.clone();
        let extensions = response.extensions.clone();
        let disk = self.disk.clone();
        let content = async move { disk.read(blocking(response.bytes())).await.map_err(stalled)? };
        let payload = GetResultPayload::Stream(stream::once(content).boxed());
        Ok(GetResult { payload, meta, range, attributes, extensions })
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let deleted = locations.and_then(move |location| {
            let Self { files, disk } = store.clone();
            let delete = async move { files.delete(&location).await.map(|()| location) };
            // Removing a large file can take as long as an fsync.
            async move { disk.sync(0, blocking(delete)).await.map_err(stalled)? }
        });
        deleted.boxed()
    }

    /// A listing has no deadline, because a large folder takes long and no pull waits for it.
    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.disk.check_reads() {
            Ok(()) => self.files.list(prefix),
            Err(error) => stream::iter([Err(stalled(error))]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.disk.check_reads().map_err(stalled)?;
        self.files.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(Error::NotSupported { source: "objects are never copied".into() })
    }
}

#[derive(Debug)]
struct LocalUpload {
    /// `None` once the upload is being completed or aborted.
    upload: Option<Box<dyn MultipartUpload>>,
    bytes: u64,
    disk: LocalDisk,
}

fn ended() -> Error {
    Error::Generic { store: "local", source: "the upload has ended".into() }
}

#[async_trait]
impl MultipartUpload for LocalUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let bytes = data.content_length() as u64;
        self.bytes += bytes;

        let part = self.upload.as_mut().map(|upload| upload.put_part(data));
        let disk = self.disk.clone();
        // A part is so large that the kernel may make it wait until earlier bytes are on the disk.
        Box::pin(async move { disk.sync(bytes, blocking(part.ok_or_else(ended)?)).await.map_err(stalled)? })
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let mut upload = self.upload.take().ok_or_else(ended)?;
        let complete = async move { upload.complete().await };
        self.disk.sync(self.bytes, blocking(complete)).await.map_err(stalled)?
    }

    async fn abort(&mut self) -> Result<()> {
        let mut upload = self.upload.take().ok_or_else(ended)?;
        let abort = async move { upload.abort().await };
        self.disk.sync(0, blocking(abort)).await.map_err(stalled)?
    }
}
