//! Streams the whole metadata as a snapshot file.

use std::io;

use futures::Stream;
use roadstead_rpc::pb::admin::v1 as pb;
use tonic::Status;

use crate::blocking::blocking;
use crate::raft::snapshot::Export;
use crate::store::state::View;

/// The snapshot file of `view`, in pieces. Nothing is written to disk. A slow reader delays nothing else; it only keeps
/// the database pages of this view in use.
pub(super) fn pieces(view: View) -> impl Stream<Item = Result<pb::SnapshotPiece, Status>> + Send {
    let export = move || Export::new(view);
    futures::stream::try_unfold(ExportState::Pending(export), |state| async move {
        let step = blocking(move || {
            let mut export = match state {
                ExportState::Pending(export) => export()?,
                ExportState::Started(export) => export,
            };
            Ok(export.next_piece()?.map(|data| (data, export)))
        });
        let step = step.await.map_err(read_error)?;
        Ok(step.map(|(data, export)| (pb::SnapshotPiece { data }, ExportState::Started(export))))
    })
}

enum ExportState<F> {
    Pending(F),
    Started(Box<Export>),
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn read_error(error: io::Error) -> Status {
    Status::data_loss(format!("failed to read the metadata: {error}"))
}
