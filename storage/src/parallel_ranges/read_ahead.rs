//! The ranges that are read for one reader, each by a task of its own.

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

/// A range lags if it takes this many times as long as the median of its neighbours. Its connection has then lost packets early,
/// and would stay slow.
const LAG_FACTOR: u32 = 3;
/// How often that is checked. A new connection would not make up for less.
const LAG_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Bytes in order. The stream ends after an error.
pub type ByteStream<E> = BoxStream<'static, Result<Bytes, E>>;

/// An object whose ranges can be requested.
#[async_trait]
pub trait RangeSource<E>: Send + Sync {
    /// Requests a range that is not empty.
    async fn open(&self, range: Range<u64>) -> Result<ByteStream<E>, E>;

    /// Whether the source takes more than one request at a time now.
    fn allows_parallel(&self) -> bool {
        true
    }

    /// How many clients get the bytes as they arrive.
    fn readers(&self) -> usize {
        1
    }
}

/// The read of one range, as its task and its reader see it.
#[derive(Debug, Default)]
pub(crate) struct RangeRead {
    lags: Notify,
    /// The time of its last byte, and its speed in bytes per second.
    ended: OnceLock<(Instant, f64)>,
}

impl RangeRead {
    /// Passes the bytes of `rest` to `take`, and removes them from it. Bytes remain if the source ends early.
    pub(crate) async fn run<E>(
        &self,
        source: &dyn RangeSource<E>,
        rest: &mut Range<u64>,
        take: &mut (dyn FnMut(Bytes) + Send),
    ) -> Result<(), E> {
        while !rest.is_empty() {
            let request = async {
                let mut body = source.open(rest.clone()).await?;
                // Read to its end, so that the connection can be used again.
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
    pub(crate) fn end(&self, bytes: u64, since: Instant) {
        let _ = self.ended.set((Instant::now(), speed(bytes, since)));
    }
}

/// Bytes per second.
pub(crate) fn speed(bytes: u64, since: Instant) -> f64 {
    bytes as f64 / since.elapsed().max(Duration::from_millis(1)).as_secs_f64()
}

/// A range that the reader has passed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// From its request to its last byte.
    pub(crate) took: Duration,
    /// From its last byte until the reader had taken it.
    pub(crate) unread: Duration,
    /// Bytes per second.
    pub(crate) speed: f64,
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

/// Ranges in order, whose tasks send items of type `T`. The tasks end with this value.
#[derive(Debug)]
pub(crate) struct ReadAhead<T> {
    running: VecDeque<RunningRange<T>>,
    /// How long the last passed range took.
    last_took: Option<Duration>,
}

impl<T> ReadAhead<T> {
    pub(crate) fn new() -> Self {
        Self { running: VecDeque::new(), last_took: None }
    }

    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    /// Whether the next item has yet to arrive.
    pub(crate) fn is_waiting(&self) -> bool {
        self.running.front().is_some_and(|first| first.items.is_empty() && !first.items.is_closed())
    }

    pub(crate) fn first(&self) -> Option<Range<u64>> {
        self.running.front().map(|first| first.range.clone())
    }

    /// The end of the last range.
    pub(crate) fn end(&self) -> Option<u64> {
        self.running.back().map(|last| last.range.end)
    }

    /// Starts the task of a further range. `memory` is kept until the reader has passed it.
    pub(crate) fn push(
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
    pub(crate) async fn next_item(&mut self) -> Option<T> {
        loop {
            let neighbours = self.running.iter().filter_map(|running| Some(running.sample()?.took));
            let mut times: Vec<_> = neighbours.chain(self.last_took).collect();
            times.sort_unstable();
            if let Some(usual) = times.get(times.len() / 2) {
                for running in self.running.iter_mut().filter(|running| !running.has_lagged) {
                    running.has_lagged = running.began.elapsed() > *usual * LAG_FACTOR + LAG_CHECK_EVERY;
                    if running.has_lagged {
                        running.read.lags.notify_one();
                    }
                }
            }
            let first = self.running.front_mut()?;
            if let Ok(item) = timeout(LAG_CHECK_EVERY, first.items.recv()).await {
                return item;
            }
        }
    }

    /// Removes the first range, which the reader has passed.
    pub(crate) fn pop(&mut self) -> Option<Sample> {
        let sample = self.running.pop_front()?.sample()?;
        self.last_took = Some(sample.took);
        Some(sample)
    }
}
