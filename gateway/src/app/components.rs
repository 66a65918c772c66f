//! What a gateway is given at its start, and why a start fails.

use std::collections::HashMap;
use std::sync::Arc;

use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::http_server::ServerCertificate;
use roadstead_base::metadata::GrpcMeta;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::{Telemetry, TelemetryError};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore};
use roadstead_rpc::Dialer;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::object::{ClusterObjects, Segments};

/// The services that a gateway uses.
pub struct Components {
    pub meta: Arc<dyn MetaStore>,
    /// Asks each metadata node for its state. `None` if the metadata is in this process.
    pub nodes: Option<GrpcMeta>,
    /// Leases, for single flight across the cluster.
    pub leases: Arc<dyn Leases>,
    /// The blobs of this region.
    pub store: Arc<dyn BlobStore>,
    /// The segments of the audit log.
    pub segments: Segments,
    /// The owner of the store, and the backups.
    pub cluster_objects: ClusterObjects,
    /// The blob stores of the other regions that this gateway may read.
    pub regions: HashMap<RegionId, Arc<dyn BlobStore>>,
    /// Sends requests to upstreams.
    pub exchange: Arc<dyn HttpExchange>,
    /// Sends requests to CI systems and to the identity services of clouds. Only admins choose these, so any address is allowed.
    pub identities: Arc<dyn HttpExchange>,
    pub clock: Arc<dyn Clock>,
    /// Encrypts and decrypts upstream passwords.
    pub keyring: Arc<Keyring>,
    pub telemetry: Telemetry,
    /// Opens connections to other gateways. Without certificates, every client that reaches the peer listener may follow
    /// downloads.
    pub dialer: Dialer,
    /// The certificate of both HTTP listeners. Without it, they use plain text.
    pub certificate: Option<ServerCertificate>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The metadata returned no configuration.
    #[error("the configuration could not be loaded: {0}")]
    Metadata(#[from] MetaError),
    #[error("the spool directory {path} cannot be created: {source}")]
    Spool { path: std::path::PathBuf, source: std::io::Error },
    #[error("the directory {path} of the audit log cannot be created: {source}")]
    Audit { path: std::path::PathBuf, source: std::io::Error },
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
}
