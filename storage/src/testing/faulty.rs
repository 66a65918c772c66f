//! An object store with injected faults.
//!
//! It replaces the object store below the object tier. So a fault passes through all error handling, and reaches the
//! caller like a real one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartId, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt as _, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};

use opentelemetry::metrics::Meter;

use super::gate::Gate;
use super::sample::checksum_keys;
use crate::config::Config;
use crate::object::{ObjectTier, ObjectTierOptions};

/// An injected fault.
#[derive(Debug, Clone)]
pub struct Fault {
    /// The operation that is affected.
    pub op: Op,
    /// Affects only paths that contain this text. Empty for all paths.
    pub path: String,
    /// How often the fault occurs.
    pub when: When,
    pub kind: FaultKind,
}

/// Operations of an object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "they are named as in the trait")]
pub enum Op {
    Head,
    Get,
    Put,
    Begin,
    Part,
    Complete,
    Abort,
    Delete,
    List,
}

/// How often a fault occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    /// On every call.
    Always,
    /// On the next call only.
    Once,
    /// On the call after this many successful ones.
    After(u64),
}

/// The effect of a fault.
#[derive(Debug, Clone)]
pub enum FaultKind {
    /// The operation is delayed.
    Latency(Duration),
    /// The operation waits until the test opens the gate.
    Held(Gate),
    /// The store is unavailable.
    Unavailable,
    /// The store refuses the request.
    Refused,
    /// The operation succeeds, but its response is lost.
    ResponseLost,
    /// The body ends with an error after this many bytes.
    Reset(usize),
    /// The body ends without an error after this many bytes.
    Short(usize),
    /// The byte at this offset of the body is changed.
    WrongByte(usize),
    /// The body arrives at this many bytes per second.
    Speed(usize),
}

/// An object store with injected faults. Works normally otherwise.
#[derive(Debug)]
pub struct FaultyStore {
    inner: Arc<dyn ObjectStore>,
    uploads: Option<Uploads>,
    faults: Arc<Faults>,
    listed: Mutex<Vec<String>>,
}

/// Multipart uploads by id, as cloud stores support them.
struct Uploads {
    store: Arc<dyn MultipartStore>,
    running: Mutex<BTreeSet<MultipartId>>,
}

#[derive(Debug, Default)]
struct Faults {
    injected: Mutex<Vec<Fault>>,
    /// The number of requests of each kind, including the failed ones.
    requests: Mutex<BTreeMap<Op, usize>>,
}

impl FaultyStore {
    /// Wraps `inner`, without faults.
    pub fn new(inner: Arc<dyn ObjectStore>) -> Arc<Self> {
        Arc::new(Self { inner, uploads: None, faults: Arc::default(), listed: Mutex::default() })
    }

    /// Uses an in-memory store, without faults.
    pub fn in_memory() -> Arc<Self> {
        Self::new(Arc::new(object_store::memory::InMemory::new()))
    }

    /// Uses an in-memory store that supports multipart uploads by id, without faults.
    pub fn in_memory_bucket() -> Arc<Self> {
        let inner = Arc::new(object_store::memory::InMemory::new());
        let uploads = Some(Uploads { store: Arc::clone(&inner) as _, running: Mutex::default() });
        Arc::new(Self { inner, uploads, faults: Arc::default(), listed: Mutex::default() })
    }

    /// Builds the whole stack over this store, like [`crate::open()`]. Ignores the configured backend.
    pub async fn stack(self: &Arc<Self>, config: &Config, meter: &Meter) -> crate::open::OpenedStorage {
        let options = ObjectTierOptions::local(config.upload_bytes, config.checksum_bytes());
        let uploads = self.uploads.is_some().then(|| Arc::clone(self) as _);
        let objects = ObjectTier::open(Arc::clone(self) as _, uploads, &checksum_keys(), options).await;
        crate::open::stack(objects.unwrap(), config, meter).await
    }

    /// Access to the metadata backups in this store, and to the note that names its cluster.
    pub fn cluster_objects(self: &Arc<Self>) -> crate::object::ClusterObjects {
        ObjectTier::for_reading(Arc::clone(self) as _, &checksum_keys(), ObjectTierOptions::cloud(0, 0))
            .cluster_objects()
    }

    fn uploads(&self) -> &Uploads {
        self.uploads.as_ref().expect("the store was created by `FaultyStore::in_memory_bucket`")
    }

    /// The number of multipart uploads that were neither completed nor aborted. The store keeps their parts.
    pub fn running_uploads(&self) -> usize {
        self.uploads().running.lock().unwrap().len()
    }

    /// The paths and contents of the records of multipart uploads, read without faults.
    pub async fn upload_records(&self) -> BTreeMap<String, String> {
        let metas = self.inner.list(Some(&crate::paths::UPLOADS.into()));
        let records = metas.filter_map(|meta| async {
            let path = meta.ok()?.location;
            let bytes = self.inner.get(&path).await.ok()?.bytes().await.ok()?;
            Some((path.to_string(), String::from_utf8(bytes.into()).ok()?))
        });
        records.collect().await
    }

