//! A slow body continues in ranges, where that helps. The source takes 100 ms to answer, and gives each connection ten units a second.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::parallel_ranges::{BlobHost, ByteStream, ParallelRanges, RangeSource};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage::testing::sample::Sample;
use tokio::time::{Instant, sleep, sleep_until};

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
    /// How long a connection takes for a piece, by the piece's number in its response.
    piece_time: fn(u32) -> Duration,
    /// How long the link that all connections share takes for a piece.
    link_time: Duration,
    link_busy_until: Arc<Mutex<Instant>>,
    requests: Mutex<Vec<Range<u64>>>,
    /// Each open response has a clone.
    open: Arc<()>,
    most_open: Mutex<usize>,
    readers: usize,
    host: Arc<BlobHost>,
    ranges: Arc<ParallelRanges>,
}

impl Default for Source {
    fn default() -> Self {
        Self {
            bytes: Sample::new(SIZE as usize, 1).bytes,
            answer: |_| Answer::Whole,
            piece_time: |_| PIECE_TIME,
            link_time: Duration::ZERO,
            link_busy_until: Arc::new(Mutex::new(Instant::now())),
            requests: Mutex::default(),
            open: Arc::default(),
            most_open: Mutex::default(),
            readers: 1,
            host: Arc::default(),
            ranges: Arc::new(ParallelRanges::new(UNIT)),
        }
    }
}

impl Source {
    fn new(answer: fn(usize) -> Answer) -> Arc<Self> {
        Arc::new(Self { answer, ..Self::default() })
    }

