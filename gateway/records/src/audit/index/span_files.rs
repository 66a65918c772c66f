//! The files of the audit log on which the index of a span depends.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_storage::error::StorageError;
use roadstead_storage::object::{IndexSpan, SegmentFolder, SegmentKind, SegmentName, Segments};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::audit::replay::REACH;
use crate::audit::spool::{LATE_LINES, first_record_at};

/// How long before or after a span a file can begin whose records decide about the span's pulls.
pub(super) const MARGIN: Duration = REACH.saturating_add(LATE_LINES);

fn is_within(span: IndexSpan, name: &SegmentName) -> bool {
    name.folder().kind() == SegmentKind::Pulls && (span.start()..span.end()).contains(&name.folder().start())
}

pub(super) fn depends_on(span: IndexSpan, name: &SegmentName) -> bool {
    let with_margins = span.start().before(MARGIN)..span.end().after(MARGIN);
    let is_near = first_record_at(name).is_some_and(|at| with_margins.contains(&at));
    is_within(span, name) || (is_near && name.folder().kind() == SegmentKind::Pulls)
}

/// The fingerprint of the stored files on which a span depends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listing {
    /// The number of files within the span itself.
    pub(super) files: usize,
    hash: String,
}

impl Listing {
    pub(super) async fn of(segments: &Segments, span: IndexSpan) -> Result<Self, StorageError> {
        let folder = |at| SegmentFolder::of(SegmentKind::Pulls, at);
        let own = async {
            if span.is_day() {
                segments.of_day(span.day()).await
            } else {
                segments.in_folder(folder(span.start())).await
            }
        };
        let before = segments.in_folder(folder(span.start().before(MARGIN)));
        let after = segments.in_folder(folder(span.end()));
        let (before, own, after) = futures::try_join!(before, own, after)?;

        let files = own.iter().filter(|file| is_within(span, &file.name)).count();
        let relevant = before.iter().chain(&own).chain(&after).filter(|file| depends_on(span, &file.name));
        let text: String = relevant
            .map(|file| format!("{} {} {}\n", file.name, file.size, file.e_tag.as_deref().unwrap_or_default()))
            .collect();
        Ok(Self { files, hash: Digest::sha256(text.as_bytes()).hex() })
    }
}

/// Discards the indexes that lack a file. Call it after the file was uploaded, and keep the file until it has succeeded.
pub(in crate::audit) async fn invalidate(segments: &Segments, name: &SegmentName) -> Result<(), StorageError> {
    if name.folder().kind() != SegmentKind::Pulls {
        return Ok(());
    }

    let indexes = segments.indexes();
    let at = first_record_at(name).unwrap_or(name.folder().start());
    for day in BTreeSet::from([at.before(MARGIN), at.after(MARGIN)].map(Day::of)) {
        let stored = match indexes.of_day(day).await {
            // If the bucket's policy excludes the indexes, none are built or used. That must not stop the uploads.
            Err(StorageError::Rejected { .. }) => return Ok(()),
            listed => listed?,
        };
        for index in stored.into_iter().filter(|index| depends_on(index.name.span, name)) {
            match indexes.discard(index.name).await {
                // A retry would fail too, and keep all later files from being uploaded.
                Err(error @ StorageError::Rejected { .. }) => warn!(
                    name = %index.name,
                    %error,
                    "an outdated index of the audit log can be neither deleted nor changed, so searches may miss \
                     records: delete that day's folder in audit-index/, and let the gateways write there"
                ),
                discarded => discarded?,
            }
        }
    }
    Ok(())
}
