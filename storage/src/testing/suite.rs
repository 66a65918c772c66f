//! The guarantees of [`BlobStore`], one test function each.
//!
//! A store passes if [`conformance!`](crate::conformance) passes with a function that creates a new instance:
//!
//! ```ignore
//! roadstead_storage::conformance!(local, crate::stores::local);
//! roadstead_storage::conformance!(remote, crate::stores::remote, if crate::stores::is_remote_available);
//! ```

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use roadstead_proto::image::digest::{Algorithm, Digest, Verifier};
use roadstead_proto::limits::CHUNK_BYTES;
use roadstead_proto::time::Timestamp;

use super::BLOCK;
use super::gate::Gate;
use super::sample::{Sample, collect};
use crate::blob::{BlobStore, ITEM_MAX_BYTES, ListedObject, ListingScope, PutBody, PutPart};
use crate::error::{Damage, Rejection, StorageError, StorageErrorKind};

/// A store under test, and the resources that it needs.
#[derive(Debug)]
pub struct Subject {
    /// A new and empty store.
    pub store: Arc<dyn BlobStore>,
    /// A directory or a server, for example. Dropped after the test.
    pub resources: Box<dyn Any + Send>,
}

/// Creates a store under test.
pub type Factory = fn() -> BoxFuture<'static, Subject>;

/// The default condition of `conformance!`: the tests of a store without external requirements always run.
pub fn always() -> bool {
    true
}

/// Declares a module with one test per guarantee.
#[macro_export]
macro_rules! conformance {
    ($module:ident, $factory:expr) => {
        $crate::conformance!($module, $factory, if $crate::testing::suite::always);
    };
    ($module:ident, $factory:expr, if $available:expr) => {
        $crate::conformance!(@each $module, $factory, $available,
            a_stored_object_is_read_back,
            both_digest_algorithms_are_supported,
            ranges_are_exact,
            an_empty_range_checks_that_the_object_exists,
            items_are_small_and_never_empty,
            ranges_outside_the_object_are_refused,
            a_different_size_is_damage,
            a_missing_object_is_not_found,
            an_object_is_invisible_before_its_commit,
            an_interrupted_body_leaves_nothing,
            a_digest_mismatch_that_the_producer_reports_is_a_refusal,
            a_dropped_put_leaves_nothing_and_releases_the_key,
            a_committed_temp_file_is_read_back,
            a_dropped_temp_file_leaves_nothing,
            objects_with_different_tokens_are_independent,
            a_repeated_put_succeeds,
            delete_removes_and_is_idempotent,
            listings_contain_the_stored_objects,
            concurrent_reads_and_writes_are_independent,
            a_probe_succeeds_and_leaves_no_object,
        );
    };
    (@each $module:ident, $factory:expr, $available:expr, $($guarantee:ident,)*) => {
        mod $module {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $guarantee() {
                    if $available() {
                        $crate::testing::suite::$guarantee($factory).await;
                    }
                }
            )*
        }
    };
}

const CHUNK: usize = CHUNK_BYTES as usize;
/// Sizes around all boundaries: items, parts and chunks.
const SIZES: [usize; 12] = [
    0,
    1,
    4095,
    BLOCK - 1,
    BLOCK,
    BLOCK + 1,
    (1 << 20) + 1,
    CHUNK - 1,
    CHUNK,
    CHUNK + 1,
    2 * CHUNK + BLOCK + 3,
    3 * CHUNK,
];

async fn listed(store: &dyn BlobStore, scope: ListingScope) -> Vec<ListedObject> {
    store.list(scope).try_collect().await.unwrap()
}

fn kind<T>(result: Result<T, StorageError>) -> StorageErrorKind {
    match result {
        Ok(_) => panic!("expected an error"),
        Err(error) => error.kind(),
    }
}

/// Checks that neither `stat`, `get` nor a listing finds `sample`.
pub async fn assert_absent(store: &dyn BlobStore, sample: &Sample) {
    assert_eq!(kind(store.stat(&sample.key).await), StorageErrorKind::NotFound);
    assert_eq!(kind(store.get(&sample.key, sample.size(), 0..sample.size()).await), StorageErrorKind::NotFound);
    let found = listed(store, ListingScope::Digest(sample.key.digest)).await;
    assert!(found.iter().all(|object| object.key != sample.key), "{found:?}");
}

