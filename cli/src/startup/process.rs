//! Runs a role with its runtime, its log and the export of its traces.

use std::io;
use std::time::Duration;

use roadstead_base::telemetry::trace_export::{TraceExport, TraceExportError};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

use super::signals;
use crate::settings::log_format::LogFormat;

/// How long abandoned background work may delay the end of the process.
const LAST_WORK: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProcessError {
    /// The operating system refused a resource that every process needs.
    #[error("the process cannot be set up")]
    System(#[from] io::Error),
    #[error(transparent)]
    Traces(#[from] TraceExportError),
}

/// Raises the soft limit of open files: each connection needs one. The usual default of 1,024 exists for programs that
/// use `select`.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the old limit stays, and connections are closed earlier.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// mimalloc asks for transparent huge pages. Each stays resident while a part of it is in use, and blobs that replace each other then
/// take four times the memory.
fn disable_huge_pages() {
    // If this fails, the kernel has no huge pages, or the process only uses more memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Runs a role until it ends. The first signal cancels its token.
pub(crate) fn run<F, E>(
    name: &'static str,
    log_format: LogFormat,
    role: impl FnOnce(CancellationToken) -> F,
) -> Result<(), E>
where
    F: Future<Output = Result<(), E>>,
    E: From<ProcessError>,
{
    roadstead_base::telemetry::init_tracing(log_format.into());
    raise_open_files();
    disable_huge_pages();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(ProcessError::from)?;
    let traces = runtime.block_on(async { TraceExport::start(name) }).map_err(ProcessError::from)?;
    let ended = runtime.block_on(async {
        let shutdown = CancellationToken::new();
        signals::watch(shutdown.clone()).map_err(ProcessError::from)?;
        role(shutdown).await
    });
    traces.inspect(|traces| traces.end());
    runtime.shutdown_timeout(LAST_WORK);
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_files_may_be_open_as_the_system_allows() {
        let limit = getrlimit(Resource::Nofile);
        let lower = limit.maximum.map(|maximum| maximum - 1);
        setrlimit(Resource::Nofile, Rlimit { current: lower, ..limit }).unwrap();
        raise_open_files();
        assert_eq!(getrlimit(Resource::Nofile).current, limit.maximum);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_process_gets_no_huge_pages() {
        disable_huge_pages();
        assert!(std::fs::read_to_string("/proc/self/status").unwrap().contains("THP_enabled:\t0"));
    }
}
