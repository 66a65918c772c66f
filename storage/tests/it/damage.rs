//! Damaged objects result in errors, never in wrong bytes.

use std::fs::{self, OpenOptions};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_storage::ChecksumKeys;
use roadstead_storage::blob::{BlobStore, PutBody};
use roadstead_storage::config::Config;
use roadstead_storage::error::{Damage, StorageError, StorageErrorKind};
use roadstead_storage::object::ObjectTier;
use roadstead_storage::testing::BLOCK;
use roadstead_storage::testing::faulty::{FaultKind, Op, When};
use roadstead_storage::testing::open;
use roadstead_storage::testing::sample::{Sample, checksum_keys, collect};
use tempfile::TempDir;

use crate::stores::{MIB, faulty_stack, meter, options, tier_at};

const LARGE: usize = 9 * MIB as usize + 5;
const SMALL: usize = 3 * MIB as usize;

/// Repeated here on purpose, because the layout is persisted.
pub(crate) fn file(dir: &Path, key: &ObjectKey) -> PathBuf {
    dir.join(key.digest.algorithm().name()).join(format!("{}.{}", key.digest.hex(), key.token))
}

fn checksums_file(dir: &Path, key: &ObjectKey) -> PathBuf {
    file(dir, key).with_added_extension("sums")
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn resize(path: &Path, len: u64) {
    OpenOptions::new().write(true).open(path).unwrap().set_len(len).unwrap();
}

/// Reads `sample` until the error, and checks that all bytes before it are right.
async fn damage(store: &dyn BlobStore, sample: &Sample) -> StorageError {
    let mut stream = match store.get(&sample.key, sample.size(), 0..sample.size()).await {
        Ok(stream) => stream,
        Err(error) => return error,
    };
    let mut rest = sample.bytes.clone();
    loop {
        match stream.next().await.expect("a damaged object does not end cleanly") {
            Ok(item) => assert!(rest.split_to(item.len()) == item, "wrong bytes were returned"),
            Err(error) => return error,
        }
    }
}

async fn read_range(store: &dyn BlobStore, sample: &Sample, range: Range<u64>) -> Result<Bytes, StorageError> {
    collect(store.get(&sample.key, sample.size(), range).await?).await
}

/// The object tier alone and the whole stack, over the same directory.
async fn stores(dir: &Path) -> [Arc<dyn BlobStore>; 2] {
    [Arc::new(tier_at(dir).await), open(&Config::local(dir), &checksum_keys(), &meter()).await.unwrap().store]
}

async fn put(dir: &Path, len: usize, seed: u64) -> Sample {
    let sample = Sample::new(len, seed);
    sample.put(&tier_at(dir).await).await;
    sample
}

#[tokio::test]
async fn a_flipped_bit_anywhere_is_detected() {
    let dir = TempDir::new().unwrap();
    for (len, offsets) in [(SMALL, vec![0, SMALL / 2, SMALL - 1]), (LARGE, vec![0, BLOCK, LARGE / 2, LARGE - 1])] {
        for (seed, offset) in offsets.into_iter().enumerate() {
            let sample = put(dir.path(), len, seed as u64).await;
            flip(&file(dir.path(), &sample.key), offset);
            for store in stores(dir.path()).await {
                let error = damage(&*store, &sample).await;
                assert_eq!(error.kind(), StorageErrorKind::Corrupt, "byte {offset} of {len}: {error:?}");
                assert!(error.is_miss());
            }
        }
    }
}

#[tokio::test]
async fn the_undamaged_blocks_of_a_large_object_are_still_readable() {
    let dir = TempDir::new().unwrap();
    let sample = put(dir.path(), LARGE, 1).await;
    flip(&file(dir.path(), &sample.key), BLOCK);
    let tier = tier_at(dir.path()).await;
    let block = BLOCK as u64;
    let get = |range| tier.get(&sample.key, sample.size(), range);
    assert!(collect(get(0..block).await.unwrap()).await.unwrap() == sample.bytes[..BLOCK]);
    assert!(collect(get(2 * block..sample.size()).await.unwrap()).await.unwrap() == sample.bytes[2 * BLOCK..]);
    let error = get(2 * block - 1..2 * block).await.err().unwrap();
    assert!(matches!(error, StorageError::Corrupt { source: Damage::Block { at }, .. } if at == block), "{error:?}");
}

/// Ranges of a small object are verified like the whole object, also after its checksums are in memory.
#[tokio::test]
async fn a_small_object_is_verified_for_each_range() {
    let dir = TempDir::new().unwrap();
    let sample = put(dir.path(), SMALL, 1).await;
    let tier = tier_at(dir.path()).await;
    let end = sample.size();
    for round in 0..2 {
        let stream = tier.get(&sample.key, end, end - 5..end).await.unwrap();
        assert!(collect(stream).await.unwrap() == sample.bytes[SMALL - 5..], "round {round}");
    }
    flip(&file(dir.path(), &sample.key), SMALL - 1);
    let error = tier.get(&sample.key, end, end - 5..end).await.err().unwrap();
    assert!(matches!(error, StorageError::Corrupt { source: Damage::Block { .. }, .. }), "{error:?}");
    let error = tier.get(&sample.key, end, 0..end).await.err().unwrap();
    assert!(matches!(error, StorageError::Corrupt { source: Damage::Digest(_), .. }), "{error:?}");
}

#[tokio::test]
async fn a_wrong_length_is_detected() {
    let dir = TempDir::new().unwrap();
    for (seed, len) in [SMALL, LARGE].into_iter().enumerate() {
        let sample = put(dir.path(), len, seed as u64).await;
        for wrong in [0, 1, BLOCK as u64, sample.size() - 1, sample.size() + 1, 2 * sample.size()] {
            resize(&file(dir.path(), &sample.key), wrong);
            for store in stores(dir.path()).await {
                let error = damage(&*store, &sample).await;
                assert_eq!(error.kind(), StorageErrorKind::Corrupt, "{wrong} bytes instead of {len}: {error:?}");
                let last = store.get(&sample.key, sample.size(), sample.size() - 1..sample.size()).await;
                assert_eq!(
                    last.err().map(|error| error.kind()),
                    Some(StorageErrorKind::Corrupt),
                    "the last of {wrong} bytes"
                );
            }
        }
    }
}

#[tokio::test]
async fn a_file_that_shrinks_during_a_read_is_detected() {
    let dir = TempDir::new().unwrap();
    let sample = put(dir.path(), LARGE, 1).await;
    let tier = tier_at(dir.path()).await;
    let mut stream = tier.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
    assert!(stream.try_next().await.unwrap().unwrap() == sample.bytes[..BLOCK]);
    resize(&file(dir.path(), &sample.key), 2 * MIB + 100);
    let error = stream.try_collect::<Vec<Bytes>>().await.unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { source: Damage::Size { .. }, .. }), "{error:?}");
}

