//! What a killed process or a failed commit leaves in a local directory.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use futures::StreamExt as _;
use roadstead_storage::blob::{BlobStore as _, PutBody};
use roadstead_storage::config::Config;
use roadstead_storage::error::StorageErrorKind;
use roadstead_storage::object::ObjectTier;
use roadstead_storage::testing::open;
use roadstead_storage::testing::sample::{Sample, checksum_keys};
use roadstead_storage::testing::suite::assert_absent;
use tempfile::TempDir;

use crate::damage::file;
use crate::stores::{meter, options, tier_at};

const LARGE: usize = 9 << 20;

fn names(dir: &Path) -> BTreeSet<String> {
    ["sha256", "sha512", "."]
        .into_iter()
        .flat_map(|folder| fs::read_dir(dir.join(folder)).unwrap())
        .filter(|entry| entry.as_ref().unwrap().file_type().unwrap().is_file())
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !name.starts_with("roadstead-") && !name.starts_with('.'))
        .collect()
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap().to_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_start_removes_only_leftover_files() {
    let dir = TempDir::new().unwrap();
    let small = Sample::new(100, 1);
    let large = Sample::new(LARGE, 2);
    let tier = tier_at(dir.path()).await;
    small.put(&tier).await;
    large.put(&tier).await;
    drop(tier);
    let stored = names(dir.path());
    assert_eq!(stored.len(), 3);

    let missing = Sample::new(LARGE, 3);
    let path = file(dir.path(), &missing.key);
    for leftover in ["#1", "#12", ".sums#1", ".sums"] {
        fs::write(format!("{}{leftover}", path.display()), b"leftover").unwrap();
    }
    fs::write(format!("{}#1", file(dir.path(), &small.key).display()), b"leftover").unwrap();
    fs::write(dir.path().join("roadstead-probe#1"), b"leftover").unwrap();
    let foreign = ["notes.txt", "notes.txt#1", "0123.sums"];
    for name in foreign {
        fs::write(dir.path().join("sha256").join(name), b"another file").unwrap();
    }

    let store = open(&Config::local(dir.path()), &checksum_keys(), &meter()).await.unwrap().store;
    let expected: BTreeSet<_> = stored.into_iter().chain(foreign.map(str::to_owned)).collect();
    assert_eq!(names(dir.path()), expected);
    assert!(!dir.path().join("roadstead-probe#1").exists());
    assert!(large.read(&*store).await.unwrap() == large.bytes);
    assert_absent(&*store, &missing).await;
}

#[tokio::test]
async fn a_directory_is_created_with_its_parents() {
    let dir = TempDir::new().unwrap();
    let deep = dir.path().join("a/b/c");
    let sample = Sample::new(10, 1);
    sample.put(&tier_at(&deep).await).await;
    assert!(sample.read(&tier_at(&deep).await).await.unwrap() == sample.bytes);
    let error = ObjectTier::open_local(&file(&deep, &sample.key), &checksum_keys(), options()).await.unwrap_err();
    assert!(error.to_string().contains("cannot be used as storage"), "{error}");
}

#[tokio::test]
async fn the_running_put_of_another_process_is_not_a_leftover() {
    let dir = TempDir::new().unwrap();
    let first = tier_at(dir.path()).await;
    let temp_file = format!("{}#1", file(dir.path(), &Sample::new(1, 1).key).display());
    fs::write(&temp_file, b"in progress").unwrap();
    let second = tier_at(dir.path()).await;
    assert!(fs::exists(&temp_file).unwrap());
    drop((first, second));
    tier_at(dir.path()).await;
    assert!(!fs::exists(&temp_file).unwrap());
}

/// Not a separate test: the process that [`a_killed_process_leaves_nothing_after_the_next_start`] kills.
#[tokio::test]
#[ignore = "runs as a child of another test"]
async fn child() {
    let Ok(dir) = std::env::var("ROADSTEAD_TEST_CRASH_DIR") else { return };
    let tier = tier_at(Path::new(&dir)).await;
    let sample = Sample::new(LARGE, 1);
    let end = futures::stream::once(async {
        println!("\nwriting");
        std::future::pending::<()>().await;
        Err("never".into())
    });
    tier.put(&sample.key, PutBody::verified(sample.stream().chain(end).boxed())).await.unwrap();
}

#[tokio::test]
async fn a_killed_process_leaves_nothing_after_the_next_start() {
    let dir = TempDir::new().unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "crash::child", "--ignored", "--nocapture"])
        .env("ROADSTEAD_TEST_CRASH_DIR", dir.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.map_while(Result::ok).any(|line| line == "writing"));
    child.kill().unwrap();
    child.wait().unwrap();
    let sample = Sample::new(LARGE, 1);
    let temp_file = format!("{}#1", file_name(&file(dir.path(), &sample.key)));
    assert_eq!(names(dir.path()), BTreeSet::from([temp_file]), "the process was killed during the upload");

    let tier = tier_at(dir.path()).await;
    assert_eq!(names(dir.path()), BTreeSet::new());
    assert_absent(&tier, &sample).await;
    sample.put(&tier).await;
}

/// `LocalUpload` drops its reference to the file when its commit starts. A failed commit must still remove the file.
#[tokio::test]
async fn a_failed_commit_leaves_no_temp_file() {
    let dir = TempDir::new().unwrap();
    let tier = tier_at(dir.path()).await;
    for len in [100, LARGE] {
        let sample = Sample::new(len, 1);
        let obstacle = file(dir.path(), &sample.key);
        fs::create_dir_all(obstacle.join("full")).unwrap();
        let error = tier.put(&sample.key, sample.body()).await.unwrap_err();
        assert_eq!(error.kind(), StorageErrorKind::Unavailable, "{error:?}");
        // Checksums are removed only after the object, and the obstacle prevents that.
        assert!(names(dir.path()).iter().all(|name| !name.contains('#')), "{:?}", names(dir.path()));
        fs::remove_dir_all(obstacle).unwrap();
        sample.put(&tier).await;
        tier.delete(&sample.key).await.unwrap();
        assert_eq!(names(dir.path()), BTreeSet::new());
    }
}

#[tokio::test]
async fn a_dropped_put_leaves_no_file() {
    let dir = TempDir::new().unwrap();
    let tier = tier_at(dir.path()).await;
    let sample = Sample::new(LARGE, 1);
    let never = futures::stream::pending();
    let mut put = tier.put(&sample.key, PutBody::verified(sample.stream().chain(never).boxed()));
    // The file exists before the put has its upload. If the put is dropped then, no later writer waits for the removal.
    let has_bytes = |name: &String| fs::metadata(dir.path().join("sha256").join(name)).is_ok_and(|file| file.len() > 0);
    while !names(dir.path()).iter().any(has_bytes) {
        assert!(futures::poll!(&mut put).is_pending());
        tokio::task::yield_now().await;
    }
    drop(put);
    // The next writer of the key waits for the cleanup.
    tier.put(&sample.key, sample.body_failing_after(0)).await.unwrap_err();
    assert_eq!(names(dir.path()), BTreeSet::new());
}
