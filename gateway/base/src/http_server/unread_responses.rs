//! Memory for answers that clients have not read yet. Every response of a listener passes through it, except for the
//! bodies of blobs.
//!
//! When unread responses exceed the budget, some are aborted, and their clients see a broken connection or stream. The
//! largest responses whose clients have read nothing for the longest time are aborted first. So clients that do not
//! read cannot block the others, however many addresses they use, and no request has to be refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::oneshot;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::telemetry::log_limit::LogLimit;

/// The size of one [`UnreadAnswers`] budget, in bytes. It limits the response data that clients have not read yet.
const UNREAD_MAX: usize = 64 * 1024 * 1024;
/// Large responses are sent in pieces of this size, and their unsent data counts against a memory budget. Smaller
/// responses, which include nearly all manifests, are not counted. They cannot use much memory, because a connection
/// has at most a hundred responses at once.
const PIECE_BYTES: usize = 16 * 1024;
/// If a connection has had no authorized request, responses are sent in pieces of this size. Other connections use
/// `PIECE_BYTES`.
const UNAUTHORIZED_PIECE_BYTES: usize = 2 * 1024;

/// A response extension that exempts the body from the budget for unread responses, because the body limits its memory
/// itself. Its frames are sent without a copy.
#[derive(Debug, Clone, Copy)]
pub struct HasOwnBudget;

/// A memory budget for responses that clients have not read yet. Clones share the budget.
#[derive(Debug, Clone, Default)]
pub(super) struct UnreadAnswers(Arc<Mutex<HeldContents>>);

#[derive(Debug, Default)]
struct HeldContents {
    total_bytes: usize,
    /// The response data that is still to be sent, keyed by its memory address and length. A cached manifest therefore
    /// counts only once, however many clients are reading it.
    contents: HashMap<MemoryRange, HeldContent>,
    last_id: u64,
}

/// The memory address and the length of a buffer.
type MemoryRange = (usize, usize);

#[derive(Debug)]
struct HeldContent {
    /// A unique ID. It distinguishes this buffer from a later one that is allocated at the same address.
    id: u64,
    bytes: Bytes,
    readers: usize,
    /// When a client last read a piece of these bytes.
    read_at: Instant,
}

/// A listener's two budgets for unread responses. They are separate, so that anonymous clients cannot cause responses
/// to authenticated clients to be aborted.
#[derive(Debug, Clone, Default)]
pub(super) struct AnswerBudgets {
    pub(super) signed_in: UnreadAnswers,
    pub(super) others: UnreadAnswers,
}

impl UnreadAnswers {
    /// Counts a response frame against the memory budget until all of it has been sent. A frame that is too small to be
    /// counted is handed back as `Err`.
    pub(super) fn hold(&self, bytes: Bytes, is_authorized: bool) -> Result<UnreadFrame, Bytes> {
        let piece_bytes = if is_authorized { PIECE_BYTES } else { UNAUTHORIZED_PIECE_BYTES };
        if bytes.len() <= piece_bytes {
            return Err(bytes);
        }

        let range = (bytes.as_ptr() as usize, bytes.len());
        let id = self.0.lock().add(range, bytes);
        Ok(UnreadFrame { answers: self.clone(), range, id, piece_bytes, sent: 0, last_piece: None })
    }
}

impl HeldContents {
    /// Registers one more response that is sending `bytes`. Returns the ID of the entry that holds them.
    fn add(&mut self, range: MemoryRange, bytes: Bytes) -> u64 {
        let now = Instant::now();
        if let Some(held) = self.contents.get_mut(&range) {
            held.readers += 1;
            held.read_at = now;
            return held.id;
        }

        self.last_id += 1;
        self.total_bytes += bytes.len();
        self.contents.insert(range, HeldContent { id: self.last_id, bytes, readers: 1, read_at: now });
        self.make_room(range, now);
        self.last_id
    }

    /// Aborts responses that clients have not read yet, until their total size fits the memory budget. The response
    /// whose bytes are at `new` is never aborted.
    fn make_room(&mut self, new: MemoryRange, now: Instant) {
        static LOGGED: LogLimit = LogLimit::new();
        while self.total_bytes > UNREAD_MAX {
            let others = self.contents.iter().filter(|(range, _)| **range != new);
            let cost = |held: &HeldContent| held.bytes.len() as u128 * now.duration_since(held.read_at).as_nanos();
            let Some(range) = others.max_by_key(|(_, held)| cost(held)).map(|(range, _)| *range) else { return };

            self.remove(range);
            if LOGGED.allows() {
                warn!("some responses were aborted to free memory, because their clients were not reading them");
            }
        }
    }

