//! Which reads the disk tier saves the bucket, and that nothing on the disk can fail a read. There is no memory tier.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::memory::InMemory;
use roadstead_storage::blob::BlobStore as _;
use roadstead_storage::config::DiskConfig;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::memory_tier::{ReadMemory, TieredStore};
use roadstead_storage::testing::counting::CountingStore;
use roadstead_storage::testing::sample::{Sample, checksum_keys, collect};
use tempfile::TempDir;

use crate::stores::{MIB, meter, tier_over};

struct DiskTierFixture {
    folder: TempDir,
    bucket: Arc<CountingStore>,
}

impl DiskTierFixture {
    async fn new() -> Self {
        Self {
            folder: TempDir::new().unwrap(),
            bucket: CountingStore::new(Arc::new(tier_over(Arc::new(InMemory::new())).await)),
        }
    }

    async fn start(&self, max_bytes: u64, floor: u64) -> TieredStore {
        let config = DiskConfig { path: self.folder.path().into(), max_bytes: Some(max_bytes) };
        let disk = DiskTier::open(&config, FreeSpaceFloor(floor), &checksum_keys(), &meter()).await;
        TieredStore::new(
            Arc::clone(&self.bucket) as _,
            Arc::default(),
            Some(disk),
            ReadMemory { memory_bytes: 0, reader_bytes: 64 * MIB },
            &meter(),
        )
    }

    async fn stored(&self, size: u64, seed: u64) -> Sample {
        let sample = Sample::new(size as usize, seed);
        sample.put(&*self.bucket).await;
        sample
    }

    /// Reads an object, and returns how many of its bytes came from the bucket.
    async fn read(&self, store: &TieredStore, sample: &Sample) -> u64 {
        let before = self.bucket.requested_bytes(&sample.key.digest);
        assert!(sample.read(store).await.unwrap() == sample.bytes);
        store.disk_tier().unwrap().settled().await;
        self.bucket.requested_bytes(&sample.key.digest) - before
    }

    fn files(&self) -> Vec<PathBuf> {
        fs::read_dir(&self.folder).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    fn file_of(&self, sample: &Sample) -> PathBuf {
        self.files().into_iter().find(|file| file.to_string_lossy().contains(&sample.key.digest.hex())).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn each_chunk_is_read_from_the_bucket_once_also_over_a_restart() {
    let tier = DiskTierFixture::new().await;
    let sample = tier.stored(9 * MIB + 1, 1).await;
    let store = tier.start(100 * MIB, 0).await;
    collect(store.get(&sample.key, sample.size(), 5 * MIB..6 * MIB).await.unwrap()).await.unwrap();
    store.disk_tier().unwrap().settled().await;
    let store = tier.start(100 * MIB, 0).await;
    assert_eq!(tier.read(&store, &sample).await, 5 * MIB + 1);
    assert_eq!(tier.read(&store, &sample).await, 0);

    store.delete(&sample.key).await.unwrap();
    store.disk_tier().unwrap().settled().await;
    assert!(tier.files().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_file_is_replaced() {
    let tier = DiskTierFixture::new().await;
    let store = tier.start(100 * MIB, 0).await;
    let sample = tier.stored(300_000, 1).await;
    let other = tier.stored(300_000, 2).await;
    tier.read(&store, &sample).await;
    tier.read(&store, &other).await;

    let mut flipped = fs::read(tier.file_of(&sample)).unwrap();
    flipped[299_999] ^= 1;
    let damages: [&dyn Fn(&Path); 4] = [
        &|file| fs::write(file, &flipped).unwrap(),
        &|file| fs::write(file, &sample.bytes[..1000]).unwrap(),
        &|file| fs::rename(tier.file_of(&other), file).unwrap(),
        &|_| fs::remove_dir_all(&tier.folder).unwrap(),
    ];

    for damage in damages {
        damage(&tier.file_of(&sample));
        assert_eq!(tier.read(&store, &sample).await, sample.size());
        assert_eq!(tier.read(&store, &sample).await, 0);
    }
    assert!(store.disk_tier().unwrap().usage().0 < 2 * sample.size(), "deleted files do not count");
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_keeps_nothing() {
    let tier = DiskTierFixture::new().await;
    let store = tier.start(100 * MIB, u64::MAX).await;
    tier.read(&store, &tier.stored(1000, 1).await).await;
    assert!(tier.files().is_empty());
}

#[tokio::test]
async fn a_disk_that_hangs_is_passed_by() {
    let tier = DiskTierFixture::new().await;
    let store = tier.start(100 * MIB, 0).await;
    let sample = tier.stored(1000, 1).await;
    tier.read(&store, &sample).await;
    // Opening a named pipe waits for a writer.
    let file = tier.file_of(&sample);
    fs::remove_file(&file).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(&file).status().unwrap().success());
    let read = sample.read(&store).await;
    let is_still_used = store.reads_from_disk(&sample.key, 0);
    fs::write(&file, "").unwrap();
    assert!(read.unwrap() == sample.bytes && !is_still_used);
}

#[tokio::test(start_paused = true)]
async fn one_pass_over_a_huge_image_evicts_nothing_that_is_reused_but_new_favourites_do() {
    let tier = DiskTierFixture::new().await;
    let store = tier.start(1_000_000, 0).await;
    let favourite = tier.stored(600_000, 1).await;
    tier.read(&store, &favourite).await;
    tier.read(&store, &favourite).await;
    for size in [150_000, 700_000, 150_001, 2_000_000, 150_002, 300_000] {
        tier.read(&store, &tier.stored(size, size).await).await;
        assert!(tier.files().iter().map(|file| file.metadata().unwrap().len()).sum::<u64>() <= 1_000_000);
    }
    assert_eq!(tier.read(&store, &favourite).await, 0);

    let next = tier.stored(700_000, 2).await;
    for from_bucket in [700_000, 700_000, 0] {
        assert_eq!(tier.read(&store, &next).await, from_bucket);
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_in_the_folder_changes_no_file_outside_of_it() {
    let links: [fn(&Path, &Path) -> std::io::Result<()>; 2] =
        [|from, to| std::os::unix::fs::symlink(from, to), |from, to| fs::hard_link(from, to)];
    for link in links {
        let tier = DiskTierFixture::new().await;
        let store = tier.start(100 * MIB, 0).await;
        let sample = tier.stored(1000, 1).await;
        let outside = tempfile::NamedTempFile::new().unwrap();
        fs::write(&outside, "the secret key").unwrap();
        let name = format!("sha256-{}.{}", sample.key.digest.hex(), sample.key.token.0);
        link(outside.path(), &tier.folder.path().join(name)).unwrap();
        tier.read(&store, &sample).await;
        assert!(fs::read(&outside).unwrap() == b"the secret key");
        assert!(tier.files().is_empty(), "the link is removed");
    }
}