/// Objects of every size are read back unchanged.
pub async fn a_stored_object_is_read_back(factory: Factory) {
    let subject = factory().await;
    for (seed, size) in SIZES.into_iter().enumerate() {
        let sample = Sample::new(size, seed as u64);
        sample.put(&*subject.store).await;
        assert_eq!(subject.store.stat(&sample.key).await.unwrap().size, size as u64);
        assert!(sample.read(&*subject.store).await.unwrap() == sample.bytes, "{size} bytes");
        assert!(sample.read(&*subject.store).await.unwrap() == sample.bytes, "{size} bytes, again");
    }
}

/// SHA-512 digests are supported like SHA-256.
pub async fn both_digest_algorithms_are_supported(factory: Factory) {
    let subject = factory().await;
    for size in [10, CHUNK + 10] {
        let sample = Sample::with_algorithm(Algorithm::Sha512, size, 1);
        sample.put(&*subject.store).await;
        assert!(sample.read(&*subject.store).await.unwrap() == sample.bytes);
        let found = listed(&*subject.store, ListingScope::Digest(sample.key.digest)).await;
        assert!(found.iter().any(|object| object.key == sample.key));
    }
}

/// Reads return exactly the requested range, wherever its ends are.
pub async fn ranges_are_exact(factory: Factory) {
    let subject = factory().await;
    for size in [1000, CHUNK - 5, CHUNK + BLOCK + 777] {
        let sample = Sample::new(size, size as u64);
        sample.put(&*subject.store).await;
        let borders = [1, 500, BLOCK, 3 * BLOCK, CHUNK - BLOCK, CHUNK, size];
        for border in borders.into_iter().filter(|border| *border <= size) {
            let before = border.saturating_sub(300);
            let after = (border + 300).min(size);
            for range in [before..border, border..after, before..after, border - 1..border, 0..border, border..size] {
                let start = range.start as u64;
                let end = range.end as u64;
                let stream = subject.store.get(&sample.key, sample.size(), start..end).await.unwrap();
                assert!(collect(stream).await.unwrap() == sample.bytes[range], "{start}..{end} of {size}");
            }
        }
    }
}

/// An empty range reads nothing, but reports missing and damaged objects.
pub async fn an_empty_range_checks_that_the_object_exists(factory: Factory) {
    let subject = factory().await;
    let sample = Sample::new(100, 1);
    assert_eq!(kind(subject.store.get(&sample.key, 100, 0..0).await), StorageErrorKind::NotFound);
    sample.put(&*subject.store).await;
    for at in [0, 50, 100] {
        let stream = subject.store.get(&sample.key, 100, at..at).await.unwrap();
        assert_eq!(stream.count().await, 0);
    }
    assert_eq!(kind(subject.store.get(&sample.key, 99, 0..0).await), StorageErrorKind::Corrupt);
}

/// Items are small, so that a stalled consumer holds little memory.
pub async fn items_are_small_and_never_empty(factory: Factory) {
    let subject = factory().await;
    let sample = Sample::new(CHUNK + ITEM_MAX_BYTES + 1, 1);
    sample.put(&*subject.store).await;
    for range in [0..sample.size(), 5..sample.size() - 5, CHUNK_BYTES - 1..CHUNK_BYTES + 1] {
        let stream = subject.store.get(&sample.key, sample.size(), range).await.unwrap();
        let items: Vec<Bytes> = stream.try_collect().await.unwrap();
        assert!(items.iter().all(|item| (1..=ITEM_MAX_BYTES).contains(&item.len())));
    }
}

/// Ranges outside the object are refused without a request to the store.
pub async fn ranges_outside_the_object_are_refused(factory: Factory) {
    let subject = factory().await;
    let sample = Sample::new(100, 1);
    sample.put(&*subject.store).await;
    let backwards = Range { start: 2, end: 1 };
    for range in [0..101, 100..101, 101..101, u64::MAX - 1..u64::MAX, backwards] {
        let error = subject.store.get(&sample.key, 100, range.clone()).await.err().unwrap();
        assert!(
            matches!(error, StorageError::Rejected { source: Rejection::Range { .. }, .. }),
            "{range:?}: {error:?}"
        );
    }
}

