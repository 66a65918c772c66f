//! Puts: the order of writes, their memory use, and the cleanup after failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_storage::blob::{BlobStore as _, BodyStream, PutBody};
use roadstead_storage::error::{Rejection, StorageError, StorageErrorKind};
use roadstead_storage::object::{ObjectTier, ObjectTierOptions};
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_storage::testing::gate::Gate;
use roadstead_storage::testing::sample::{Sample, checksum_keys};
use roadstead_storage::testing::suite::assert_absent;

use crate::stores::{MIB, cloud_options, tier_over, tier_over_bucket};

const PART: usize = 1 << 20;
const LARGE: usize = 9 * PART + 5;

async fn faulty_tier() -> (Arc<FaultyStore>, ObjectTier) {
    let faulty = FaultyStore::new(Arc::new(InMemory::new()));
    let tier = tier_over(Arc::clone(&faulty) as _).await;
    (faulty, tier)
}

async fn stored(store: &FaultyStore) -> Vec<String> {
    let found: Vec<_> = store.list(Some(&Path::from("sha256"))).try_collect().await.unwrap();
    found.into_iter().map(|meta| meta.location.to_string()).collect()
}

#[tokio::test]
async fn a_body_within_one_part_is_written_by_one_put() {
    let (faulty, tier) = faulty_tier().await;
    faulty.fail(Op::Begin, When::Always, FaultKind::Unavailable);
    for len in [0, 1, PART] {
        Sample::new(len, 1).put(&tier).await;
    }
    let sample = Sample::new(PART + 1, 1);
    assert_eq!(tier.put(&sample.key, sample.body()).await.unwrap_err().kind(), StorageErrorKind::Unavailable);
}

#[tokio::test]
async fn a_failed_put_leaves_nothing() {
    let (faulty, tier) = faulty_tier().await;
    let small = Sample::new(100, 1);
    let large = Sample::new(LARGE, 2);

    for (op, path) in [(Op::Put, ".1"), (Op::Begin, ""), (Op::Part, ""), (Op::Complete, ""), (Op::Put, ".sums")] {
        for (when, kind) in [
            (When::Always, FaultKind::Unavailable),
            (When::Once, FaultKind::ResponseLost),
            (When::After(1), FaultKind::Unavailable),
        ] {
            let is_possible = !(op == Op::Begin && matches!(kind, FaultKind::ResponseLost));
            faulty.fail_at(op, path, when, kind.clone());
            for sample in [&small, &large] {
                let result = tier.put(&sample.key, sample.body()).await;
                if let Err(error) = &result {
                    assert_eq!(error.kind(), StorageErrorKind::Unavailable, "{op:?} {kind:?}: {error:?}");
                    assert_absent(&tier, sample).await;
                } else {
                    assert!(sample.read(&tier).await.unwrap() == sample.bytes);
                    tier.delete(&sample.key).await.unwrap();
                }

                let affects_sample = if sample.size() == 100 { op == Op::Put && path == ".1" } else { true };
                let must_fail = is_possible && affects_sample && (when == When::Always || when == When::Once);
                assert!(result.is_err() || !must_fail, "{op:?} {kind:?} had no effect");
                assert_eq!(stored(&faulty).await, Vec::<String>::new(), "{op:?} {kind:?}");
                if when == When::Once {
                    faulty.heal();
                    faulty.fail_at(op, path, when, kind.clone());
                }
            }
            faulty.heal();
        }
    }
}

