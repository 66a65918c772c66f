//! Tests of databases on a full disk.

use std::sync::mpsc;
use std::thread;

use proptest::prelude::*;
use roadstead_rpc::pb::raft::v1 as pb;
use roadstead_state::rows::{Rows, RowsMut};
use roadstead_state::table::TableId;
use tempfile::TempDir;

use super::*;
use crate::store::files::failed;
use crate::store::rows::WriteRows;
use crate::store::state::{AppliedState, StateFile};
use crate::testing::full_disk::FullDisk;

fn open(directory: &TempDir) -> (FullDisk, Arc<Disk>, StateFile) {
    let full_disk = FullDisk::default();
    let disk = Disk::new(Arc::new(full_disk.clone()));
    let state = StateFile::open(Arc::clone(&disk), directory.path()).expect("a state file");
    (full_disk, disk, state)
}

/// Writes a row without a sync.
fn write(state: &StateFile, index: u64, bytes: usize) -> io::Result<()> {
    let applied = Some(pb::LogId { term: 1, node: 1, index });
    let change = |rows: &mut WriteRows<'_>| {
        rows.put(TableId::Tags, &index.to_be_bytes(), &vec![7; bytes]).map_err(failed)?;
        Ok(((), AppliedState { applied, membership: None }))
    };
    state.write(change)
}

fn rows(state: &StateFile) -> usize {
    state.read().expect("a view").rows().scan(TableId::Tags, &[], None, usize::MAX).expect("rows").len()
}

#[test]
fn a_commit_waits_for_space_and_reads_go_on() {
    let directory = TempDir::new().expect("a temporary directory");
    let (full_disk, disk, state) = open(&directory);
    write(&state, 0, 10).expect("there is space");
    state.checkpoint().expect("there is space");

    full_disk.set_full(true);
    // More than the file has room for, and more than redb buffers.
    for index in 1..=40 {
        write(&state, index, 1 << 20).expect("it does not sync");
    }
    assert_eq!(rows(&state), 41, "the file was extended, and reads see what is not on disk");

    thread::scope(|scope| {
        // Dropped if an assertion fails, so that the commit ends.
        let _permit = disk.allow_waits();
        let (sender, synced) = mpsc::channel();
        let state = &state;
        scope.spawn(move || sender.send(state.checkpoint()));
        while !disk.is_full() {
            thread::yield_now();
        }
        assert_eq!(rows(state), 41, "reads go on while a commit waits");
        assert_eq!(synced.try_recv().err(), Some(mpsc::TryRecvError::Empty), "the commit waits");
        full_disk.set_full(false);
        synced.recv().expect("a result").expect("there is space again");
    });

    assert!(!disk.is_full());
    write(&state, 41, 10).expect("the database is usable");
    state.checkpoint().expect("the database is usable");
    drop(state);
    assert_eq!(rows(&open(&directory).2), 42);
}

#[test]
fn a_commit_fails_when_waits_end() {
    let directory = TempDir::new().expect("a temporary directory");
    let (full_disk, disk, state) = open(&directory);
    let permit = disk.allow_waits();
    write(&state, 0, 10).expect("there is space");
    state.checkpoint().expect("there is space");
    full_disk.set_full(true);
    write(&state, 1, 10).expect("it does not sync");
    thread::scope(|scope| {
        let commit = scope.spawn(|| state.checkpoint());
        while !disk.is_full() {
            thread::yield_now();
        }
        drop(permit);
        commit.join().expect("no panic").expect_err("the disk is full");
    });
    drop(state);
    assert_eq!(rows(&open(&directory).2), 1, "the last commit is intact");
}

#[derive(Debug, Clone)]
enum Step {
    SetFull(bool),
    Length(u64),
    Write(u64, Vec<u8>),
    Sync,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        any::<bool>().prop_map(Step::SetFull),
        (0..200_u64).prop_map(Step::Length),
        (0..200_u64, prop::collection::vec(any::<u8>(), 1..50)).prop_map(|(at, bytes)| Step::Write(at, bytes)),
        Just(Step::Sync),
    ]
}

proptest! {
    #[test]
    fn a_file_has_the_same_content_whenever_the_disk_was_full(steps in prop::collection::vec(step(), 1..40)) {
        let full_disk = FullDisk::default();
        let path = PathBuf::new();
        let disk = Disk::new(Arc::new(full_disk.clone()));
        let file = full_disk.open(tempfile::tempfile().expect("a file")).expect("a backend");
        let (has_delayed, delayed, is_extended) = <(AtomicBool, Mutex<Delayed>, AtomicBool)>::default();
        let file = DatabaseFile { file, path, disk, has_delayed, delayed, is_extended };
        let mut expected = Vec::new();

        for step in steps {
            match step {
                Step::SetFull(is_full) => full_disk.set_full(is_full),
                Step::Length(length) => {
                    file.set_len(length).expect("it is delayed");
                    expected.resize(usize::try_from(length).expect("a small file"), 0);
                }
                Step::Write(at, bytes) => {
                    // redb writes only below the length.
                    let at = usize::try_from(at).expect("a small file");
                    if at + bytes.len() <= expected.len() {
                        file.write(at as u64, &bytes).expect("it is delayed");
                        expected[at..at + bytes.len()].copy_from_slice(&bytes);
                    }
                }
                // Without a permit it fails on a full disk.
                Step::Sync => drop(file.sync_data()),
            }

            for start in [0, expected.len() / 2] {
                let mut content = vec![1; expected.len() - start];
                file.read(start as u64, &mut content).expect("a read");
                prop_assert_eq!(&content, &expected[start..]);
            }
            prop_assert_eq!(file.len().expect("a length"), expected.len() as u64);
        }

        full_disk.set_full(false);
        // The first sync after an extension does not write.
        for _ in 0..2 { file.sync_data().expect("there is space"); }
        let mut content = vec![1; expected.len()];
        file.file.read(0, &mut content).expect("a read");
        prop_assert_eq!(content, expected);
    }
}
