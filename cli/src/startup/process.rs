//! Sets up the tokio runtime, logging and trace export for `serve`, `gateway` and `node`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_base::telemetry::otlp::TraceExport;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

use super::signals;
use crate::settings::log_format::LogFormat;

/// How long the runtime waits at shutdown for background tasks that are still running, before the process exits anyway.
/// Everything has been saved by then, and a DNS lookup that hangs must not delay a restart.
const LAST_WORK: Duration = Duration::from_millis(200);

/// Raises the soft limit on open files to the hard limit, because each connection needs a file descriptor. The usual
/// soft limit of 1,024 only protects programs that use `select`.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    // A failure is ignored: the server also works with the current limit, but can keep fewer connections open.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Turns off transparent huge pages, which mimalloc requests. A huge page stays resident while any part of it is in
/// use. With huge pages, a constantly changing blob cache would therefore take four times the memory.
fn disable_huge_pages() {
    // An error is ignored: either the kernel has no huge pages, or the process merely uses more memory.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Sets up logging and the tokio runtime, and then runs a server until it ends. The closure `role` starts that server.
/// The first SIGTERM or SIGINT cancels the `CancellationToken` that is passed to `role`.
pub(crate) fn run<F: Future<Output = Result<()>>>(
    name: &'static str,
    log_format: LogFormat,
    role: impl FnOnce(CancellationToken) -> F,
) -> Result<()> {
    roadstead_base::telemetry::init_tracing(log_format.into());
    raise_open_files();
    disable_huge_pages();

    let refused = "cannot set up the process";
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context(refused)?;
    let traces = runtime.block_on(async { TraceExport::start(name) })?;
    let ended = runtime.block_on(async {
        let shutdown = CancellationToken::new();
        signals::watch(shutdown.clone()).context(refused)?;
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
