//! Tests whether a host delivers more in total if more connections are opened.
//!
//! A test (probe) runs alongside a download. It requests the object's last bytes on extra connections, and discards
//! them. If the link is saturated, the download slows down by as much as the probe receives, so the total speed stays
//! the same. A probe is cheaper than just trying parallel ranges, because a switch to ranges closes the download's
//! response and wastes all its bytes in flight.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::host::{BlobHost, REMEMBERED_FOR, Speeds, ThroughputMark};
use super::plateau::Plateau;
use roadstead_storage::read_ahead::{RangeSource, speed};

/// A download may send extra range requests to test whether more connections are faster. Together they may read at most
/// the download's size divided by this number.
const PART_OF_A_DOWNLOAD: u64 = 60;
/// A download may waste only a limited number of bytes on speed tests and on switching to parallel ranges. It may
/// exceed that limit if ranges are expected to save more than this time.
const LARGE_SAVING: Duration = Duration::from_secs(3);
/// The threshold for a successful speed test. Each extra connection must add at least this fraction of the original
/// connection's speed to the host's total speed.
const GAIN: f64 = 0.5;

/// The probes of one download: extra range requests that test whether more connections are faster.
#[derive(Debug)]
pub(super) struct Probes {
    end: u64,
    /// The fewest bytes that a test connection must read for its speed to be measured.
    smallest: u64,
    /// How many more bytes the speed tests of this download may read. The number is limited because those bytes are
    /// discarded, and have to be downloaded again later.
    budget: u64,
    /// The task of the running speed test (probe), and the speeds that were measured before it started.
    pub(super) running: Option<(AbortOnDropHandle<Option<()>>, Plateau)>,
}

impl Probes {
    pub(super) fn new(download: &Range<u64>, smallest: u64) -> Self {
        let budget = (download.end - download.start) / PART_OF_A_DOWNLOAD;
        Self { end: download.end, smallest, budget, running: None }
    }

    /// Whether it is worth wasting `bytes` for the chance to finish `saved_seconds` earlier.
    fn can_afford(&self, bytes: u64, saved_seconds: f64) -> bool {
        bytes <= self.budget || saved_seconds > LARGE_SAVING.as_secs_f64()
    }

    /// Starts a probe, unless the host allows no more connections, or a meaningful probe would cost too much. `bursts`
    /// belongs to the download's own connection, which still has `rest` bytes to read.
    pub(super) fn start<E: Send + 'static>(
        &mut self,
        host: &Arc<BlobHost>,
        source: &Arc<dyn RangeSource<E>>,
        plateau: Plateau,
        bursts: watch::Receiver<ThroughputMark>,
        rest: u64,
    ) {
        let Plateau { speeds, ramp, host_before } = plateau;
        let seconds_left = rest as f64 / speeds.own;
        let wanted = self.smallest.max((speeds.own * ramp.as_secs_f64()) as u64);
        // A smaller probe than this would end during TCP slow start. It also serves as an estimate of the bytes in
        // flight, which a switch to parallel ranges would waste.
        let least = self.smallest.max(wanted / 3);

        if let Some(before) = host_before {
            // The host was faster earlier in this download, so the link has spare capacity. No probe is run, because
            // packet loss would distort it. Instead, the host is briefly marked as gaining from parallel ranges, and
            // the ranges themselves show whether that is true.
            if self.can_afford(least, seconds_left * (1.0 - speeds.host / before)) {
                host.record_gain(Speeds { host: before.min(2.0 * speeds.host), ..speeds }, 5 * ramp);
            }
            return;
        }

        // The probe adds about 50 % to the host's current connections, so that the effect stands out from the normal
        // fluctuation of the total speed.
        let connections = (speeds.host / speeds.own / 2.0).round().max(1.0) as u64;
        let bytes = (self.budget / connections).clamp(least, wanted).min(rest);
        if !self.can_afford(bytes * connections, seconds_left / 2.0) {
            return;
        }
        let Some(speed_ups) = host.begin_probe(connections as usize) else { return };
        self.budget = self.budget.saturating_sub(bytes * connections);

        let probe = Probe { host: Arc::clone(host), range: self.end - bytes..self.end, connections, bursts };
        let source = Arc::clone(source);
        let task = tokio::spawn(async move {
            let transfer = speed_ups[0].run(probe.read(&*source)).await??;
            drop(speed_ups);
            probe.evaluate(transfer, speeds).await
        });
        self.running = Some((AbortOnDropHandle::new(task), plateau));
    }
}

/// Reads `range` on each of `connections` new connections, and observes the effect on the host's total speed.
struct Probe {
    host: Arc<BlobHost>,
    range: Range<u64>,
    connections: u64,
    bursts: watch::Receiver<ThroughputMark>,
}

/// What the connections of a probe received.
struct Transfer {
    /// The start of the download's last burst before the probe's first byte.
    start: ThroughputMark,
    bytes: u64,
    /// In bytes per second.
    speed: f64,
}

impl Probe {
    async fn read<E: Send>(&self, source: &dyn RangeSource<E>) -> Option<Transfer> {
        let expected = self.connections * (self.range.end - self.range.start);
        let bodies = (0..self.connections).map(|_| stream::once(source.open(self.range.clone())).try_flatten().boxed());
        let mut pieces = stream::select_all(bodies);

        let mut start = None;
        let mut bytes = 0;
        let mut untimed = 0;
        let mut timed_since = Instant::now();
        while let Some(piece) = pieces.try_next().await.ok()?
            && bytes < expected
        {
            start.get_or_insert_with(|| *self.bursts.borrow());
            // The first eighth of the bytes is not timed, because it mostly arrives during TCP slow start.
            if bytes <= expected / 8 {
                untimed = bytes;
                timed_since = Instant::now();
            }
            self.host.count(piece.len());
            bytes += piece.len() as u64;
        }

        Some(Transfer { start: start?, bytes, speed: speed(bytes - untimed, timed_since) })
    }

    /// Records a gain if the probe was fast, and did not take its speed from the host's other connections.
    async fn evaluate(mut self, transfer: Transfer, before: Speeds) -> Option<()> {
        self.bursts.mark_unchanged();
        self.bursts.changed().await.ok()?;
        let end = *self.bursts.borrow();

        let without_probe = before.host * (end.at - transfer.start.at).as_secs_f64();
        let extra_bytes = end.bytes_since(transfer.start) as f64 - without_probe;
        // Anything beyond the probe's own bytes came from other connections, for example after a lost packet.
        let extra_share = (extra_bytes / transfer.bytes as f64).min(1.0);

        // A probe that fits into one burst seems arbitrarily fast, but its connections are throttled like any other.
        let full_speed = self.connections as f64 * before.own;
        let added = extra_share * transfer.speed.min(full_speed);
        if added < GAIN * full_speed {
            return None;
        }

        self.host.record_gain(Speeds { host: before.host + added, ..before }, REMEMBERED_FOR);
        Some(())
    }
}