/// If the sizes in the metadata and the store differ, no bytes are returned.
pub async fn a_different_size_is_damage(factory: Factory) {
    let subject = factory().await;

    for size in [100, CHUNK_BYTES, CHUNK_BYTES + 100] {
        let sample = Sample::new(size as usize, size);
        sample.put(&*subject.store).await;
        for claimed in [size - 1, size + 1, size + CHUNK_BYTES, 2 * size + 8 * CHUNK_BYTES] {
            for range in [0..claimed, claimed - 1..claimed, 0..1] {
                let error = subject.store.get(&sample.key, claimed, range.clone()).await.err();
                let damage = matches!(&error, Some(StorageError::Corrupt { source: Damage::Size { .. }, .. }));
                assert!(damage, "{range:?} of {size} as {claimed}: {error:?}");
            }
        }
        assert!(sample.read(&*subject.store).await.unwrap() == sample.bytes, "the right size is still readable");

        // The object is in memory now, and must not be served with another size. A partial range that is within both
        // sizes has the right bytes and may be served.
        for claimed in [size - 1, size + 1] {
            let result = match subject.store.get(&sample.key, claimed, 0..claimed).await {
                Ok(stream) => collect(stream).await,
                Err(error) => Err(error),
            };
            assert_eq!(kind(result), StorageErrorKind::Corrupt, "{size} as {claimed}, from memory");
        }
    }
}

/// Every operation on a single missing object returns `NotFound`.
pub async fn a_missing_object_is_not_found(factory: Factory) {
    let subject = factory().await;
    for size in [0, 100, CHUNK, CHUNK + 1] {
        let sample = Sample::new(size, 1);
        assert_absent(&*subject.store, &sample).await;
        let error = subject.store.stat(&sample.key).await.unwrap_err();
        assert!(error.is_miss(), "{error:?}");
    }
}

/// An object is visible as a whole or not at all.
pub async fn an_object_is_invisible_before_its_commit(factory: Factory) {
    let subject = factory().await;
    for size in [100, 3 * CHUNK] {
        let sample = Sample::new(size, size as u64);
        let gate = Gate::default();
        let stream = sample.stream();
        let body_gate = gate.clone();
        let end = futures::stream::once(async move { body_gate.pass().await }).filter_map(|()| async { None });
        let body = PutBody::verified(stream.chain(end).boxed());
        let store = Arc::clone(&subject.store);
        let key = sample.key;
        let put = tokio::spawn(async move { store.put(&key, body).await });
        gate.arrival().await;
        assert_absent(&*subject.store, &sample).await;
        gate.open();
        put.await.unwrap().unwrap();
        assert!(sample.read(&*subject.store).await.unwrap() == sample.bytes);
    }
}

/// A body that ends early leaves nothing, wherever it ends. The error is the body's own.
pub async fn an_interrupted_body_leaves_nothing(factory: Factory) {
    let subject = factory().await;
    let sample = Sample::new(3 * CHUNK, 1);
    for bytes in [0, 1, (1 << 20) + 1, CHUNK + 1, 3 * CHUNK] {
        let error = subject.store.put(&sample.key, sample.body_failing_after(bytes)).await.unwrap_err();
        let StorageError::Aborted { key, source } = &error else { panic!("{error:?}") };
        assert_eq!((*key, source.to_string().as_str()), (sample.key, "the connection was reset"));
        assert_absent(&*subject.store, &sample).await;
    }
    assert_eq!(listed(&*subject.store, ListingScope::All).await, []);
}

/// A digest mismatch reported by the producer is a refusal, boxed or not, and leaves nothing.
pub async fn a_digest_mismatch_that_the_producer_reports_is_a_refusal(factory: Factory) {
    let subject = factory().await;
    let sample = Sample::new(CHUNK + 1, 1);
    let mut verifier = Verifier::new(sample.key.digest);
    verifier.update(b"something else");
    let mismatch = verifier.finish().unwrap_err();
    for error in [mismatch.clone() as crate::error::BodyError, mismatch.clone().into(), (*mismatch).into()] {
        let body = sample.stream().chain(futures::stream::iter([Err(error)]));
        let error = subject.store.put(&sample.key, PutBody::verified(body.boxed())).await.unwrap_err();
        assert!(matches!(error, StorageError::Rejected { source: Rejection::Digest(_), .. }), "{error:?}");
        assert_absent(&*subject.store, &sample).await;
    }
}

