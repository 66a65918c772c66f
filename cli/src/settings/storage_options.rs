//! Options for the storage of blobs: `[storage]` in the configuration file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use roadstead_cli_common::text_forms::{DurationText, Network, SizeText};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

// The option structs in this file have plain comments, because clap would print a doc comment instead of the
// description of the command.

// The `[storage]` table of the configuration file: where blobs are stored.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct StorageOptions {
    #[command(flatten, next_help_heading = "Storage in S3")]
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) s3: S3Options,
    #[command(flatten, next_help_heading = "Storage in Google Cloud Storage")]
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) gcs: GcsOptions,
    #[command(flatten, next_help_heading = "Storage in Azure Blob Storage")]
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) azure: AzureOptions,
    #[command(flatten, next_help_heading = "Redirects to the bucket")]
    pub(crate) redirect: RedirectOptions,
    /// Buckets of other regions, by region name.
    #[arg(skip)]
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) regions: BTreeMap<String, RegionBucket>,
}

/// A `[storage.regions.NAME]` table of the configuration file: the bucket in which the region `NAME` stores its blobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RegionBucket {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) s3: S3Options,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) gcs: GcsOptions,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) azure: AzureOptions,
}

/// Whether a table has only its default values, which means that it is not configured.
pub(crate) fn is_default<T: Default + PartialEq>(table: &T) -> bool {
    *table == T::default()
}

// The `[storage.s3]` table of the configuration file: an S3 bucket for blobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct S3Options {
    /// Name of the bucket
    #[arg(id = "storage-s3-bucket", long, value_name = "NAME")]
    pub(crate) bucket: Option<String>,
    /// Prefix for all object names
    #[arg(id = "storage-s3-prefix", long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Region of the bucket
    #[arg(id = "storage-s3-region", long, value_name = "NAME")]
    pub(crate) region: Option<String>,
    /// Endpoint URL, for services other than Amazon S3
    #[arg(id = "storage-s3-endpoint", long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Whether to use path-style URLs, with the bucket in the path instead of the host name [default: true with an
    /// endpoint, or with a dot in the bucket's name]
    #[arg(id = "storage-s3-path-style", long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) path_style: Option<bool>,
    /// Whether to allow an endpoint without TLS
    #[arg(id = "storage-s3-allow-http", long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) allow_http: Option<bool>,
    /// File with additional CA certificates (PEM) to trust
    #[arg(id = "storage-s3-ca", long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Access key ID [default: the standard AWS credential chain]
    #[arg(id = "storage-s3-access-key-id", long, value_name = "ID")]
    pub(crate) access_key_id: Option<String>,
    /// File with the secret access key
    #[arg(id = "storage-s3-secret-access-key-file", long, value_name = "FILE")]
    pub(crate) secret_access_key_file: Option<PathBuf>,
    /// Environment variable with the secret access key
    #[arg(id = "storage-s3-secret-access-key-env", long, value_name = "VARIABLE")]
    pub(crate) secret_access_key_env: Option<String>,
    /// A secret that is written directly in the file. It is parsed only to reject it with a better message than
    /// "unknown field".
    #[arg(skip)]
    #[serde(skip_serializing)]
    pub(crate) secret_access_key: Option<IgnoredAny>,
}

// The `[storage.gcs]` table of the configuration file: a Google Cloud Storage bucket for blobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GcsOptions {
    /// Name of the bucket
    #[arg(id = "storage-gcs-bucket", long, value_name = "NAME")]
    pub(crate) bucket: Option<String>,
    /// Prefix for all object names
    #[arg(id = "storage-gcs-prefix", long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Endpoint URL
    #[arg(id = "storage-gcs-endpoint", long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Whether to allow an endpoint without TLS
    #[arg(id = "storage-gcs-allow-http", long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) allow_http: Option<bool>,
    /// File with additional CA certificates (PEM) to trust
    #[arg(id = "storage-gcs-ca", long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Service account key file [default: the application default credentials, except files of the type `external_account`]
    #[arg(id = "storage-gcs-credentials-file", long, value_name = "FILE")]
    pub(crate) credentials_file: Option<PathBuf>,
}

// The `[storage.azure]` table of the configuration file: an Azure Blob Storage container for blobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AzureOptions {
    /// Name of the storage account
    #[arg(id = "storage-azure-account", long, value_name = "NAME")]
    pub(crate) account: Option<String>,
    /// Name of the container
    #[arg(id = "storage-azure-container", long, value_name = "NAME")]
    pub(crate) container: Option<String>,
    /// Prefix for all object names
    #[arg(id = "storage-azure-prefix", long, value_name = "PREFIX")]
    pub(crate) prefix: Option<String>,
    /// Endpoint URL
    #[arg(id = "storage-azure-endpoint", long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Whether to allow an endpoint without TLS
    #[arg(id = "storage-azure-allow-http", long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(crate) allow_http: Option<bool>,
    /// File with additional CA certificates (PEM) to trust
    #[arg(id = "storage-azure-ca", long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// File with the account key [default: the managed identity]
    #[arg(id = "storage-azure-account-key-file", long, value_name = "FILE")]
    pub(crate) account_key_file: Option<PathBuf>,
    /// Environment variable with the account key
    #[arg(id = "storage-azure-account-key-env", long, value_name = "VARIABLE")]
    pub(crate) account_key_env: Option<String>,
    /// A secret that is written directly in the file. It is parsed only to reject it with a better message than
    /// "unknown field".
    #[arg(skip)]
    #[serde(skip_serializing)]
    pub(crate) account_key: Option<IgnoredAny>,
}

// The `[storage.redirect]` table of the configuration file: when clients are redirected to download blobs directly from
// the bucket.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RedirectOptions {
    /// Whether clients are redirected to the bucket for large blobs [default: never]
    #[arg(id = "storage-redirect-mode", long, value_name = "MODE", value_enum)]
    pub(crate) mode: RedirectMode,
    /// Network whose clients can reach the bucket and may be redirected. Can be repeated
    #[arg(id = "storage-redirect-networks", long, value_name = "CIDR", value_delimiter = ',')]
    pub(crate) networks: Vec<Network>,
    /// Minimum blob size for redirects [default: 16MiB]
    #[arg(id = "storage-redirect-min-size", long, value_name = "SIZE")]
    pub(crate) min_size: SizeText,
    /// How long a redirect URL is valid, from 10s to 24h; with an AWS role, it may end after 5m anyway [default: 5m]
    #[arg(id = "storage-redirect-expiry", long, value_name = "DURATION")]
    pub(crate) expiry: DurationText,
    /// URL of the bucket for clients, if it differs from the one that Roadstead uses
    #[arg(id = "storage-redirect-endpoint", long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
}

impl Default for RedirectOptions {
    fn default() -> Self {
        Self {
            mode: RedirectMode::Never,
            networks: Vec::new(),
            // Below this size, the extra round trip of a redirect to the bucket costs more than serving the blob
            // directly.
            min_size: SizeText(16 * 1024 * 1024),
            // The validity of the signed URL. The client only has to start its download within this time, not finish
            // it.
            expiry: DurationText(Duration::from_mins(5)),
            endpoint: None,
        }
    }
}

/// Whether clients are redirected to the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RedirectMode {
    /// All bytes pass through this process.
    Never,
    /// Clients in the configured networks are redirected for large blobs.
    Auto,
}
