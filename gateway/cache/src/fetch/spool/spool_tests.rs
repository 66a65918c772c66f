use super::file::UnnamedFile;
use super::*;
use crate::fetch::spool::state::WINDOW_BYTES;

fn body(len: usize) -> Vec<u8> {
    (0..len).map(|n| (n * 7 % 251) as u8).collect()
}

fn space(folder: &tempfile::TempDir, memory: u64) -> SpoolSpace {
    SpoolSpace::new(folder.path().into(), LocalDisk::new(folder.path()), FreeSpaceFloor(0), memory)
}

fn unnamed_file(spool: &Spool) -> Arc<UnnamedFile> {
    Arc::new(spool.folder().create(spool.group()).unwrap())
}

async fn read_all(spool: &Arc<Spool>, mut offset: u64) -> Vec<u8> {
    let end = spool.state.lock().len;
    let mut all = Vec::new();
    let reader = spool.attach().unwrap();
    while offset < end {
        let piece = reader.read(offset, end).await.unwrap();
        assert!(!piece.is_empty());
        offset += piece.len() as u64;
        all.extend_from_slice(&piece);
    }
    all
}

/// Writes pieces to the file now and then, as the writer does.
fn download(spool: &Spool, body: &[u8], piece: usize) {
    let mut file = None;
    for piece in body.chunks(piece) {
        spool.push(Bytes::copy_from_slice(piece));
        let Some(pieces) = spool.unwritten() else { continue };
        let file = file.get_or_insert_with(|| unnamed_file(spool));
        let at = spool.state.lock().in_file;
        file.write_pieces(&pieces, at).unwrap();
        spool.written(Arc::clone(file) as _, at + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>());
    }
}

#[tokio::test]
async fn a_small_one_stays_in_memory() {
    let folder = tempfile::tempdir().unwrap();
    let spool = Arc::new(space(&folder, 1 << 20).spool(GroupId(1)));
    download(&spool, &body(100_000), 8192);
    assert!(spool.state.lock().files.is_empty());
    assert_eq!(read_all(&spool, 0).await, body(100_000));
    assert_eq!(read_all(&spool, 99_999).await, body(100_000)[99_999..]);
}

#[tokio::test]
async fn a_large_one_goes_to_a_file_without_a_name_and_memory_stays_bounded() {
    let folder = tempfile::tempdir().unwrap();
    let space = space(&folder, 64 << 20);
    let spool = Arc::new(space.spool(GroupId(1)));
    let whole = body(9_000_001);
    download(&spool, &whole, 60_000);
    assert!(!spool.state.lock().files.is_empty());
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    let held: usize = spool.state.lock().recent.iter().map(|(_, piece)| piece.len()).sum();
    assert!(held as u64 <= WINDOW_BYTES + 60_000, "{held}");
    assert_eq!(space.memory.available_permits(), 61 * 1024, "the window and the batches are paid for");
    assert_eq!(read_all(&spool, 0).await, whole);
    assert_eq!(read_all(&spool, 4_200_000).await, whole[4_200_000..]);
    assert_eq!(read_all(&spool, 8_900_000).await, whole[8_900_000..]);
    drop(spool);
    assert_eq!(space.memory.available_permits(), 64 * 1024, "the budget is free again");
}

#[tokio::test]
async fn without_budget_a_small_one_goes_to_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let spool = Arc::new(space(&folder, 0).spool(GroupId(1)));
    download(&spool, &body(1_000), 100);
    assert!(!spool.state.lock().files.is_empty() && !spool.is_roomy());
    assert!(spool.state.lock().recent.is_empty(), "memory beyond the budget is not used");
    assert_eq!(read_all(&spool, 0).await, body(1_000));
}

#[test]
fn a_missing_folder_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let gone = SpoolFolder::new(folder.path().join("gone"), LocalDisk::new(folder.path()), FreeSpaceFloor(0));
    assert_eq!(gone.create(GroupId(1)).unwrap_err().kind(), std::io::ErrorKind::NotFound);
}

#[test]
fn a_disk_without_room_takes_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let full = SpoolFolder::new(folder.path().into(), LocalDisk::new(folder.path()), FreeSpaceFloor(u64::MAX));
    let error = full.create(GroupId(1)).unwrap_err();
    assert!(error.to_string().contains("min_free_space"), "{error}");
}

