//! Why `serve`, `gateway` or `node` fails although its settings are valid.

use std::io;
use std::path::PathBuf;

use roadstead_base::telemetry::TelemetryError;
use roadstead_base::telemetry::trace_sampling_and_export::TraceExportError;

use super::blob_stores::BlobsError;
use super::configure_or_warn::ConfigureError;
use super::listen::ListenError;
use super::restore::RestoreError;
use crate::directory::{AdminTokenError, DirectoryError, SecretKeyError};
use crate::settings::SECRET_KEY_VARIABLE;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ServerError {
    /// The operating system refused a basic resource, such as the threads of the runtime or a signal handler.
    #[error("the process cannot be set up")]
    System(#[from] io::Error),
    #[error(transparent)]
    Traces(#[from] TraceExportError),
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Blobs(#[from] BlobsError),
    #[error(transparent)]
    Configure(#[from] ConfigureError),
    #[error(transparent)]
    AdminToken(#[from] AdminTokenError),
    #[error(transparent)]
    SecretKey(#[from] SecretKeyError),
    #[error(
        "there is no secret key: all gateways of a cluster have the same one; create it once (openssl rand -hex 32), and set \
         {SECRET_KEY_VARIABLE}, or write it to {} or to the file of --secret-key-file", .0.display()
    )]
    NoSharedKey(PathBuf),
    #[error("the gateway cannot start")]
    Gateway(#[from] roadstead_gateway::StartError),
    #[error("the metadata cannot be opened")]
    Node(#[from] roadstead_node::StartError),
    #[error("{} belongs to a cluster of several nodes; start `roadstead node` and `roadstead gateway`, and disable `serve`", .0.display())]
    Grown(PathBuf),
    #[error("nodes and gateways cannot be served")]
    Grpc(#[from] tonic::transport::Error),
    /// The raft node stopped before it became ready.
    #[error(transparent)]
    NodeNotReady(#[from] roadstead_node::Stopped),
    /// The node of `roadstead node` stopped because of an error.
    #[error("node {node} stopped: {reason}")]
    NodeStopped { node: u64, reason: String },
    /// The node within `roadstead serve` stopped because of an error.
    #[error("the metadata node stopped: {0}; check the disk that the data directory is on, then start again")]
    LocalNodeStopped(String),
    /// The raft node could not write its state to disk at shutdown.
    #[error("the metadata was not closed in good order; nothing that was acknowledged is lost")]
    Close(#[source] io::Error),
}