    fn remove(&mut self, range: MemoryRange) {
        if let Some(held) = self.contents.remove(&range) {
            self.total_bytes -= held.bytes.len();
        }
    }

    fn get(&mut self, range: MemoryRange, id: u64) -> Option<&mut HeldContent> {
        self.contents.get_mut(&range).filter(|held| held.id == id)
    }
}

/// The response was aborted because its client was not reading it, and other responses needed the memory.
#[derive(Debug, thiserror::Error)]
#[error("the client did not read its response, and the memory was needed for other responses")]
pub(super) struct EndedUnread;

/// A large response frame that the client has not read completely. The shared memory budget owns the bytes, and this
/// value only refers to them. The budget can therefore free the bytes even while hyper is not polling the body.
pub(super) struct UnreadFrame {
    answers: UnreadAnswers,
    range: MemoryRange,
    id: u64,
    piece_bytes: usize,
    sent: usize,
    last_piece: Option<oneshot::Receiver<()>>,
}

struct Piece {
    bytes: Vec<u8>,
    _dropped: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl UnreadFrame {
    /// Returns the next piece once the previous piece has been written. Otherwise pieces would pile up in the
    /// connection's buffers, which the budget does not count.
    pub(super) fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, EndedUnread>> {
        if let Some(last_piece) = &mut self.last_piece {
            let _ = ready!(last_piece.poll_unpin(cx));
        }
        let (_dropped, last_piece) = oneshot::channel();
        self.last_piece = Some(last_piece);

        let bytes = self.answers.0.lock().get(self.range, self.id).map(|held| {
            held.read_at = Instant::now();
            held.bytes.clone()
        });
        let unsent = bytes.ok_or(EndedUnread)?.slice(self.sent..);

        // A copy, because a slice would keep the whole content in memory until the client has read it.
        let bytes = unsent[..unsent.len().min(self.piece_bytes)].to_vec();
        self.sent += bytes.len();
        Poll::Ready(Ok(Bytes::from_owner(Piece { bytes, _dropped })))
    }

    pub(super) fn is_sent(&self) -> bool {
        let (_address, length) = self.range;
        self.sent == length
    }
}

impl Drop for UnreadFrame {
    fn drop(&mut self) {
        let mut contents = self.answers.0.lock();
        let Some(held) = contents.get(self.range, self.id) else { return };
        held.readers -= 1;
        if held.readers == 0 {
            contents.remove(self.range);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SIZE: usize = 1024 * 1024;

    fn takes_a_piece(frame: &mut UnreadFrame) -> bool {
        matches!(frame.poll_piece(&mut Context::from_waker(std::task::Waker::noop())), Poll::Ready(Ok(_)))
    }

    fn is_complete(mut frame: UnreadFrame) -> bool {
        while !frame.is_sent() && takes_a_piece(&mut frame) {}
        frame.is_sent()
    }

    #[tokio::test(start_paused = true)]
    async fn unread_answers_end_when_memory_is_short() {
        let answers = UnreadAnswers::default();
        let answer = || answers.hold(vec![7; SIZE].into(), true).unwrap();
        let unread = answer();
        tokio::time::advance(Duration::from_secs(60)).await;
        let mut slow = answer();
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(takes_a_piece(&mut slow));
        let others: Vec<_> = (0..UNREAD_MAX / SIZE - 1).map(|_| answer()).collect();
        assert!(!is_complete(unread), "it made room");
        assert!(is_complete(slow), "its client reads, if slowly");
        assert!(others.into_iter().all(is_complete));
        assert_eq!(answers.0.lock().total_bytes, 0);
        assert!(answers.0.lock().contents.is_empty());
    }

    #[tokio::test]
    async fn clients_of_the_same_content_share_its_memory() {
        let answers = UnreadAnswers::default();
        let cached = Bytes::from(vec![7; SIZE]);
        let frames: Vec<_> = (0..2 * UNREAD_MAX / SIZE).map(|_| answers.hold(cached.clone(), true).unwrap()).collect();
        assert_eq!(answers.0.lock().total_bytes, SIZE);
        assert!(frames.into_iter().all(is_complete));
        assert_eq!(answers.0.lock().total_bytes, 0);
    }

    #[tokio::test]
    async fn the_next_piece_is_copied_when_the_last_one_is_written() {
        let mut frame = UnreadAnswers::default().hold(vec![7; SIZE].into(), true).unwrap();
        let unwritten = std::future::poll_fn(|context| frame.poll_piece(context)).await.unwrap();
        assert!(!takes_a_piece(&mut frame));
        drop(unwritten);
        assert!(takes_a_piece(&mut frame));
    }
}