/// A dropped put leaves nothing: its clean-up ends soon after the drop, and a new put of the same key waits for it.
pub async fn a_dropped_put_leaves_nothing_and_releases_the_key(factory: Factory) {
    let subject = factory().await;

    for sent in [0, 100, (1 << 20) + 1, 2 * CHUNK] {
        let sample = Sample::new(3 * CHUNK, sent as u64);
        let gate = Gate::default();
        let part = Sample { bytes: sample.bytes.slice(..sent), ..sample.clone() };
        let body_gate = gate.clone();
        let end = futures::stream::once(async move {
            body_gate.pass().await;
            Err("never reached".into())
        });

        let put = subject.store.put(&sample.key, PutBody::verified(part.stream().chain(end).boxed()));
        tokio::select! {
            _ = put => panic!("the body has not ended"),
            () = gate.arrival() => {}
        }
        // The second put waits for the first one's clean-up, so after it has failed too nothing is left.
        assert_eq!(kind(subject.store.put(&sample.key, sample.body_failing_after(0)).await), StorageErrorKind::Aborted);
        assert_absent(&*subject.store, &sample).await;

        sample.put(&*subject.store).await;
        assert!(sample.read(&*subject.store).await.unwrap() == sample.bytes);
    }
}

/// A temporary file becomes an object like any other.
pub async fn a_committed_temp_file_is_read_back(factory: Factory) {
    let subject = factory().await;
    let store = &*subject.store;

    for (len, token) in [(0, 1), (100, 2), (3 * CHUNK_BYTES as usize + 7, 3)] {
        let sample = Sample::new(len, token);
        // Only directories support temporary files. Other stores pass here without a check.
        let Some(mut temp_file) = store.create_temp_file(&sample.key).await.unwrap() else { return };
        for piece in sample.bytes.chunks(70_000) {
            temp_file.write(piece).unwrap();
        }
        assert_eq!((temp_file.len(), temp_file.key()), (len as u64, &sample.key));
        assert_absent(store, &sample).await;

        assert_eq!(store.commit(temp_file).await.unwrap().size, len as u64);
        assert_eq!(
            collect(store.get(&sample.key, len as u64, 0..len as u64).await.unwrap()).await.unwrap(),
            sample.bytes
        );
        // Verified by block like every large object.
        if len > 100 {
            let tail = len as u64 - 5..len as u64;
            let part = collect(store.get(&sample.key, len as u64, tail).await.unwrap()).await.unwrap();
            assert_eq!(part, sample.bytes.slice(len - 5..));
        }
    }
}

/// A temporary file is not visible before its commit. If it is dropped instead, nothing is left and the key is free again.
pub async fn a_dropped_temp_file_leaves_nothing(factory: Factory) {
    let subject = factory().await;
    let store = &*subject.store;
    let sample = Sample::new(100_000, 4);
    let Some(mut temp_file) = store.create_temp_file(&sample.key).await.unwrap() else { return };
    temp_file.write(&sample.bytes[..50_000]).unwrap();
    drop(temp_file);
    assert_absent(store, &sample).await;
    assert!(listed(store, ListingScope::All).await.is_empty());
    sample.put(store).await;
}

/// One digest under two fencing tokens is two objects.
pub async fn objects_with_different_tokens_are_independent(factory: Factory) {
    let subject = factory().await;
    for size in [100, CHUNK + 100] {
        let first = Sample::new(size, 1);
        let second = Sample::new(size, 1).with_token(u64::MAX);
        first.put(&*subject.store).await;
        second.put(&*subject.store).await;
        let mut found = listed(&*subject.store, ListingScope::Digest(first.key.digest)).await;
        found.retain(|object| object.part == PutPart::Object);
        assert_eq!(found.len(), 2);
        subject.store.delete(&first.key).await.unwrap();
        assert_absent(&*subject.store, &first).await;
        assert!(second.read(&*subject.store).await.unwrap() == second.bytes);
    }
}