    /// Adds a fault for any path.
    pub fn fail(&self, op: Op, when: When, kind: FaultKind) {
        self.fail_at(op, "", when, kind);
    }

    /// Adds a fault for paths that contain `path`.
    pub fn fail_at(&self, op: Op, path: &str, when: When, kind: FaultKind) {
        self.faults.injected.lock().unwrap().push(Fault { op, path: path.to_owned(), when, kind });
    }

    /// Simulates an outage: every operation fails as unavailable.
    pub fn fail_everything(&self) {
        for op in [Op::Head, Op::Get, Op::Put, Op::Begin, Op::Part, Op::Complete, Op::Abort, Op::Delete, Op::List] {
            self.fail(op, When::Always, FaultKind::Unavailable);
        }
    }

    /// The number of requests of each kind since the last call, including the failed ones.
    pub fn take_requests(&self) -> BTreeMap<Op, usize> {
        std::mem::take(&mut self.faults.requests.lock().unwrap())
    }

    /// The prefixes listed so far. Empty for the whole store.
    pub fn listed(&self) -> Vec<String> {
        self.listed.lock().unwrap().clone()
    }

    /// The keys of all objects and checksums, listed without faults.
    pub async fn objects(&self) -> BTreeSet<String> {
        let metas: Vec<ObjectMeta> = self.inner.list(None).filter_map(|meta| async { meta.ok() }).collect().await;
        metas.iter().filter_map(|meta| Some(crate::paths::parse(&meta.location)?.0.to_string())).collect()
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.faults.injected.lock().unwrap().clear();
    }
}

impl Faults {
    /// Counts a call, and returns the fault that affects it, if any.
    fn take_fault(&self, op: Op, path: &Path) -> Option<FaultKind> {
        *self.requests.lock().unwrap().entry(op).or_default() += 1;

        let mut faults = self.injected.lock().unwrap();
        let index = faults.iter_mut().position(|fault| fault.op == op && path.as_ref().contains(&fault.path))?;
        match &mut faults[index].when {
            When::Always | When::After(0) => Some(faults[index].kind.clone()),
            When::Once => Some(faults.remove(index).kind),
            When::After(remaining) => {
                *remaining -= 1;
                None
            }
        }
    }

    /// Applies the effects that come before the operation.
    async fn before(&self, op: Op, path: &Path) -> Result<Option<FaultKind>> {
        let fault = self.take_fault(op, path);
        match &fault {
            Some(FaultKind::Latency(delay)) => tokio::time::sleep(*delay).await,
            Some(FaultKind::Held(gate)) => gate.pass().await,
            Some(FaultKind::Unavailable) => return Err(timed_out()),
            Some(FaultKind::Refused) => {
                return Err(Error::PermissionDenied { path: path.to_string(), source: "access denied".into() });
            }
            _ => {}
        }
        Ok(fault)
    }
}

fn timed_out() -> Error {
    Error::Generic { store: "faulty", source: "the connection timed out".into() }
}

/// Applies the effects that come after the operation.
fn after<T>(fault: Option<FaultKind>, result: Result<T>) -> Result<T> {
    if matches!(fault, Some(FaultKind::ResponseLost)) { Err(timed_out()) } else { result }
}

/// Applies a fault to a response body.
fn apply_to_body(
    body: BoxStream<'static, Result<Bytes>>,
    fault: Option<FaultKind>,
) -> BoxStream<'static, Result<Bytes>> {
    let (limit, reset) = match fault {
        Some(FaultKind::Reset(after)) => (after, true),
        Some(FaultKind::Short(len)) => (len, false),
        Some(FaultKind::WrongByte(at)) => {
            let changed = body.scan(0, move |offset, piece| {
                let piece = piece.map(|piece| {
                    let mut bytes = piece.to_vec();
                    if let Some(byte) = at.checked_sub(*offset).and_then(|at| bytes.get_mut(at)) {
                        *byte ^= 0x10;
                    }
                    *offset += bytes.len();
                    Bytes::from(bytes)
                });
                std::future::ready(Some(piece))
            });
            return changed.boxed();
        }
        Some(FaultKind::Speed(bytes_per_second)) => return throttled(body, bytes_per_second),
        _ => return body,
    };
    let truncated = body.scan(limit, |remaining, piece| {
        let piece = piece.map(|piece| piece.slice(..piece.len().min(*remaining)));
        *remaining -= piece.as_ref().map_or(0, Bytes::len);
        std::future::ready(if matches!(&piece, Ok(piece) if piece.is_empty()) { None } else { Some(piece) })
    });
    let end = futures::stream::iter(reset.then(|| Err(timed_out())));
    truncated.chain(end).boxed()
}