/// A visible object always has checksums: they are written first and removed last.
#[tokio::test]
async fn checksums_exist_before_and_after_the_object() {
    let (faulty, tier) = faulty_tier().await;
    let sample = Sample::new(LARGE, 1);
    let gate = Gate::default();
    faulty.fail(Op::Complete, When::Once, FaultKind::Held(gate.clone()));
    let put_tier = tier.clone();
    let put_sample = sample.clone();
    let put = tokio::spawn(async move { put_tier.put(&put_sample.key, put_sample.body()).await });
    gate.arrival().await;
    assert_eq!(stored(&faulty).await, [format!("sha256/{}.1.sums", sample.key.digest.hex())]);
    gate.open();
    put.await.unwrap().unwrap();

    let gate = Gate::default();
    faulty.fail_at(Op::Delete, ".sums", When::Once, FaultKind::Held(gate.clone()));
    let key = sample.key;
    let deleting = tier.clone();
    let delete = tokio::spawn(async move { deleting.delete(&key).await });
    gate.arrival().await;
    assert_absent_object(&tier, &sample).await;
    gate.open();
    delete.await.unwrap().unwrap();
    assert_eq!(stored(&faulty).await, Vec::<String>::new());
}

async fn assert_absent_object(tier: &ObjectTier, sample: &Sample) {
    assert_eq!(tier.stat(&sample.key).await.unwrap_err().kind(), StorageErrorKind::NotFound);
}

/// The caller has been dropped, so no metadata will ever refer to the committed object.
#[tokio::test]
async fn a_put_that_is_dropped_during_its_commit_is_undone() {
    let (faulty, tier) = faulty_tier().await;
    for (len, op) in [(100, Op::Put), (LARGE, Op::Complete), (LARGE, Op::Put)] {
        let sample = Sample::new(len, 1);
        let gate = Gate::default();
        faulty.fail(op, When::Once, FaultKind::Held(gate.clone()));
        tokio::select! {
            _ = tier.put(&sample.key, sample.body()) => panic!("the commit is held"),
            () = gate.arrival() => {}
        }
        gate.open();
        tier.put(&sample.key, sample.body_failing_after(0)).await.unwrap_err();
        assert_absent(&tier, &sample).await;
        assert_eq!(stored(&faulty).await, Vec::<String>::new());
    }
}

/// Otherwise the cleanup after the first put would remove the object of the second.
#[tokio::test]
async fn a_second_put_of_a_key_waits_for_the_clean_up_of_the_first() {
    let (faulty, tier) = faulty_tier().await;

    for (len, op) in [(100, Op::Put), (LARGE, Op::Complete)] {
        let sample = Sample::new(len, 1);
        let gate = Gate::default();
        let bytes_read = Arc::new(AtomicUsize::new(0));
        faulty.fail(op, When::Once, FaultKind::Held(gate.clone()));
        tokio::select! {
            _ = tier.put(&sample.key, sample.body()) => panic!("the commit is held"),
            () = gate.arrival() => {}
        }

        let again = tier.clone();
        let key = sample.key;
        let body = PutBody::verified(counted(&sample, &bytes_read));
        let second = tokio::spawn(async move { again.put(&key, body).await });
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        assert_eq!(bytes_read.load(Ordering::SeqCst), 0, "the second put has not started");

        gate.open();
        second.await.unwrap().unwrap();
        assert!(sample.read(&tier).await.unwrap() == sample.bytes);
    }
}

/// The commit has succeeded, and the caller is dropped before it sees the result.
#[tokio::test]
async fn a_put_that_is_dropped_before_its_result_is_received_is_undone() {
    let (faulty, tier) = faulty_tier().await;
    for len in [100, LARGE] {
        let sample = Sample::new(len, 1);
        let mut put = tier.put(&sample.key, PutBody::verified(sample.stream()));
        // The put is not polled after the object exists, so it cannot have seen the result.
        while tier.stat(&sample.key).await.is_err() {
            assert!(futures::poll!(&mut put).is_pending());
            tokio::task::yield_now().await;
        }
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        drop(put);
        tier.put(&sample.key, sample.body_failing_after(0)).await.unwrap_err();
        assert_absent(&tier, &sample).await;
        assert_eq!(stored(&faulty).await, Vec::<String>::new());
    }
}

/// A body that counts the bytes read from it.
fn counted(sample: &Sample, bytes_read: &Arc<AtomicUsize>) -> BodyStream {
    let bytes = sample.bytes.clone();
    let bytes_read = Arc::clone(bytes_read);
    let pieces = (0..bytes.len()).step_by(65_536).map(move |at| {
        let piece: Bytes = bytes.slice(at..bytes.len().min(at + 65_536));
        bytes_read.fetch_add(piece.len(), Ordering::SeqCst);
        Ok(piece)
    });
    futures::stream::iter(pieces).boxed()
}