    fn open_responses(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    fn body(&self, range: Range<u64>) -> ByteStream<()> {
        let pieces: Vec<_> =
            self.bytes[range.start as usize..range.end as usize].chunks(PIECE).map(Bytes::copy_from_slice).collect();
        let Self { piece_time, link_time, .. } = *self;
        let (busy_until, open) = (Arc::clone(&self.link_busy_until), Arc::clone(&self.open));
        let mut most_open = self.most_open.lock().unwrap();
        *most_open = self.open_responses().max(*most_open);
        let paced = move |(number, piece)| {
            let _open = &open;
            let mut busy_until = busy_until.lock().unwrap();
            *busy_until = Instant::now().max(*busy_until) + link_time;
            let due = (Instant::now() + piece_time(number)).max(*busy_until);
            async move {
                sleep_until(due).await;
                Ok(piece)
            }
        };
        stream::iter((0..).zip(pieces)).then(paced).boxed()
    }

    fn split(self: &Arc<Self>) -> ByteStream<()> {
        self.ranges.split(self.body(0..SIZE), 0..SIZE, &self.host, Arc::clone(self) as _)
    }

    /// Reads everything, and returns how long that took.
    async fn read(self: &Arc<Self>) -> Duration {
        let began = Instant::now();
        let pieces: Vec<_> = self.split().try_collect().await.unwrap();
        assert!(pieces.concat() == self.bytes);
        began.elapsed()
    }

    fn requests(&self) -> Vec<Range<u64>> {
        self.requests.lock().unwrap().clone()
    }

    fn requested_bytes(&self) -> u64 {
        self.requests().iter().map(|range| range.end - range.start).sum()
    }

    /// The most responses that were open at once since the last call.
    fn take_most_open(&self) -> usize {
        std::mem::take(&mut self.most_open.lock().unwrap())
    }
}

#[async_trait]
impl RangeSource<()> for Source {
    fn readers(&self) -> usize {
        self.readers
    }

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

fn is_in_order(requests: &[Range<u64>]) -> bool {
    requests.windows(2).all(|pair| pair[0].end == pair[1].start)
}

#[tokio::test(start_paused = true)]
async fn a_slow_body_arrives_many_times_as_fast_and_only_the_first_one_of_a_host_needs_a_probe() {
    let source = Source::new(|_| Answer::Whole);
    assert!(source.read().await < ALONE / 8);
    let requests = std::mem::take(&mut *source.requests.lock().unwrap());
    assert!(requests[0].end == SIZE && is_in_order(&requests[1..]), "{requests:?}");
    assert!(source.read().await < ALONE / 8);
    assert!(is_in_order(&source.requests()));
}

#[tokio::test(start_paused = true)]
async fn on_a_full_link_the_first_responses_deliver_everything() {
    for downloads in [1, 3] {
        let source = Arc::new(Source { link_time: PIECE_TIME, ..Source::default() });
        let times = futures::future::join_all((0..downloads).map(|_| source.read())).await;
        assert!(times.iter().all(|time| *time < (ALONE * downloads).mul_f64(1.02)), "{times:?}");
        assert!(source.requested_bytes() < SIZE / 50 && source.requests().iter().all(|probe| probe.end == SIZE));
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_is_speeding_up_is_left_alone() {
    let piece_time = |number| Duration::from_secs(4).div_f64(f64::from(number + 1));
    let source = Arc::new(Source { piece_time, ..Source::default() });
    source.split().take(100).count().await;
    assert_eq!(source.requests(), []);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_loses_its_speed_is_replaced_although_its_probes_found_no_gain() {
    let piece_time = |number| if number < 2000 { PIECE_TIME / 10 } else { PIECE_TIME };
    let source = Arc::new(Source { piece_time, link_time: PIECE_TIME / 10, ..Source::default() });
    assert!(source.read().await < ALONE / 5);
}

#[tokio::test(start_paused = true)]
async fn all_downloads_from_a_host_share_its_connections_and_their_number_follows_the_link() {
    for (link_time, most) in [(Duration::ZERO, 16), (PIECE_TIME / 2, 5)] {
        let source = Arc::new(Source { link_time, ..Source::default() });
        source.read().await;
        tokio::join!(source.read(), source.read(), source.read());
        let open = source.take_most_open();
        assert!((most / 2..=most + 2).contains(&open), "{open} of {most}, and the next range of each download");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_refusal_the_ranges_end_at_once_and_come_back_with_fewer_connections() {
    let source = Source::new(|_| Answer::Whole);
    assert!(!source.host.give_way(ALONE), "without speed-ups, a refusal has another cause");
    let refusal = async {
        sleep(Duration::from_secs(2)).await;
        assert!(source.take_most_open() > 12);
        assert!(source.host.give_way(ALONE));
        sleep(PIECE_TIME).await;
        assert!(source.open_responses() <= 1);
        source.take_most_open();
    };
    assert!(tokio::join!(source.read(), refusal).0 < ALONE / 4);
    assert!(source.take_most_open() <= 11);
}

#[tokio::test(start_paused = true)]
async fn a_short_rest_stays_on_its_connection_also_where_ranges_help() {
    let source = Source::new(|_| Answer::Whole);
    source.read().await;
    let requests = source.requests().len();
    let short = source.ranges.split(source.body(0..14 * UNIT), 0..14 * UNIT, &source.host, Arc::clone(&source) as _);
    short.count().await;
    assert_eq!(source.requests().len(), requests);
}

#[tokio::test(start_paused = true)]
async fn a_small_body_gets_a_probe_only_if_it_would_take_long() {
    let requests_at = async |piece_time| {
        let source = Arc::new(Source { piece_time, ..Source::default() });
        let small = 0..14 * UNIT;
        source.ranges.split(source.body(small.clone()), small, &source.host, Arc::clone(&source) as _).count().await;
        source.requests().len()
    };
    assert_eq!(requests_at(|_| 2 * PIECE_TIME).await, 0, "it takes 3 s");
    assert!(requests_at(|_| 10 * PIECE_TIME).await > 1, "it would take 14 s, so ranges follow the probe");
}

#[tokio::test(start_paused = true)]
async fn a_download_whose_many_readers_keep_the_gateway_busy_gets_no_ranges() {
    let source = Arc::new(Source { readers: 200, ..Source::default() });
    source.read().await;
    assert_eq!(source.requests(), []);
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
    assert!(source.requests().len() <= 4, "the pause between probes grows");
}

#[tokio::test(start_paused = true)]
async fn a_source_that_fails_later_ends_the_body_with_an_error() {
    let source = Source::new(|number| if number < 20 { Answer::Whole } else { Answer::Refused });
    assert!(source.split().try_collect::<Vec<_>>().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_becomes_slow_gets_only_the_next_range_in_advance() {
    let source = Source::new(|_| Answer::Whole);
    let mut body = source.split();
    let mut read = 0;
    while let Some(piece) = body.try_next().await.unwrap() {
        read += piece.len() as u64;
        if read > SIZE / 10 {
            sleep(3 * PIECE_TIME * piece.len().div_ceil(PIECE) as u32).await;
        }
        assert!(read < SIZE / 2 || source.requests().pop().unwrap().end <= read + 4 * UNIT);
    }
    assert_eq!(read, SIZE);
}

#[tokio::test(start_paused = true)]
async fn readers_that_stall_keep_a_limited_number_of_ranges_for_each_host_and_in_all() {
    let ranges = Arc::new(ParallelRanges::new(UNIT));
    let mut stalled = Vec::new();
    for most in [64, 64, 4] {
        let source = Arc::new(Source { ranges: Arc::clone(&ranges), ..Source::default() });
        source.read().await;
        let mut unread = 0;
        for _ in 0..8 {
            source.requests.lock().unwrap().clear();
            let mut body = source.split();
            body.by_ref().take(20).count().await;
            sleep(LONG_WAIT / 10).await;
            unread += source.requested_bytes();
            stalled.push(body);
        }
        assert!(((most - 4) * UNIT..=most * UNIT).contains(&unread), "{unread} for {most} units");
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_overtakes_all_ranges_is_kept() {
    let source = Source::new(|number| if number == 0 { Answer::Whole } else { Answer::Late });
    assert!(source.read().await < ALONE);
    assert!((2..8).contains(&source.requests().len()));
}

#[tokio::test(start_paused = true)]
async fn a_source_that_falls_silent_costs_one_timeout() {
    let source = Source::new(|number| if number < 20 { Answer::Whole } else { Answer::TimedOut });
    let began = Instant::now();
    assert!(source.split().try_collect::<Vec<_>>().await.is_err());
    assert!(began.elapsed() < 2 * LONG_WAIT);
}

/// A source that sends a burst of pieces at a fixed interval, as a token bucket does. Its average speed is the usual one.
struct BurstySource {
    pieces_per_burst: u32,
    /// Varies the few milliseconds by which each burst is late.
    seed: u32,
}

#[async_trait]
impl RangeSource<()> for BurstySource {
    async fn open(&self, range: Range<u64>) -> Result<ByteStream<()>, ()> {
        let Self { pieces_per_burst, seed } = *self;
        let opened_at = Instant::now();
        let Range { start, end } = range;

        let pieces =
            stream::iter((0..).zip(range.step_by(PIECE))).then(move |(number, offset): (u32, u64)| async move {
                let burst = number / pieces_per_burst;
                let jitter = BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, start, burst)) % 4;
                let within_burst = u64::from(number % pieces_per_burst) / 2;
                let due = PIECE_TIME * pieces_per_burst * burst + Duration::from_millis(jitter + within_burst);
                sleep_until(opened_at + due).await;
                Ok(vec![0; PIECE.min((end - offset) as usize)].into())
            });
        Ok(pieces.boxed())
    }
}

#[tokio::test(start_paused = true)]
async fn ranges_start_promptly_if_the_source_throttles_in_bursts() {
    let layer = 0..64 * UNIT;
    let on_one_connection = ALONE / 10;

    let mut slow = Vec::new();
    for pieces_per_burst in [2, 3, 4, 5, 6, 8, 10, 15, 25] {
        for seed in 0..20 {
            let source = Arc::new(BurstySource { pieces_per_burst, seed });
            let began = Instant::now();
            let body = source.open(layer.clone()).await.unwrap();
            ParallelRanges::new(UNIT).split(body, layer.clone(), &Arc::default(), source).count().await;

            if began.elapsed() > on_one_connection / 2 {
                slow.push((pieces_per_burst, seed, began.elapsed()));
            }
        }
    }
    assert_eq!(slow, []);
}
