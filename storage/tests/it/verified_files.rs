//! A file that was verified is not hashed again while it is unchanged. There is no memory tier.
#![cfg(target_os = "linux")]

use std::fs::{self, File, Permissions};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::TryStreamExt as _;
use object_store::memory::InMemory;
use opentelemetry::metrics::MeterProvider as _;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use prometheus::Registry;
use roadstead_storage::blob::{BlobStore, ITEM_MAX_BYTES};
use roadstead_storage::config::{Config, DiskConfig};
use roadstead_storage::open::OpenedStorage;
use roadstead_storage::testing::sample::{Sample, checksum_keys};
use tempfile::TempDir;

use crate::metrics::{Scrape, scraped_provider};
use crate::stores::{MIB, tier_over};

struct LocalStoreFixture {
    store: Arc<dyn BlobStore>,
    sample: Sample,
    file: PathBuf,
    registry: Registry,
    _provider: SdkMeterProvider,
    _folder: TempDir,
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Directory,
    DiskTier,
}

impl LocalStoreFixture {
    /// Reads an object of two chunks until both come from its verified file.
    async fn verified(place: Place) -> Self {
        Self::with_reader_memory(place, 192 * MIB).await
    }

    async fn with_reader_memory(place: Place, reader_bytes: u64) -> Self {
        // In a container, /tmp is on overlayfs, which has no verified files.
        let folder = TempDir::new_in("/dev/shm").unwrap();
        let (registry, provider) = scraped_provider();
        let meter = provider.meter("roadstead");
        let mut config = Config { memory_bytes: 0, reader_bytes, min_free_bytes: 0, ..Config::local(folder.path()) };
        let (OpenedStorage { store, disk, .. }, files) = if place == Place::Directory {
            let opened = roadstead_storage::testing::open(&config, &checksum_keys(), &meter).await.unwrap();
            (opened, folder.path().join("sha256"))
        } else {
            config.disk = Some(DiskConfig { path: folder.path().into(), max_bytes: None });
            let bucket = tier_over(Arc::new(InMemory::new())).await;
            (roadstead_storage::open::stack(bucket, &config, &meter).await, folder.path().into())
        };
        let sample = Sample::new(5 * MIB as usize, 1);
        sample.put(&*store).await;
        let mut tier = Self { store, sample, file: PathBuf::new(), registry, _provider: provider, _folder: folder };
        tier.chunks_from_file().await;
        if let Some(disk) = disk {
            disk.settled().await;
        }
        let paths = fs::read_dir(files).unwrap().map(|entry| entry.unwrap().path());
        tier.file = paths.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
        // Whatever the umask is.
        fs::set_permissions(&tier.file, Permissions::from_mode(0o644)).unwrap();
        let began = Instant::now();
        while tier.chunks_from_file().await < 2 {
            assert!(began.elapsed() < Duration::from_secs(60), "the file is hashed again and again");
        }
        tier
    }

    async fn chunks_from_file(&self) -> u64 {
        self.chunks_from_file_in(0..self.sample.size()).await.unwrap()
    }

    /// `None` if the read fails. Panics if it returns a wrong byte.
    async fn chunks_from_file_in(&self, range: Range<u64>) -> Option<u64> {
        let count = || {
            Scrape::of(&self.registry).value("roadstead_storage_chunk_lookups_total", &["file"]).unwrap_or(0.0) as u64
        };
        let before = count();
        let body = self.store.get(&self.sample.key, self.sample.size(), range.clone()).await.ok()?;
        let bytes = body.try_collect::<Vec<_>>().await.ok()?.concat();
        assert!(bytes == self.sample.bytes[range.start as usize..range.end as usize], "wrong bytes");
        Some(count() - before)
    }
}

/// Changes a byte, and hides that as far as a program can.
fn forge(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"forged", 2 * MIB + MIB / 2).unwrap();
    file.set_modified(modified).unwrap();
}

fn replace(path: &Path) {
    let other = path.with_extension("other");
    fs::copy(path, &other).unwrap();
    forge(&other);
    fs::rename(other, path).unwrap();
}

#[tokio::test]
async fn a_change_is_found_in_a_directory_and_healed_in_the_disk_tier() {
    for change in [forge, replace] {
        let tier = LocalStoreFixture::verified(Place::Directory).await;
        change(&tier.file);
        assert!(tier.sample.read(&*tier.store).await.is_err());
        drop(tier);

        let tier = LocalStoreFixture::verified(Place::DiskTier).await;
        change(&tier.file);
        assert_eq!(tier.chunks_from_file().await, 0);
    }
}

#[tokio::test]
async fn a_change_during_a_read_does_not_reach_the_reader() {
    let LocalStoreFixture { store, sample, file, .. } = &LocalStoreFixture::verified(Place::DiskTier).await;
    let mut body = store.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
    let first = body.try_next().await.unwrap().unwrap();
    forge(file);
    assert!(body.try_collect::<Vec<_>>().await.unwrap().concat() == sample.bytes[first.len()..]);
}

#[tokio::test]
async fn a_read_of_several_blocks_ends_before_one_that_was_not_verified() {
    let tier = LocalStoreFixture::verified(Place::Directory).await;
    forge(&tier.file);
    let began = Instant::now();
    while tier.chunks_from_file_in(2 * MIB..2 * MIB + 1).await != Some(1) {
        assert!(began.elapsed() < Duration::from_secs(60), "the intact block is hashed again and again");
    }
    assert_eq!(tier.chunks_from_file_in(2 * MIB..3 * MIB).await, None);
}

#[tokio::test]
async fn a_reader_that_keeps_its_bytes_gets_ever_smaller_reads() {
    // A quarter of this memory is for bytes that readers keep.
    let LocalStoreFixture { store, sample, .. } =
        &LocalStoreFixture::with_reader_memory(Place::Directory, 16 * MIB).await;
    let body = store.get(&sample.key, sample.size(), 0..sample.size()).await.unwrap();
    let kept: Vec<_> = body.try_collect().await.unwrap();
    let kibibytes: Vec<_> = kept.iter().map(|bytes| bytes.len() / 1024).take(8).collect();
    assert_eq!(kibibytes, [1024, 1024, 1024, 256, 256, 256, 256, 32]);
    assert!(kept.iter().all(|bytes| bytes.len() <= ITEM_MAX_BYTES));
    assert!(kept.concat() == sample.bytes);
}

#[tokio::test]
async fn a_file_is_hashed_again_after_ten_minutes() {
    let tier = LocalStoreFixture::verified(Place::Directory).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(600)).await;
    tokio::time::resume();
    assert_eq!(tier.chunks_from_file().await, 0);
}

#[tokio::test]
async fn a_file_that_other_users_may_write_is_always_hashed() {
    let tier = LocalStoreFixture::verified(Place::Directory).await;
    fs::set_permissions(&tier.file, Permissions::from_mode(0o664)).unwrap();
    // This takes longer than a change needs to settle.
    drop(LocalStoreFixture::verified(Place::Directory).await);
    assert_eq!([tier.chunks_from_file().await, tier.chunks_from_file().await], [0, 0]);
}