#[tokio::test]
async fn a_second_file_goes_on_where_the_first_takes_no_more() {
    let folder = tempfile::tempdir().unwrap();
    let spool = Arc::new(space(&folder, 0).spool(GroupId(1)));
    let whole = body(300_000);
    for third in [0..100_000, 100_000..200_000, 200_000..300_000] {
        spool.push(Bytes::copy_from_slice(&whole[third.clone()]));
        let file = unnamed_file(&spool);
        file.write_pieces(&spool.unwritten().unwrap(), third.start as u64).unwrap();
        spool.written(file, third.end as u64);
    }
    assert_eq!(spool.state.lock().files.len(), 3);
    assert!(spool.state.lock().recent.is_empty(), "there is no memory for it");
    assert_eq!(read_all(&spool, 0).await, whole);
    assert_eq!(read_all(&spool, 99_999).await, whole[99_999..]);
}

const SHORT: Duration = Duration::from_millis(20);
const LONG: Duration = Duration::from_secs(60);

/// Unbacked after its first piece, with a window of 256 KiB.
fn unbacked(folder: &tempfile::TempDir) -> Arc<Spool> {
    let spool = Arc::new(space(folder, 0).spool(GroupId(1)));
    push(&spool);
    spool.unback();
    spool
}

/// Pushes 200,000 bytes in pieces, as a connection delivers them.
fn push(spool: &Spool) {
    for piece in body(200_000).chunks(50_000) {
        spool.push(Bytes::copy_from_slice(piece));
    }
}

#[tokio::test]
async fn an_unbacked_one_waits_for_its_slowest_reader() {
    let folder = tempfile::tempdir().unwrap();
    let spool = unbacked(&folder);
    let fast = spool.attach().unwrap();
    let slow = spool.attach().unwrap();
    spool.room(LONG).await.unwrap();
    push(&spool);
    fast.skip_to(400_000);
    let mut room = std::pin::pin!(spool.room(LONG));
    assert!(futures::poll!(room.as_mut()).is_pending(), "the slow one has had nothing");
    assert_eq!(slow.read(0, 400_000).await.unwrap().len(), 50_000);
    assert!(futures::poll!(room.as_mut()).is_pending(), "and not yet enough");
    slow.skip_to(200_000);
    room.await.unwrap();
    assert!(spool.attach().is_none(), "the beginning is no longer available to a new reader");
    assert!(matches!(slow.read(0, 400_000).await, Err(SpoolError::Passed)));
    assert_eq!(slow.read(200_000, 400_000).await.unwrap(), body(200_000)[..50_000]);
}

#[tokio::test]
async fn an_unbacked_one_leaves_a_reader_behind_that_stands_still() {
    let folder = tempfile::tempdir().unwrap();
    let spool = unbacked(&folder);
    let alive = spool.attach().unwrap();
    let dead = spool.attach().unwrap();
    push(&spool);
    alive.skip_to(400_000);
    spool.room(SHORT).await.unwrap();
    assert!(matches!(dead.read(0, 400_000).await, Err(SpoolError::Passed)));
    drop(alive);
    drop(dead);
    assert!(matches!(spool.room(SHORT).await, Err(SpoolError::Unread)));
}

#[tokio::test]
async fn an_unbacked_one_leaves_a_slow_reader_behind_only_for_others() {
    let folder = tempfile::tempdir().unwrap();
    let spool = unbacked(&folder);
    let fast = spool.attach().unwrap();
    let slow = spool.attach().unwrap();
    push(&spool);
    fast.skip_to(400_000);

    // The slow reader advances, but too little, and has already cost the others too much time.
    spool.state.lock().readers.get_mut(&slow.id).unwrap().cost += LONG;
    let moves = async {
        tokio::task::yield_now().await;
        slow.skip_to(1);
    };
    tokio::join!(async { spool.room(LONG).await.unwrap() }, moves);
    assert_eq!(spool.state.lock().readers.len(), 1);
    assert!(matches!(slow.read(0, 1).await, Err(SpoolError::Passed)), "the fast one goes on");

    // A slow reader stays attached if it is the only one.
    let spool = unbacked(&folder);
    let slow = spool.attach().unwrap();
    push(&spool);

    spool.state.lock().readers.get_mut(&slow.id).unwrap().cost += LONG;
    let moves = async {
        tokio::task::yield_now().await;
        slow.skip_to(1);
        tokio::task::yield_now().await;
        slow.skip_to(200_000);
    };
    tokio::join!(async { spool.room(LONG).await.unwrap() }, moves);
    assert_eq!(spool.state.lock().readers.len(), 1);
}