#[tokio::test]
async fn a_slow_store_limits_the_rate_of_the_body() {
    let (faulty, tier) = faulty_tier().await;
    let sample = Sample::new(LARGE, 1);
    let gate = Gate::default();
    let bytes_read = Arc::new(AtomicUsize::new(0));
    faulty.fail(Op::Part, When::Always, FaultKind::Held(gate.clone()));

    let body = PutBody::verified(counted(&sample, &bytes_read));
    let key = sample.key;
    let putting = tier.clone();
    let put = tokio::spawn(async move { putting.put(&key, body).await });
    gate.arrival().await;
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    // One part in transit, one complete, and the piece that did not fit.
    assert!(bytes_read.load(Ordering::SeqCst) <= 2 * PART + 65_536, "{bytes_read:?}");

    gate.open();
    put.await.unwrap().unwrap();
    assert!(sample.read(&tier).await.unwrap() == sample.bytes);
}

#[tokio::test]
async fn all_uploads_share_one_memory_budget() {
    let faulty = FaultyStore::new(Arc::new(InMemory::new()));
    let options = ObjectTierOptions { upload_bytes: 2 * PART as u64, ..ObjectTierOptions::local(0, MIB) };
    let tier = ObjectTier::open(Arc::clone(&faulty) as _, None, &checksum_keys(), options).await.unwrap();
    let gate = Gate::default();
    let bytes_read = Arc::new(AtomicUsize::new(0));
    faulty.fail(Op::Part, When::Always, FaultKind::Held(gate.clone()));

    let puts: Vec<_> = (0..16_u64)
        .map(|seed| {
            let tier = tier.clone();
            let sample = Sample::new(3 * PART, seed);
            let body = PutBody::verified(counted(&sample, &bytes_read));
            tokio::spawn(async move { tier.put(&sample.key, body).await })
        })
        .collect();
    gate.arrival().await;
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    // Two parts, and of each put what needs no permit, and the current piece.
    assert!(bytes_read.load(Ordering::SeqCst) <= 2 * PART + 16 * 2 * 65_536, "{bytes_read:?}");

    gate.open();
    for put in puts {
        put.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn bodies_that_have_only_begun_leave_the_memory_to_others() {
    let options = ObjectTierOptions { upload_bytes: PART as u64, ..ObjectTierOptions::local(0, MIB) };
    let tier = ObjectTier::open(Arc::new(InMemory::new()), None, &checksum_keys(), options).await.unwrap();
    for seed in 0..4 {
        let tier = tier.clone();
        let key = Sample::new(1, seed).key;
        let begun = futures::stream::iter([Ok(Bytes::from_static(b"x"))]).chain(futures::stream::pending());
        tokio::spawn(async move { tier.put(&key, PutBody::verified(begun.boxed())).await });
    }
    tokio::task::yield_now().await;
    Sample::new(3 * PART, 9).put(&tier).await;
}

#[tokio::test]
async fn an_endless_body_is_refused() {
    let options = ObjectTierOptions { object_bytes: 3 * MIB, ..ObjectTierOptions::local(8 * MIB, MIB) };
    let tier = ObjectTier::open(Arc::new(InMemory::new()), None, &checksum_keys(), options).await.unwrap();
    let sample = Sample::new(3 << 20, 1);
    sample.put(&tier).await;
    let endless = futures::stream::repeat_with(|| Ok(Bytes::from_static(&[0; 1000])));
    let other = Sample::new(0, 2);
    let error = tier.put(&other.key, PutBody::verified(endless.boxed())).await.unwrap_err();
    assert!(matches!(error, StorageError::Rejected { source: Rejection::TooLarge { .. }, .. }), "{error:?}");
    assert_absent(&tier, &other).await;
}

/// The test declares a wrong body as verified, which is the only way to store a wrong body. A read never returns it
/// completely without an error.
#[tokio::test]
async fn a_wrong_small_body_that_was_declared_as_verified_is_detected_by_a_read() {
    let (_, tier) = faulty_tier().await;
    let sample = Sample::new(1000, 1);
    let other = Sample::new(1000, 2);
    tier.put(&sample.key, PutBody::verified(other.stream())).await.unwrap();
    assert_eq!(sample.read(&tier).await.unwrap_err().kind(), StorageErrorKind::Corrupt);
}

/// The commit does not wait for the removal of a record.
async fn wait_until_records_are_removed(bucket: &FaultyStore) {
    while !bucket.upload_records().await.is_empty() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn an_upload_is_recorded_before_its_first_part() {
    let (bucket, tier) = tier_over_bucket().await;
    let sample = Sample::new(3 * (5 << 20) + 1, 1);
    let gate = Gate::default();
    bucket.fail(Op::Part, When::Once, FaultKind::Held(gate.clone()));
    let key = sample.key;
    let putting = tier.clone();
    let body = sample.body();
    let put = tokio::spawn(async move { putting.put(&key, body).await });
    gate.arrival().await;
    let (path, text) = bucket.upload_records().await.pop_first().unwrap();
    assert!(path.starts_with(&format!("uploads/sha256/{}.1/", key.digest.hex())), "{path}");
    assert!(text.starts_with("roadstead-upload 1\n"), "{text}");
    gate.open();
    put.await.unwrap().unwrap();
    assert!(sample.read(&tier).await.unwrap() == sample.bytes);
    wait_until_records_are_removed(&bucket).await;
}

#[tokio::test]
async fn an_upload_that_cannot_be_recorded_is_aborted() {
    let (bucket, tier) = tier_over_bucket().await;
    let sample = Sample::new(6 << 20, 1);
    for kind in [FaultKind::Unavailable, FaultKind::ResponseLost] {
        bucket.fail_at(Op::Put, "uploads/", When::Once, kind);
        assert_eq!(tier.put(&sample.key, sample.body()).await.unwrap_err().kind(), StorageErrorKind::Unavailable);
        assert_absent(&tier, &sample).await;
        assert_eq!((bucket.running_uploads(), stored(&bucket).await), (0, Vec::new()));
        wait_until_records_are_removed(&bucket).await;
    }
}

#[tokio::test]
async fn a_put_with_an_interrupted_body_aborts_its_upload() {
    let (bucket, tier) = tier_over_bucket().await;
    let sample = Sample::new(3 * (5 << 20), 1);
    tier.put(&sample.key, sample.body_failing_after(11 << 20)).await.unwrap_err();
    assert_eq!(bucket.running_uploads(), 0);
    wait_until_records_are_removed(&bucket).await;
}

#[tokio::test]
async fn a_failed_put_aborts_its_upload() {
    for (op, path, when) in [
        (Op::Part, "", When::Always),
        (Op::Part, "", When::After(2)),
        (Op::Complete, "", When::Always),
        (Op::Put, ".sums", When::Always),
    ] {
        let (bucket, tier) = tier_over_bucket().await;
        let sample = Sample::new(16 << 20, 1);
        bucket.fail_at(op, path, when, FaultKind::Unavailable);
        assert_eq!(tier.put(&sample.key, sample.body()).await.unwrap_err().kind(), StorageErrorKind::Unavailable);
        assert_eq!((bucket.running_uploads(), stored(&bucket).await), (0, Vec::new()), "{op:?} {when:?}");
        wait_until_records_are_removed(&bucket).await;
    }
}

/// The abort is necessary: a cloud store keeps the parts of an upload whose handle is just dropped.
#[tokio::test]
async fn a_dropped_put_aborts_its_upload() {
    let (bucket, tier) = tier_over_bucket().await;
    let sample = Sample::new(11 << 20, 1);
    let gate = Gate::default();
    tokio::select! {
        _ = tier.put(&sample.key, sample.body_held_at_its_end(&gate)) => panic!("the body has not ended"),
        () = gate.arrival() => {}
    }
    assert_eq!(bucket.running_uploads(), 1);
    tier.put(&sample.key, sample.body_failing_after(0)).await.unwrap_err();
    assert_eq!(bucket.running_uploads(), 0);
    wait_until_records_are_removed(&bucket).await;
}

#[tokio::test]
async fn the_parts_of_a_gateway_that_never_returns_are_aborted_by_another_one() {
    let (bucket, tier) = tier_over_bucket().await;
    let sample = Sample::new(11 << 20, 1);
    sample.put_until_killed(Arc::new(tier)).await;
    assert_eq!((bucket.running_uploads(), stored(&bucket).await), (1, Vec::new()));

    let other =
        ObjectTier::open(Arc::clone(&bucket) as _, Some(Arc::clone(&bucket) as _), &checksum_keys(), cloud_options())
            .await
            .unwrap();
    assert_eq!(other.abort_uploads(Timestamp(0)).await.unwrap(), 0, "the upload may still be running");
    assert_eq!(bucket.running_uploads(), 1);
    assert_eq!(other.abort_uploads(Timestamp(u64::MAX)).await.unwrap(), 1);
    assert_eq!((bucket.running_uploads(), bucket.upload_records().await.len()), (0, 0));
}

#[tokio::test]
async fn an_upload_that_cannot_be_aborted_keeps_its_record() {
    let (bucket, tier) = tier_over_bucket().await;
    bucket.fail(Op::Abort, When::Always, FaultKind::Unavailable);
    for seed in [1, 2] {
        let sample = Sample::new(11 << 20, seed);
        tier.put(&sample.key, sample.body_failing_after(11 << 20)).await.unwrap_err();
    }
    assert_eq!(tier.abort_uploads(Timestamp(u64::MAX)).await.unwrap(), 0);
    assert_eq!((bucket.running_uploads(), bucket.upload_records().await.len()), (2, 2));
    bucket.heal();
    bucket.fail(Op::Abort, When::Once, FaultKind::Unavailable);
    assert_eq!(
        tier.abort_uploads(Timestamp(u64::MAX)).await.unwrap(),
        1,
        "one failure does not affect the other upload"
    );
    assert_eq!(tier.abort_uploads(Timestamp(u64::MAX)).await.unwrap(), 1);
    assert_eq!((bucket.running_uploads(), bucket.upload_records().await.len()), (0, 0));
}

#[tokio::test]
async fn a_record_that_outlives_its_upload_is_removed() {
    let (bucket, tier) = tier_over_bucket().await;
    let sample = Sample::new(11 << 20, 1);
    let gate = Gate::default();
    bucket.fail_at(Op::Delete, "uploads/", When::Once, FaultKind::Held(gate.clone()));
    sample.put(&tier).await;
    gate.arrival().await;
    assert_eq!((bucket.running_uploads(), bucket.upload_records().await.len()), (0, 1));
    assert_eq!(tier.abort_uploads(Timestamp(u64::MAX)).await.unwrap(), 1);
    assert_eq!(bucket.upload_records().await.len(), 0);
    assert!(sample.read(&tier).await.unwrap() == sample.bytes);
}

#[tokio::test]
async fn records_of_other_releases_are_left_unchanged() {
    let (bucket, tier) = tier_over_bucket().await;
    let object = format!("sha256/{}.1", Sample::new(1, 1).key.digest.hex());
    for (path, text) in [
        (format!("uploads/{object}/0011223344556677"), "roadstead-upload 2\nid"),
        (format!("uploads/{object}/8899aabbccddeeff"), ""),
        ("uploads/of/another/program".to_owned(), "roadstead-upload 1\nid"),
    ] {
        bucket.put(&Path::from(path), text.into()).await.unwrap();
    }
    assert_eq!(tier.abort_uploads(Timestamp(u64::MAX)).await.unwrap(), 0);
    assert_eq!(bucket.upload_records().await.len(), 3);
}