/// The key was replaced, or the checksums are missing or damaged. The content is still right.
#[tokio::test]
async fn unusable_checksums_are_created_again() {
    let dir = TempDir::new().unwrap();
    let [missing, damaged, swapped, replaced] = [1, 3, 4, 5].map(|seed| Sample::new(LARGE, seed));
    let samples = [&missing, &damaged, &swapped, &replaced];
    for sample in samples {
        sample.put(&tier_at(dir.path()).await).await;
    }

    let checksums_file = |sample: &Sample| checksums_file(dir.path(), &sample.key);
    fs::remove_file(checksums_file(&missing)).unwrap();
    flip(&checksums_file(&damaged), 40);
    fs::copy(checksums_file(&replaced), checksums_file(&swapped)).unwrap();

    let keys = ChecksumKeys::new(&[2; 32], &[]);
    let tier = ObjectTier::open_local(dir.path(), &keys, options()).await.unwrap();
    for sample in samples {
        let reads = [0, 1, 2].map(|_| read_range(&tier, sample, 5 * MIB..5 * MIB + 10));
        for read in futures::future::join_all(reads).await {
            assert!(read.unwrap() == sample.bytes[5 * MIB as usize..][..10]);
        }
        assert!(sample.read(&tier).await.unwrap() == sample.bytes);
    }

    // A store that is only read creates no checksums, so these were stored.
    let folder = Arc::new(LocalFileSystem::new_with_prefix(dir.path()).unwrap());
    let reader = ObjectTier::for_reading(folder, &keys, options());
    for sample in samples {
        assert!(sample.read(&reader).await.unwrap() == sample.bytes);
    }

    fs::remove_file(checksums_file(&missing)).unwrap();
    let reader =
        ObjectTier::for_reading(Arc::new(LocalFileSystem::new_with_prefix(dir.path()).unwrap()), &keys, options());
    assert_eq!(damage(&reader, &missing).await.kind(), StorageErrorKind::Corrupt);
}

