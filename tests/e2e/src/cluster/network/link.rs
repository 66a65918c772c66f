//! The state of one direction between two processes, and its effect on the bytes.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// The minimum time until TCP detects a loss and retransmits.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// How much is read at a time: a few packets, so that losses affect many chunks.
const CHUNK: usize = 16 * 1024;
/// How many chunks are in transit at once, about as much as socket buffers hold.
const CHUNKS_IN_TRANSIT: usize = 64;

/// The state of one direction. By default there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkState {
    /// No bytes pass. What is sent in the meantime arrives once they pass again, as with TCP; so does the end of a
    /// connection.
    pub(crate) blocked: bool,
    /// The delay of every chunk.
    pub(crate) delay: Duration,
    /// The percentage of chunks that are lost and sent again, which delays them and all later ones.
    pub(crate) lost_percent: u8,
    /// The bandwidth limit.
    pub(crate) bytes_per_second: Option<u64>,
}

/// Copies bytes from one end to the other until the stream ends. `seed` determines which chunks are lost.
pub(super) async fn copy_with_faults(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    link: watch::Receiver<LinkState>,
    seed: u64,
) -> io::Result<()> {
    let (transit, mut in_transit) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_IN_TRANSIT);
    let sender_link = link.clone();
    let read = async move {
        let mut losses = LossSequence(seed);
        loop {
            let mut chunk = vec![0; CHUNK];
            let length = from.read(&mut chunk).await?;
            if length == 0 {
                return Ok(());
            }
            chunk.truncate(length);
            let LinkState { delay, lost_percent, .. } = *sender_link.borrow();
            let lost = if losses.next_percent() < lost_percent { RETRANSMISSION } else { Duration::ZERO };
            if transit.send((Instant::now() + delay + lost, chunk)).await.is_err() {
                // The other direction has ended and reports the reason.
                return Ok(());
            }
        }
    };
    let write = async move {
        let mut link = link;
        let mut link_free_at = Instant::now();
        while let Some((due, chunk)) = in_transit.recv().await {
            sleep_until(due).await;
            if let Some(rate) = link.borrow().bytes_per_second {
                link_free_at =
                    link_free_at.max(Instant::now()) + Duration::from_secs_f64(chunk.len() as f64 / rate as f64);
            }
            sleep_until(link_free_at).await;
            wait_until_open(&mut link).await?;
            to.write_all(&chunk).await?;
        }
        wait_until_open(&mut link).await?;
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(|_| ())
}

async fn wait_until_open(link: &mut watch::Receiver<LinkState>) -> io::Result<()> {
    let opened = link.wait_for(|link| !link.blocked).await;
    opened.map(|_| ()).map_err(|_| io::Error::other("the network was closed"))
}

/// A pseudo-random sequence that is the same in every run.
struct LossSequence(u64);

impl LossSequence {
    fn next_percent(&mut self) -> u8 {
        // Knuth's constants. The high bits have the best quality.
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        u8::try_from((self.0 >> 33) % 100).expect("below a hundred")
    }
}