/// A second put of the same content under the same key succeeds.
pub async fn a_repeated_put_succeeds(factory: Factory) {
    let subject = factory().await;
    for size in [100, CHUNK + 100] {
        let sample = Sample::new(size, 1);
        sample.put(&*subject.store).await;
        sample.put(&*subject.store).await;
        assert!(sample.read(&*subject.store).await.unwrap() == sample.bytes);
    }
}

/// A delete removes the object, its checksums and its cached chunks, and may be repeated.
pub async fn delete_removes_and_is_idempotent(factory: Factory) {
    let subject = factory().await;
    for size in [100, 2 * CHUNK + 100] {
        let sample = Sample::new(size, 1);
        subject.store.delete(&sample.key).await.unwrap();
        sample.put(&*subject.store).await;
        sample.read(&*subject.store).await.unwrap();
        subject.store.delete(&sample.key).await.unwrap();
        assert_absent(&*subject.store, &sample).await;
        subject.store.delete(&sample.key).await.unwrap();
    }
    assert_eq!(listed(&*subject.store, ListingScope::All).await, []);
}

/// Listings respect the scope, have sizes and times, and contain only objects and their checksums.
pub async fn listings_contain_the_stored_objects(factory: Factory) {
    let subject = factory().await;
    let samples =
        [Sample::new(0, 1), Sample::new(100, 2), Sample::new(100, 2).with_token(7), Sample::new(CHUNK + 5, 3)];
    for sample in &samples {
        sample.put(&*subject.store).await;
    }
    let other = Sample::with_algorithm(Algorithm::Sha512, 9, 4);
    other.put(&*subject.store).await;

    let objects = |listed: Vec<ListedObject>| {
        let mut keys: Vec<_> = listed
            .into_iter()
            .filter(|object| object.part == PutPart::Object)
            .map(|object| (object.key, object.size))
            .collect();
        keys.sort_unstable();
        keys
    };
    let expected = |samples: &[&Sample]| {
        let mut keys: Vec<_> = samples.iter().map(|sample| (sample.key, sample.size())).collect();
        keys.sort_unstable();
        keys
    };
    let [empty, first, second, large] = &samples;

    let all = listed(&*subject.store, ListingScope::All).await;
    assert!(all.iter().all(|object| object.modified > Timestamp(1_600_000_000_000)));
    let checksums: Vec<_> =
        all.iter().filter(|object| object.part == PutPart::Checksums).map(|object| object.key).collect();
    assert_eq!(checksums, [large.key]);
    assert_eq!(objects(all), expected(&[empty, first, second, large, &other]));

    let of_digest = listed(&*subject.store, ListingScope::Digest(first.key.digest)).await;
    assert_eq!(objects(of_digest), expected(&[first, second]));
    let of_large = listed(&*subject.store, ListingScope::Digest(large.key.digest)).await;
    assert_eq!((of_large.len(), objects(of_large)), (2, expected(&[large])));
    assert_eq!(listed(&*subject.store, ListingScope::Digest(Digest::sha256(b"not stored"))).await, []);
}

/// Concurrent reads, writes and deletes do not affect each other.
pub async fn concurrent_reads_and_writes_are_independent(factory: Factory) {
    let subject = factory().await;

    let tasks = (0..24_u64).map(|seed| {
        let store = Arc::clone(&subject.store);
        tokio::spawn(async move {
            let sample = Sample::new([1000, CHUNK / 2, CHUNK + 1000][seed as usize % 3], seed % 6).with_token(seed);
            sample.put(&*store).await;
            for _ in 0..3 {
                assert!(sample.read(&*store).await.unwrap() == sample.bytes);
            }
            if seed % 2 == 0 {
                store.delete(&sample.key).await.unwrap();
                assert_absent(&*store, &sample).await;
            }
        })
    });

    for result in futures::future::join_all(tasks).await {
        result.unwrap();
    }
}

/// A working store passes the probe, however often it runs.
pub async fn a_probe_succeeds_and_leaves_no_object(factory: Factory) {
    let subject = factory().await;
    for _ in 0..3 {
        subject.store.probe().await.unwrap();
    }
    assert_eq!(listed(&*subject.store, ListingScope::All).await, [], "the probe's object is not listed");
    assert!(subject.store.probe().now_or_never().is_none_or(|result| result.is_ok()));
}