/// Delivers a body in ten pieces a second.
fn throttled(body: BoxStream<'static, Result<Bytes>>, bytes_per_second: usize) -> BoxStream<'static, Result<Bytes>> {
    let pieces = body.map_ok(move |whole| {
        let pieces = whole.chunks(bytes_per_second / 10).map(|piece| Ok(whole.slice_ref(piece)));
        futures::stream::iter(pieces.collect::<Vec<_>>())
    });
    let delayed = pieces.try_flatten().then(async |piece| {
        tokio::time::sleep(Duration::from_millis(100)).await;
        piece
    });
    delayed.boxed()
}

impl fmt::Debug for Uploads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Uploads")
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Faulty({})", self.inner)
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        let fault = self.faults.before(Op::Put, location).await?;
        after(fault, self.inner.put_opts(location, payload, opts).await)
    }

    async fn put_multipart_opts(&self, location: &Path, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.faults.before(Op::Begin, location).await?;
        let inner = self.inner.put_multipart_opts(location, opts).await?;
        Ok(Box::new(FaultyUpload { inner, path: location.clone(), faults: Arc::clone(&self.faults) }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let op = if options.head { Op::Head } else { Op::Get };
        let fault = self.faults.before(op, location).await?;
        let result = self.inner.get_opts(location, options).await?;
        if fault.is_none() || op == Op::Head {
            return Ok(result);
        }
        let meta = result.meta.clone();
        let range = result.range.clone();
        let attributes = result.attributes.clone();
        let extensions = result.extensions.clone();
        let payload = GetResultPayload::Stream(apply_to_body(result.into_stream(), fault));
        Ok(GetResult { payload, meta, range, attributes, extensions })
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let inner = Arc::clone(&self.inner);
        let faults = Arc::clone(&self.faults);
        let deleted = locations.then(move |location| {
            let inner = Arc::clone(&inner);
            let faults = Arc::clone(&faults);
            async move {
                let location = location?;
                let fault = faults.before(Op::Delete, &location).await?;
                let mut deleted = inner.delete_stream(futures::stream::iter([Ok(location)]).boxed());
                after(fault, deleted.next().await.unwrap())
            }
        });
        deleted.boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let inner = Arc::clone(&self.inner);
        let faults = Arc::clone(&self.faults);
        let prefix = prefix.cloned();
        self.listed.lock().unwrap().push(prefix.as_ref().map(Path::to_string).unwrap_or_default());
        let listed = async move {
            match faults.before(Op::List, prefix.as_ref().unwrap_or(&Path::ROOT)).await {
                Ok(_) => inner.list(prefix.as_ref()),
                Err(error) => futures::stream::iter([Err(error)]).boxed(),
            }
        };
        listed.into_stream().flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

#[async_trait]
impl MultipartStore for FaultyStore {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        let fault = self.faults.before(Op::Begin, path).await?;
        let created = self.uploads().store.create_multipart(path).await;
        self.uploads().running.lock().unwrap().extend(created.iter().cloned());
        after(fault, created)
    }

    async fn put_part(&self, path: &Path, id: &MultipartId, part_idx: usize, data: PutPayload) -> Result<PartId> {
        let fault = self.faults.before(Op::Part, path).await?;
        if part_idx >= 10_000 {
            return Err(Error::Generic { store: "faulty", source: "an upload has at most 10,000 parts".into() });
        }
        after(fault, self.uploads().store.put_part(path, id, part_idx, data).await)
    }

    async fn complete_multipart(&self, path: &Path, id: &MultipartId, parts: Vec<PartId>) -> Result<PutResult> {
        let fault = self.faults.before(Op::Complete, path).await?;
        let completed = self.uploads().store.complete_multipart(path, id, parts).await;
        self.uploads().running.lock().unwrap().remove(id);
        after(fault, completed)
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        let fault = self.faults.before(Op::Abort, path).await?;
        // The in-memory store reports a missing upload as a general error. Cloud stores respond with 404.
        let missing = |error| Error::NotFound { path: path.to_string(), source: Box::new(error) };
        let aborted = self.uploads().store.abort_multipart(path, id).await.map_err(missing);
        self.uploads().running.lock().unwrap().remove(id);
        after(fault, aborted)
    }
}

#[derive(Debug)]
struct FaultyUpload {
    inner: Box<dyn MultipartUpload>,
    path: Path,
    faults: Arc<Faults>,
}

#[async_trait]
impl MultipartUpload for FaultyUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let faults = Arc::clone(&self.faults);
        let path = self.path.clone();
        let part = self.inner.put_part(data);
        async move {
            let fault = faults.before(Op::Part, &path).await?;
            after(fault, part.await)
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let fault = self.faults.before(Op::Complete, &self.path).await?;
        after(fault, self.inner.complete().await)
    }

    async fn abort(&mut self) -> Result<()> {
        self.inner.abort().await
    }
}
