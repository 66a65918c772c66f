//! Streams the whole metadata as a snapshot file.

use std::io;

use futures::Stream;

use super::snapshot::Export;
use crate::blocking::blocking;
use crate::store::state::StateView;

/// Streams the metadata in `view` in the format of a raft snapshot file. Nothing is written to disk. A slow consumer
/// does not block writes, but it keeps the database pages of `view` from being reused.
pub(crate) fn pieces(view: StateView) -> impl Stream<Item = io::Result<Vec<u8>>> + Send {
    let export = move || Export::new(view);
    futures::stream::try_unfold(ExportState::Pending(export), |state| async move {
        let step = blocking(move || {
            let mut export = match state {
                ExportState::Pending(export) => export()?,
                ExportState::Started(export) => export,
            };
            Ok(export.next_piece()?.map(|data| (data, export)))
        });
        Ok(step.await?.map(|(data, export)| (data, ExportState::Started(export))))
    })
}

enum ExportState<F> {
    Pending(F),
    Started(Box<Export>),
}
