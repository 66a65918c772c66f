//! Responses that are too long to hold in memory. Each part is computed when the client has taken the one before it.
//!
//! The status is sent before a failure can be known. An export that fails therefore breaks its connection, so that no
//! client takes it for complete. A proxy may hide that, so it first says so in a last line.

use std::io;

use axum::body::Body;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future};
use roadstead_api::endpoints::{JSON_LINES, Lines};
use roadstead_api::{AuditEvent, ExportFormat, Usage, csv};
use roadstead_proto::offload::offload;
use roadstead_records::audit::export;
use roadstead_records::audit::read::{AuditError, EventStream};
use tracing::warn;

use super::{CsvExport as _, Reply};

const ENDED: &str = "the server is stopping, or your access has ended";

/// The export is aborted when `end` completes.
pub(crate) fn audit_events(
    events: EventStream,
    format: ExportFormat,
    end: impl Future<Output = ()> + Send + 'static,
) -> Reply<Lines<AuditEvent>> {
    let lines = events.and_then(move |batch| async move {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        offload(move || export::lines(format, &batch)).await.map_err(AuditError::from)
    });
    let head = stream::iter([Ok(export::head(format).into())]);
    let parts = head.chain(lines).map_err(|error| error.to_string());

    let media_type = if format == ExportFormat::Csv { csv::MEDIA_TYPE } else { JSON_LINES };
    let parts = aborting(parts.boxed(), end, move |message| export::failure(format, message));
    Reply::new(Body::from_stream(parts), media_type)
}

/// The export is aborted when `end` completes. An error of `pages` is its reason.
pub(crate) fn usage(
    pages: BoxStream<'static, Result<Vec<Usage>, String>>,
    end: impl Future<Output = ()> + Send + 'static,
) -> Reply<Vec<Usage>> {
    let head = Vec::<Usage>::new().export();
    let head_length = head.len();
    let lines = pages.map_ok(move |rows| rows.export().into_bytes().split_off(head_length));
    let parts = stream::iter([Ok(head.into_bytes())]).chain(lines);

    let parts = aborting(parts.boxed(), end, |message| csv::line(&[&message]));
    Reply::new(Body::from_stream(parts), csv::MEDIA_TYPE)
}

/// Passes on `parts`. After their first error, or at `end`, it sends `last_line` and fails.
fn aborting(
    parts: BoxStream<'static, Result<Vec<u8>, String>>,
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
