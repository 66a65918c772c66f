//! A hash of everything that the code logs during a run, including packets and raft steps. Two runs with the same hash
//! behaved identically.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_proto::image::digest::encode_hex;
use sha2::{Digest as _, Sha256};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt as _;

/// The log filter: turmoil's packets, and the debug output of our code and of raft.
const LOG_FILTER: &str = "debug,turmoil=trace,h2=info,hyper=info,tower=info";

/// The trace of the run in this process.
#[derive(Clone)]
pub(crate) struct Trace(Arc<Mutex<Sink>>);

struct Sink {
    hash: Sha256,
    lines: u64,
    file: Option<BufWriter<File>>,
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:.3}", turmoil::sim_elapsed().unwrap_or_default().as_secs_f64())
    }
}

impl Trace {
    /// Starts to trace, also into `file` if there is one.
    pub(crate) fn begin(file: Option<&Path>) -> io::Result<Self> {
        let file = file.map(File::create).transpose()?.map(BufWriter::new);
        let trace = Self(Arc::new(Mutex::new(Sink { hash: Sha256::new(), lines: 0, file })));
        let writer = trace.clone();
        let filter: Targets =
            std::env::var("SIM_TRACE").as_deref().unwrap_or(LOG_FILTER).parse().map_err(io::Error::other)?;
        let lines = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .with_timer(SimulatedTime)
            .with_writer(move || writer.clone());
        let subscriber = tracing_subscriber::registry().with(filter).with(lines);
        tracing::subscriber::set_global_default(subscriber).map_err(io::Error::other)?;
        Ok(trace)
    }

    /// The hash, and the number of lines in it.
    pub(crate) fn end(&self) -> (String, u64) {
        let mut sink = self.0.lock();
        if let Some(file) = &mut sink.file {
            let _ = file.flush();
        }
        (encode_hex(&sink.hash.clone().finalize()[..8]), sink.lines)
    }
}

impl Write for Trace {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut sink = self.0.lock();
        sink.hash.update(bytes);
        sink.lines += 1;
        if let Some(file) = &mut sink.file {
            file.write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
