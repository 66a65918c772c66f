//! The services that a gateway needs to start, and the errors of its start.

use std::collections::HashMap;
use std::sync::Arc;

use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::http_server::ServerCertificate;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::{Telemetry, TelemetryError};
use roadstead_metadata::GrpcMeta;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::{Leases, MetaError, MetaStore};
use roadstead_rpc::Dialer;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_storage::object::{ClusterObjects, Segments};

/// The services that a gateway uses.
pub struct Components {
    pub meta: Arc<dyn MetaStore>,
    /// Asks each metadata node for its state. `None` if the metadata is in this process.
    pub nodes: Option<GrpcMeta>,
    /// Grants the leases by which only one gateway of the cluster downloads a given blob.
    pub leases: Arc<dyn Leases>,
    /// The blobs of this region.
    pub store: Arc<dyn BlobStore>,
    pub disk: Option<Arc<DiskTier>>,
    /// The part of the object store that holds the files (segments) of the audit log.
    pub segments: Segments,
    /// The objects in the store that belong to the cluster itself: the marker that names the owning cluster, and the
    /// backups.
    pub cluster_objects: ClusterObjects,
    /// The blob stores of the other regions that this gateway may read.
    pub regions: HashMap<RegionId, Arc<dyn BlobStore>>,
    /// Sends requests to upstreams.
    pub exchange: Arc<dyn HttpExchange>,
    /// Sends requests to CI systems and to the identity services of clouds. Only admins configure their URLs, so this
    /// client may connect to any address.
    pub identities: Arc<dyn HttpExchange>,
    pub clock: Arc<dyn Clock>,
    /// Encrypts and decrypts upstream passwords.
    pub keyring: Arc<Keyring>,
    pub telemetry: Telemetry,
    /// Opens connections to other gateways. If it has no certificates, peers are not authenticated: any client that
    /// reaches the peer listener may read running downloads.
    pub dialer: Dialer,
    /// The TLS certificate of the gateway's HTTP listeners. Without it, they serve plain HTTP.
    pub certificate: Option<ServerCertificate>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The metadata returned no configuration.
    #[error("the configuration could not be loaded: {0}")]
    Metadata(#[from] MetaError),
    #[error("the spool directory {path} cannot be created: {source}")]
    Spool { path: std::path::PathBuf, source: std::io::Error },
    #[error("the audit log directory {path} cannot be created: {source}")]
    Audit { path: std::path::PathBuf, source: std::io::Error },
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
}
