//! A search of the audit log that takes many requests. It shows its progress, and Ctrl-C ends it.

use std::pin::Pin;

use crate::error::{ClientError, Result};
use crate::output::{ProgressLine, cell};

/// Runs the requests of one search. From the first request on, Ctrl-C no longer ends the process, so that the command
/// can print what it has found.
pub(crate) struct AuditSearch {
    line: ProgressLine,
    interrupt: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl AuditSearch {
    pub(crate) fn new() -> Self {
        let interrupt = async {
            // Without a handler, Ctrl-C ends the process as usual.
            if tokio::signal::ctrl_c().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        Self { line: ProgressLine::new(), interrupt: Box::pin(interrupt) }
    }

    /// Waits for the next request of a search that has got back to the time `reached`. An error ends the search.
    pub(crate) async fn request<T, E: Into<anyhow::Error>>(
        &mut self,
        reached: Option<&str>,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T> {
        let position = reached.map(|time| format!(", back to {}", cell(time))).unwrap_or_default();
        self.line.show(0, 0, format!("Searching the audit log{position} (Ctrl-C stops)"));

        tokio::select! {
            biased;
            () = &mut self.interrupt => Err(ClientError::SearchInterrupted.into()),
            response = request => response.map_err(Into::into),
        }
    }

    /// Removes the progress line.
    pub(crate) fn end(self) {
        self.line.end();
    }
}
