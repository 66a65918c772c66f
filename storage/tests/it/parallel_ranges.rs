//! A slow body continues in ranges. The source takes 100 ms to answer, and gives each connection ten units a second.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage::parallel_ranges::{ByteStream, ParallelRanges, RangeSource};
use roadstead_storage::testing::sample::Sample;
use tokio::time::{Instant, sleep};

const UNIT: u64 = 1024;
const SIZE: u64 = 640 * UNIT + 5;
const PIECE: usize = 100;
const PIECE_TIME: Duration = Duration::from_millis(10);
const LONG_WAIT: Duration = Duration::from_secs(20);
/// What one connection takes.
const ALONE: Duration = Duration::from_secs(66);

#[derive(Clone, Copy, Debug)]
enum Answer {
    Whole,
    Refused,
    Cut,
    Silent,
    Late,
    TimedOut,
}

struct Source {
    bytes: Bytes,
    /// By the number of the request.
    answer: fn(usize) -> Answer,
    requests: Mutex<Vec<Range<u64>>>,
}

impl Source {
    fn new(answer: fn(usize) -> Answer) -> Arc<Self> {
        Arc::new(Self { bytes: Sample::new(SIZE as usize, 1).bytes, answer, requests: Mutex::default() })
    }

    fn body(&self, range: Range<u64>) -> ByteStream<()> {
        let pieces: Vec<_> =
            self.bytes[range.start as usize..range.end as usize].chunks(PIECE).map(Bytes::copy_from_slice).collect();
        let paced = |piece: Bytes| async move {
            sleep(PIECE_TIME).await;
            Ok(piece)
        };
        stream::iter(pieces).then(paced).boxed()
    }

    fn split(self: &Arc<Self>, ranges: &ParallelRanges, name: &str) -> ByteStream<()> {
        ranges.split(self.body(0..SIZE), 0..SIZE, name, Arc::clone(self) as _)
    }

    /// Reads everything, and returns how long that took.
    async fn read(self: &Arc<Self>) -> Duration {
        let began = Instant::now();
        let pieces: Vec<_> = self.split(&ParallelRanges::new(UNIT), "").try_collect().await.unwrap();
        assert!(pieces.concat() == self.bytes);
        began.elapsed()
    }

    fn requests(&self) -> Vec<Range<u64>> {
        self.requests.lock().unwrap().clone()
    }
}

#[async_trait]
impl RangeSource<()> for Source {
    async fn open(&self, range: Range<u64>) -> Result<ByteStream<()>, ()> {
        let answer = (self.answer)(self.requests().len());
        self.requests.lock().unwrap().push(range.clone());
        let is_slow = matches!(answer, Answer::Late | Answer::TimedOut);
        sleep(if is_slow { LONG_WAIT } else { Duration::from_millis(100) }).await;
        match answer {
            Answer::Whole | Answer::Late => Ok(self.body(range)),
            Answer::Refused | Answer::TimedOut => Err(()),
            Answer::Cut => Ok(self.body(range).take(3).chain(stream::iter([Err(())])).boxed()),
            Answer::Silent => Ok(self.body(range).take(3).chain(stream::pending()).boxed()),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_body_arrives_many_times_as_fast_and_no_range_is_requested_twice() {
    let source = Source::new(|_| Answer::Whole);
    assert!(source.read().await < ALONE / 10);
    assert!(source.requests().windows(2).all(|pair| pair[0].end == pair[1].start));
}

#[tokio::test(start_paused = true)]
async fn a_range_that_lags_or_breaks_off_is_requested_again() {
    let source = Source::new(|number| match number {
        20 => Answer::Silent,
        60 => Answer::Cut,
        100 => Answer::Refused,
        _ => Answer::Whole,
    });
    assert!(tokio::time::timeout(ALONE / 6, source.read()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_source_that_refuses_ranges_is_as_fast_as_without_them() {
    let source = Source::new(|_| Answer::Refused);
    assert!(source.read().await < ALONE);
    assert!(source.requests().len() <= 24, "three attempts for each range of the first window");
}

#[tokio::test(start_paused = true)]
async fn a_source_that_fails_later_ends_the_body_with_an_error() {
    let source = Source::new(|number| if number < 20 { Answer::Whole } else { Answer::Refused });
    assert!(source.split(&ParallelRanges::new(UNIT), "").try_collect::<Vec<_>>().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_becomes_slow_gets_the_rest_by_one_connection() {
    let source = Source::new(|_| Answer::Whole);
    let mut body = source.split(&ParallelRanges::new(UNIT), "");
    let mut read = 0;
    while let Some(piece) = body.try_next().await.unwrap() {
        read += piece.len() as u64;
        if read > SIZE / 10 {
            sleep(3 * PIECE_TIME * piece.len().div_ceil(PIECE) as u32).await;
        }
    }
    let last = source.requests().pop().unwrap();
    assert!(read == SIZE && last.start < SIZE / 2, "{last:?}");
}

#[tokio::test(start_paused = true)]
async fn readers_that_stall_keep_a_limited_number_of_ranges_for_each_source_and_in_all() {
    let ranges = ParallelRanges::new(UNIT);
    let mut stalled = Vec::new();
    for (name, units) in [("a", 64), ("b", 64), ("c", 0)] {
        let source = Source::new(|_| Answer::Whole);
        for _ in 0..4 {
            let mut body = source.split(&ranges, name);
            body.by_ref().take(20).count().await;
            stalled.push(body);
        }
        assert_eq!(source.requests().iter().map(|range| range.end - range.start).sum::<u64>(), units * UNIT);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_overtakes_all_ranges_is_kept() {
    let source = Source::new(|_| Answer::Late);
    assert!(source.read().await < ALONE);
    assert_eq!(source.requests().len(), 8);
}

#[tokio::test(start_paused = true)]
async fn a_source_that_falls_silent_costs_one_timeout() {
    let source = Source::new(|number| if number < 20 { Answer::Whole } else { Answer::TimedOut });
    let began = Instant::now();
    assert!(source.split(&ParallelRanges::new(UNIT), "").try_collect::<Vec<_>>().await.is_err());
    assert!(began.elapsed() < 2 * LONG_WAIT);
}
