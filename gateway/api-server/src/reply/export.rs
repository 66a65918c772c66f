//! Responses that are too long to hold in memory. Each part is computed when the client has taken the one before it.
//!
//! The status is sent before a failure can be known. An export that fails therefore breaks its connection, so that no
//! client takes it for complete. A proxy may hide that, so it first says so in a last line.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future};
use roadstead_api::endpoints::{JSON_LINES, Lines};
use roadstead_api::{AuditEvent, EventKind, ExportFormat, RecordBody, csv};
use roadstead_proto::offload::offload;
use roadstead_records::audit::export;
use roadstead_records::audit::read::{AuditError, EventStream};
use tokio::time::timeout;
use tracing::warn;

use super::{CsvExport, Reply};

/// Whole lines. An error is the reason why the export is incomplete.
type Parts = BoxStream<'static, Result<Vec<u8>, String>>;

const ENDED: &str = "the server is stopping, or your access has ended";

/// The longest silence in an export. Proxies commonly close a connection that is idle for 30 or 60 seconds.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(20);

/// If `marks_end`, a last line follows the events. The export is aborted when `end` completes.
pub(crate) fn audit_events(
    events: EventStream,
    format: ExportFormat,
    marks_end: bool,
    end: impl Future<Output = ()> + Send + 'static,
) -> Reply<Lines<AuditEvent>> {
    let has_gap = Arc::new(AtomicBool::new(false));
    let found_gap = Arc::clone(&has_gap);
    let events = events.inspect_ok(move |batch| {
        found_gap.fetch_or(batch.iter().any(is_loss), Ordering::Relaxed);
    });
    let last_line = async move {
        let line = if has_gap.load(Ordering::Relaxed) { format.end_with_gaps_line() } else { format.end_line() };
        Ok(if marks_end { line.into_bytes() } else { Vec::new() })
    };

    let lines = events.and_then(move |batch| async move {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        offload(move || export::lines(format, &batch)).await.map_err(AuditError::from)
    });
    let head = stream::iter([Ok(export::head(format).into())]);
    let parts = head.chain(lines).chain(stream::once(last_line)).map_err(|error| error.to_string());
    let parts = kept_alive(parts.boxed(), move || format.keep_alive_line());

    let media_type = if format == ExportFormat::Csv { csv::MEDIA_TYPE } else { JSON_LINES };
    let parts = aborting(parts, end, move |message| format.error_line(message));
    Reply::new(Body::from_stream(parts), media_type)
}

/// Joins the pages of a report into one CSV file. The export is aborted when `end` completes. An error of `pages` is its
/// reason.
pub(crate) fn csv_pages<R: CsvExport + Default + 'static>(
    pages: BoxStream<'static, Result<R, String>>,
    end: impl Future<Output = ()> + Send + 'static,
) -> Reply<R> {
    let head = R::default().export();
    let head_length = head.len();
    let lines = pages.map_ok(move |rows| rows.export().into_bytes().split_off(head_length));
    let parts = stream::iter([Ok(head.into_bytes())]).chain(lines);

    let parts = aborting(parts.boxed(), end, |message| csv::line(&[&message]));
    Reply::new(Body::from_stream(parts), csv::MEDIA_TYPE)
}

/// Whether an event says that records were lost. A gap that names an object only says on which day the log begins.
fn is_loss(event: &AuditEvent) -> bool {
    event.kind == EventKind::Gap
        && matches!(&event.first().body, RecordBody::Change(change) if change.object.name.is_none())
}

/// Passes on `parts`, and fills each long silence with a `line`.
fn kept_alive(parts: Parts, line: impl Fn() -> String + Copy + Send + 'static) -> Parts {
    let parts = parts.try_filter(|part| future::ready(!part.is_empty())).boxed();
    let filled = stream::unfold(parts, move |mut parts| async move {
        let part = match timeout(KEEP_ALIVE_AFTER, parts.next()).await {
            Ok(part) => part?,
            Err(_) => Ok(line().into_bytes()),
        };
        Some((part, parts))
    });
    filled.boxed()
}

/// Passes on `parts`. After their first error, or at `end`, it sends `last_line` and fails.
fn aborting(
    parts: Parts,
    end: impl Future<Output = ()> + Send + 'static,
    last_line: impl Fn(&str) -> String + Send + 'static,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let until_failure = stream::try_unfold((parts, Box::pin(end)), |(mut parts, mut end)| async move {
        let part = tokio::select! {
            biased;
            () = &mut end => Err(ENDED.to_owned()),
            part = parts.try_next() => part,
        };
        Ok::<_, String>(part?.map(|part| (part, (parts, end))))
    });

    until_failure.try_filter(|part| future::ready(!part.is_empty())).flat_map(move |part| match part {
        Ok(part) => stream::iter([Ok(Bytes::from(part))]).boxed(),
        Err(reason) => {
            warn!(reason, "an export was aborted");
            let line = last_line(&format!("This export is incomplete, because {reason}."));
            let failure = async move {
                // The HTTP server sends what it has buffered while it waits.
                tokio::task::yield_now().await;
                Err(io::Error::other(reason))
            };
            stream::iter([Ok(Bytes::from(line))]).chain(stream::once(failure)).boxed()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn sent(parts: Vec<Result<&'static str, &'static str>>, is_ended: bool) -> Vec<Option<Bytes>> {
        let parts = stream::iter(parts).map_ok(Vec::from).map_err(String::from);
        let end = async move {
            if !is_ended {
                future::pending::<()>().await;
            }
        };
        aborting(parts.boxed(), end, str::to_owned).map(Result::ok).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_search_that_finds_nothing_for_a_minute_keeps_its_connection_busy() {
        let empty_batches = stream::iter(0..65).then(|_| tokio::time::sleep(Duration::from_secs(1)));
        let parts = empty_batches.map(|()| Ok(Vec::new())).chain(stream::iter([Ok(b"event".to_vec())]));

        let sent: Vec<u8> = kept_alive(parts.boxed(), || "wait ".to_owned()).try_concat().await.unwrap();

        assert_eq!(sent, b"wait wait wait event");
    }

    #[tokio::test]
    async fn an_export_that_cannot_be_completed_says_so_and_fails() {
        let part = |text: &str| Some(Bytes::from(text.to_owned()));
        assert_eq!(sent(vec![Ok("a"), Ok(""), Ok("b")], false).await, [part("a"), part("b")]);

        let failed = sent(vec![Ok("a"), Err("it broke"), Ok("b")], false).await;
        assert_eq!(failed, [part("a"), part("This export is incomplete, because it broke."), None]);

        let ended = sent(vec![Ok("a")], true).await;
        assert_eq!(ended, [part(&format!("This export is incomplete, because {ENDED}.")), None]);
    }
}