#[tokio::test]
async fn checksums_of_a_previous_key_remain_valid() {
    let dir = TempDir::new().unwrap();
    let sample = put(dir.path(), LARGE, 1).await;
    let stored = fs::read(checksums_file(dir.path(), &sample.key)).unwrap();
    let rotated = ChecksumKeys::new(&[2; 32], &[[1; 32]]);
    let tier = ObjectTier::open_local(dir.path(), &rotated, options()).await.unwrap();
    assert!(sample.read(&tier).await.unwrap() == sample.bytes);
    assert!(fs::read(checksums_file(dir.path(), &sample.key)).unwrap() == stored);
}

/// The attacker can read and write everything in the store, but has no secret key.
#[tokio::test]
async fn forged_content_is_never_returned() {
    let dir = TempDir::new().unwrap();
    let own = TempDir::new().unwrap();
    let sample = put(dir.path(), LARGE, 1).await;
    let forged = put(dir.path(), LARGE, 2).await;

    let attacker = ObjectTier::open_local(own.path(), &ChecksumKeys::new(&[66; 32], &[]), options()).await.unwrap();
    // The attacker's own Roadstead creates the files under the name of the object.
    attacker.put(&sample.key, PutBody::verified(forged.stream())).await.unwrap();
    let [right, of_another_object, of_another_key] =
        [(dir.path(), &sample), (dir.path(), &forged), (own.path(), &sample)]
            .map(|(dir, sample)| Some(fs::read(checksums_file(dir, &sample.key)).unwrap()));
    fs::write(file(dir.path(), &sample.key), &forged.bytes).unwrap();

    for (case, checksums) in [right, of_another_object, of_another_key, None].into_iter().enumerate() {
        match checksums {
            Some(checksums) => fs::write(checksums_file(dir.path(), &sample.key), checksums).unwrap(),
            None => fs::remove_file(checksums_file(dir.path(), &sample.key)).unwrap(),
        }
        for store in stores(dir.path()).await {
            for range in [0..sample.size(), 0..1, 5 * MIB..6 * MIB, sample.size() - 1..sample.size()] {
                let read = read_range(&*store, &sample, range.clone()).await;
                assert_eq!(read.map_err(|error| error.kind()), Err(StorageErrorKind::Corrupt), "{case} {range:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_transfer_error_is_not_cached() {
    for (len, at) in [(SMALL, 0), (SMALL, SMALL - 1), (LARGE, 0), (LARGE, MIB as usize)] {
        for (kind, expected) in [
            (FaultKind::WrongByte(at), StorageErrorKind::Corrupt),
            (FaultKind::Short(at), StorageErrorKind::Corrupt),
            (FaultKind::Reset(at), StorageErrorKind::Unavailable),
        ] {
            let (faulty, store) = faulty_stack().await;
            let sample = Sample::new(len, 1);
            sample.put(&*store).await;
            faulty.fail_at(Op::Get, &format!("{}.1", sample.key.digest.hex()), When::Once, kind.clone());
            let error = damage(&*store, &sample).await;
            assert_eq!(error.kind(), expected, "{kind:?} in {len} bytes: {error:?}");
            faulty.heal();
            assert!(sample.read(&*store).await.unwrap() == sample.bytes, "{kind:?} was cached");
        }
    }
}

#[tokio::test]
async fn links_and_pipes_in_a_shared_directory_do_no_harm() {
    let dir = TempDir::new().unwrap();
    let outside = dir.path().join("outside");
    let root = dir.path().join("store");
    fs::write(&outside, "theirs").unwrap();
    let tier = tier_at(&root).await;
    let sample = Sample::new(SMALL, 1);
    let mut temp_path = file(&root, &sample.key).into_os_string();
    temp_path.push("#0");
    std::os::unix::fs::symlink(&outside, &temp_path).unwrap();
    let mut temp_file = tier.create_temp_file(&sample.key).await.unwrap().unwrap();
    temp_file.write(&sample.bytes).unwrap();
    tier.commit(temp_file).await.unwrap();
    assert_eq!(fs::read(&outside).unwrap(), b"theirs");
    assert!(sample.read(&tier).await.unwrap() == sample.bytes);

    fs::remove_file(file(&root, &sample.key)).unwrap();
    let made = std::process::Command::new("mkfifo").arg(file(&root, &sample.key)).status().unwrap();
    assert!(made.success());
    assert_eq!(damage(&tier, &sample).await.kind(), StorageErrorKind::Corrupt, "a read would wait for ever");
}
