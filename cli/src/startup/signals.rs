//! SIGTERM and SIGINT: the first one starts a graceful shutdown, the second one exits at once.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Shells report 128 plus the signal number for a process that was ended by a signal.
const ENDED_BY_SIGNAL: i32 = 128;

/// Cancels `shutdown` on the first signal and ends the process on the second.
pub(crate) fn watch(shutdown: CancellationToken) -> io::Result<()> {
    let mut signals =
        Signals { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? };

    tokio::spawn(async move {
        let (name, _) = signals.next().await;
        tracing::info!(
            signal = name,
            "shutting down: waiting for running requests; send a second signal to exit immediately"
        );
        shutdown.cancel();

        let (name, number) = signals.next().await;
        tracing::warn!(signal = name, "exiting immediately: running pulls are aborted");
        std::process::exit(ENDED_BY_SIGNAL + number);
    });
    Ok(())
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Waits for the next signal. Returns its name and number.
    async fn next(&mut self) -> (&'static str, i32) {
        tokio::select! {
            _ = self.terminate.recv() => ("SIGTERM", SignalKind::terminate().as_raw_value()),
            _ = self.interrupt.recv() => ("SIGINT", SignalKind::interrupt().as_raw_value()),
        }
    }
}
