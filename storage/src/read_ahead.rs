//! Read-ahead for one reader of an object: the next byte ranges are fetched concurrently, each in its own task.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::memory_use::read_budget::ReadBudgetShare;

/// A range request is restarted if it takes this many times as long as the median of the other queued ranges. Such a
/// request has probably suffered packet loss, and its TCP connection would stay slow.
const LAG_FACTOR: u32 = 3;
/// How often range requests are checked for one that lags far behind the others and should be restarted. Checking more
/// often would not help, because a shorter lag is not worth a new connection.
const LAG_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Bytes in order. The stream ends after an error.
pub type ByteStream<E> = BoxStream<'static, Result<Bytes, E>>;

/// An object whose ranges can be requested.
#[async_trait]
pub trait RangeSource<E>: Send + Sync {
    /// Requests a range that is not empty.
    async fn open(&self, range: Range<u64>) -> Result<ByteStream<E>, E>;

    /// Whether several ranges of the object may be requested concurrently at the moment.
    fn allows_parallel(&self) -> bool {
        true
    }

    /// How many clients are receiving the object's bytes as they arrive.
    fn readers(&self) -> usize {
        1
    }
}

/// The progress of reading one byte range. It is shared between the reading task and the consumer of the bytes.
#[derive(Debug, Default)]
pub struct RangeRead {
    lags: Notify,
    /// When the last byte of the range arrived, and the speed of the read in bytes per second.
    ended: OnceLock<(Instant, f64)>,
}

impl RangeRead {
    /// Reads the range `rest` from `source`, and passes the bytes to `take`. `rest` shrinks as bytes arrive, so
    /// afterwards it holds what the source did not deliver.
    ///
    /// If the consumer signals that the read is too slow, the request is dropped, and the remainder is requested again.
    pub async fn run<E>(
        &self,
        source: &dyn RangeSource<E>,
        rest: &mut Range<u64>,
        take: &mut (dyn FnMut(Bytes) + Send),
    ) -> Result<(), E> {
        while !rest.is_empty() {
            let request = async {
                let mut body = source.open(rest.clone()).await?;
                // The body is read to its end, so that the connection can be used again.
                while let Some(piece) = body.try_next().await? {
                    if piece.len() as u64 > rest.end - rest.start {
                        break;
                    }
                    rest.start += piece.len() as u64;
                    take(piece);
                }
                Ok(())
            };

            tokio::select! {
                biased;
                result = request => return result,
                () = self.lags.notified() => {}
            }
        }
        Ok(())
    }

    /// Notes that the range is complete, and that `bytes` of it have arrived since `since`.
    pub fn end(&self, bytes: u64, since: Instant) {
        let _ = self.ended.set((Instant::now(), speed(bytes, since)));
    }
}

/// The speed of `bytes` that have arrived since `since`, in bytes per second.
pub fn speed(bytes: u64, since: Instant) -> f64 {
    bytes as f64 / since.elapsed().max(Duration::from_millis(1)).as_secs_f64()
}

/// The timing of a range that the reader has consumed.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The time from the request of the range to its last byte.
    pub took: Duration,
    /// The time from the last byte of the range until the reader had consumed it.
    pub unread: Duration,
    /// The speed of the transfer in bytes per second.
    pub speed: f64,
}

#[derive(Debug)]
struct RunningRange<T> {
    range: Range<u64>,
    began: Instant,
    read: Arc<RangeRead>,
    has_lagged: bool,
    items: mpsc::UnboundedReceiver<T>,
    task: JoinHandle<()>,
    _memory: Vec<ReadBudgetShare>,
}

impl<T> RunningRange<T> {
    fn sample(&self) -> Option<Sample> {
        let (ended, speed) = *self.read.ended.get()?;
        Some(Sample { took: ended - self.began, unread: ended.elapsed(), speed })
    }
}

impl<T> Drop for RunningRange<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A queue of ranges that are being read, each by a task that sends items of type `T`. Dropping the queue aborts the
/// tasks.
#[derive(Debug)]
pub struct ReadAhead<T> {
    running: VecDeque<RunningRange<T>>,
    /// How long it took to read the range that was consumed last.
    last_took: Option<Duration>,
}

impl<T> Default for ReadAhead<T> {
    fn default() -> Self {
        Self { running: VecDeque::new(), last_took: None }
    }
}

impl<T> ReadAhead<T> {
    pub fn count(&self) -> usize {
        self.running.len()
    }

    /// Whether the first range in the queue is still being read, and has no item ready.
    pub fn is_waiting(&self) -> bool {
        self.running.front().is_some_and(|first| first.items.is_empty() && !first.items.is_closed())
    }

    pub fn first(&self) -> Option<Range<u64>> {
        self.running.front().map(|first| first.range.clone())
    }

    /// The end offset of the last range in the queue. `None` if the queue is empty.
    pub fn end(&self) -> Option<u64> {
        self.running.back().map(|last| last.range.end)
    }

    /// Appends a range, and starts the task that reads it. `memory` stays reserved until the reader has consumed the
    /// range.
    pub fn push(
        &mut self,
        range: Range<u64>,
        memory: Vec<ReadBudgetShare>,
        task: impl FnOnce(Arc<RangeRead>, mpsc::UnboundedSender<T>) -> BoxFuture<'static, ()>,
    ) {
        let (sender, items) = mpsc::unbounded_channel();
        let read = Arc::default();
        let task = tokio::spawn(task(Arc::clone(&read), sender));
        let began = Instant::now();
        self.running.push_back(RunningRange { range, began, read, has_lagged: false, items, task, _memory: memory });
    }

    /// The next item of the first range, or `None` after its last one. Cancel safe.
    pub async fn next_item(&mut self) -> Option<T> {
        loop {
            self.restart_lagging();

            let first = self.running.front_mut()?;
            if let Ok(item) = timeout(LAG_CHECK_EVERY, first.items.recv()).await {
                return item;
            }
        }
    }

    /// Restarts, at most once, each request that has taken far longer than the median.
    fn restart_lagging(&mut self) {
        let neighbours = self.running.iter().filter_map(|running| Some(running.sample()?.took));
        let mut times: Vec<_> = neighbours.chain(self.last_took).collect();
        times.sort_unstable();
        let Some(&median) = times.get(times.len() / 2) else { return };

        for running in self.running.iter_mut().filter(|running| !running.has_lagged) {
            running.has_lagged = running.began.elapsed() > median * LAG_FACTOR + LAG_CHECK_EVERY;
            if running.has_lagged {
                running.read.lags.notify_one();
            }
        }
    }

    /// Removes the first range after the reader has consumed it. Returns its timing, if it was read completely.
    pub fn pop(&mut self) -> Option<Sample> {
        let sample = self.running.pop_front()?.sample()?;
        self.last_took = Some(sample.took);
        Some(sample)
    }
}
