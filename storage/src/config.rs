//! Settings of storage, as plain values. The binary reads them from its configuration.

use std::fmt;
use std::path::PathBuf;

use object_store::path::Path;
use object_store::signer::Url;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits::{BLOB_MEMORY_DEFAULT, CHUNK_BYTES, MIN_FREE_SPACE_DEFAULT};

use crate::local_files::ca_file::CaFile;

/// Default memory for reads in progress, in addition to the in-memory cache. It is enough for about 500 stalled clients
/// that each hold a 256 KiB block, or for a dozen long uncached reads at full speed.
const READER_MEMORY_DEFAULT: u64 = 192 * 1024 * 1024;
/// The smallest allowed memory limit for reads in progress. The limit is split into four budgets, and with less, they
/// would be too small for a 4 MiB chunk of a blob.
const READER_MEMORY_MIN: u64 = 4 * CHUNK_BYTES;
/// The minimum size in bytes of the in-memory cache for block checksums. It holds the checksums of 16 GiB of blobs.
pub(crate) const CHECKSUM_MEMORY_MIN: u64 = 1024 * 1024;
/// Memory for parts that are being uploaded: eight cloud uploads at once, or dozens of local ones.
const UPLOAD_MEMORY_DEFAULT: u64 = 64 * 1024 * 1024;

/// Settings of storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Where objects are stored.
    pub backend: Backend,
    /// Size in bytes of the in-memory cache for blob chunks and their checksums. With zero, no chunks are cached, but 1
    /// MiB is still used for checksums.
    pub memory_bytes: u64,
    /// Memory in bytes for all reads in progress together, in addition to the cache. It does not grow with the number
    /// of readers.
    pub reader_bytes: u64,
    /// Memory for parts of uploads, in bytes, whatever the number of uploads.
    pub upload_bytes: u64,
    /// Bytes that must stay free on the disk of a local directory. Below that nothing more is stored, but stored
    /// objects are still read.
    pub min_free_bytes: u64,
    /// The local disk cache in front of a bucket, if there is one.
    pub disk: Option<DiskConfig>,
}

/// Settings of the [disk tier](crate::disk_tier).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskConfig {
    /// The folder for the cached files. Created if missing.
    pub path: PathBuf,
    /// Most bytes that the cached files may take. By default, half of the disk space that other files do not use.
    pub max_bytes: Option<u64>,
}

/// Where objects are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backend {
    /// A directory on this machine.
    Local {
        /// Path of the directory. Created if missing.
        path: PathBuf,
    },
    Cloud(Box<Cloud>),
}

/// A bucket, and how to reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cloud {
    /// The cloud storage service, and the bucket to use there.
    pub service: Service,
    /// The common prefix of all object names. Empty for the whole bucket.
    pub prefix: String,
    /// The endpoint for requests. Defaults to the public address of the service.
    pub endpoint: Option<String>,
    /// The endpoint in signed URLs. Defaults to `endpoint`.
    pub public_endpoint: Option<String>,
    /// Whether an endpoint may use plain HTTP.
    pub allow_http: bool,
    /// Certificates to trust in addition to those of the system.
    pub certificates: Option<CaFile>,
}

/// An object storage service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Service {
    /// Amazon S3 and compatible services.
    S3(S3),
    /// Google Cloud Storage.
    Gcs(Gcs),
    /// Azure Blob Storage.
    Azure(Azure),
}

impl Service {
    /// The configured secret, if there is one.
    pub fn secret(&self) -> Option<&Secret> {
        match self {
            Self::S3(s3) => s3.credentials.as_ref().map(|credentials| &credentials.secret_access_key),
            Self::Gcs(_) => None,
            Self::Azure(azure) => azure.account_key.as_ref(),
        }
    }
}

/// A bucket of S3.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3 {
    /// Name of the bucket.
    pub bucket: String,
    /// Region of the bucket. Defaults to the one in the environment, then to `us-east-1`.
    pub region: Option<String>,
    /// Whether the bucket is named in the path instead of the host name. Defaults to `true` if an endpoint is given.
    pub path_style: Option<bool>,
    /// Static credentials. By default they come from the environment, a web identity or the instance.
    pub credentials: Option<S3Credentials>,
}

/// A bucket of Google Cloud Storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gcs {
    /// Name of the bucket.
    pub bucket: String,
    /// Path of a service account's key file. By default the credentials come from the environment or the instance.
    pub credentials_file: Option<PathBuf>,
}

/// A container of Azure Blob Storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Azure {
    /// Name of the storage account.
    pub account: String,
    /// Name of the container, Azure's term for a bucket.
    pub container: String,
    /// The account's key. By default the credentials come from the environment, a workload identity or the instance.
    pub account_key: Option<Secret>,
}

/// Static credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Credentials {
    pub access_key_id: String,
    pub secret_access_key: Secret,
}

/// An invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The memory for readers is too small.
    #[error("the memory for storage readers is {0} bytes; at least {READER_MEMORY_MIN} are required")]
    ReaderBytes(u64),
    #[error("the path of the storage directory is empty")]
    EmptyPath,
    /// The name of the bucket or account is empty.
    #[error("{0} of the object store is empty")]
    Empty(&'static str),
    /// An endpoint is not a valid URL. The error does not contain it, because it may hold credentials.
    #[error("{0} of the object store is not http://host[:port] or https://host[:port] (Azure: with a path)")]
    Endpoint(&'static str),
    /// An endpoint uses plain HTTP, which is not allowed by the settings.
    #[error("{0} of the object store uses http://, which is not encrypted: use https://, or set allow_http")]
    Http(&'static str),
    /// The prefix is not a valid beginning of an object name.
    #[error("the prefix {0:?} of the object store is invalid: use a/b, without leading, trailing or double slashes")]
    Prefix(String),
}

impl Config {
    /// A local directory with default settings.
    pub fn local(path: impl Into<PathBuf>) -> Self {
        Self {
            backend: Backend::Local { path: path.into() },
            memory_bytes: BLOB_MEMORY_DEFAULT,
            reader_bytes: READER_MEMORY_DEFAULT,
            upload_bytes: UPLOAD_MEMORY_DEFAULT,
            min_free_bytes: MIN_FREE_SPACE_DEFAULT,
            disk: None,
        }
    }

    /// Checks that the settings are valid.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.reader_bytes < READER_MEMORY_MIN {
            return Err(ConfigError::ReaderBytes(self.reader_bytes));
        }
        match &self.backend {
            Backend::Local { path } if path.as_os_str().is_empty() => Err(ConfigError::EmptyPath),
            Backend::Local { .. } => Ok(()),
            Backend::Cloud(cloud) => cloud.validate(),
        }
    }

    /// The size of the in-memory cache for block checksums: a sixteenth of `memory_bytes`. That covers about 1,000
    /// times `memory_bytes` of blob content. The size has a minimum, because reading part of a blob is expensive if its
    /// checksums are not cached.
    pub(crate) fn checksum_bytes(&self) -> u64 {
        (self.memory_bytes / 16).max(CHECKSUM_MEMORY_MIN)
    }

    pub(crate) fn chunk_bytes(&self) -> u64 {
        self.memory_bytes.saturating_sub(self.checksum_bytes())
    }
}

impl Cloud {
    fn validate(&self) -> Result<(), ConfigError> {
        let names = match &self.service {
            Service::S3(S3 { bucket, .. }) | Service::Gcs(Gcs { bucket, .. }) => [("the bucket", bucket); 2],
            Service::Azure(Azure { account, container, .. }) => {
                [("the account", account), ("the container", container)]
            }
        };
        if let Some((setting, _)) = names.into_iter().find(|(_, name)| name.is_empty()) {
            return Err(ConfigError::Empty(setting));
        }

        for (setting, endpoint) in [("the endpoint", &self.endpoint), ("the public endpoint", &self.public_endpoint)] {
            if let Some(endpoint) = endpoint {
                self.validate_endpoint(setting, endpoint)?;
            }
        }

        let is_valid = Path::parse(&self.prefix).is_ok_and(|path| path.as_ref() == self.prefix);
        if is_valid { Ok(()) } else { Err(ConfigError::Prefix(self.prefix.clone())) }
    }

    fn validate_endpoint(&self, setting: &'static str, endpoint: &str) -> Result<(), ConfigError> {
        let url: Url = endpoint.parse().map_err(|_| ConfigError::Endpoint(setting))?;
        let allows_path = matches!(self.service, Service::Azure(_));
        let is_base_url = url.has_host()
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none()
            && (allows_path || url.path() == "/");

        match url.scheme() {
            "https" if is_base_url => Ok(()),
            "http" if is_base_url && self.allow_http => Ok(()),
            "http" if is_base_url => Err(ConfigError::Http(setting)),
            _ => Err(ConfigError::Endpoint(setting)),
        }
    }
}

/// The URL of the bucket as its service's tools write it, without secrets.
impl fmt::Display for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.service {
            Service::S3(S3 { bucket, .. }) => write!(f, "s3://{bucket}")?,
            Service::Gcs(Gcs { bucket, .. }) => write!(f, "gs://{bucket}")?,
            Service::Azure(Azure { account, container, .. }) => write!(f, "az://{account}/{container}")?,
        }
        if !self.prefix.is_empty() {
            write!(f, "/{}", self.prefix)?;
        }
        match &self.endpoint {
            Some(endpoint) => write!(f, " at {endpoint}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s3() -> Cloud {
        Cloud {
            service: Service::S3(S3 {
                bucket: "images".to_owned(),
                region: None,
                path_style: None,
                credentials: Some(S3Credentials {
                    access_key_id: "AKID".to_owned(),
                    secret_access_key: Secret::new("hunter2"),
                }),
            }),
            prefix: "cache/eu".to_owned(),
            endpoint: Some("http://127.0.0.1:9000".to_owned()),
            public_endpoint: None,
            allow_http: true,
            certificates: None,
        }
    }

    fn refusal(cloud: Cloud) -> String {
        let config = Config { backend: Backend::Cloud(Box::new(cloud)), ..Config::local("unused") };
        config.validate().map_or_else(|error| error.to_string(), |()| "valid".to_owned())
    }

    #[test]
    fn invalid_settings_are_refused_without_printing_secrets() {
        assert_eq!(refusal(s3()), "valid");
        assert_eq!(refusal(Cloud { prefix: String::new(), ..s3() }), "valid");

        let table = [
            (Cloud { allow_http: false, ..s3() }, "the endpoint of the object store uses http://"),
            (
                Cloud { endpoint: Some("https://u:hunter2@host".into()), ..s3() },
                "the endpoint of the object store is not",
            ),
            (Cloud { endpoint: Some("https://host/path".into()), ..s3() }, "the endpoint of the object store is not"),
            (Cloud { endpoint: Some("ftp://host".into()), ..s3() }, "the endpoint of the object store is not"),
            (
                Cloud { public_endpoint: Some("host:80".into()), ..s3() },
                "the public endpoint of the object store is not",
            ),
            (Cloud { prefix: "/a".into(), ..s3() }, "the prefix \"/a\""),
            (Cloud { prefix: "a//b".into(), ..s3() }, "the prefix \"a//b\""),
            (Cloud { prefix: "a/../b".into(), ..s3() }, "the prefix \"a/../b\""),
            (Cloud { service: gcs(""), ..s3() }, "the bucket of the object store is empty"),
            (Cloud { service: azure("acc", ""), ..s3() }, "the container of the object store is empty"),
            (Cloud { service: azure("", "con"), ..s3() }, "the account of the object store is empty"),
        ];

        for (cloud, expected) in table {
            let refusal = refusal(cloud);
            assert!(refusal.starts_with(expected), "{refusal}");
            assert!(!refusal.contains("hunter2"), "{refusal}");
        }
    }

    fn gcs(bucket: &str) -> Service {
        Service::Gcs(Gcs { bucket: bucket.to_owned(), credentials_file: None })
    }

    fn azure(account: &str, container: &str) -> Service {
        Service::Azure(Azure { account: account.to_owned(), container: container.to_owned(), account_key: None })
    }

    #[test]
    fn a_bucket_is_displayed_as_a_url() {
        assert_eq!(s3().to_string(), "s3://images/cache/eu at http://127.0.0.1:9000");
        let bare = |service| Cloud { service, prefix: String::new(), endpoint: None, ..s3() }.to_string();
        assert_eq!(bare(gcs("images")), "gs://images");
        assert_eq!(bare(azure("acc", "con")), "az://acc/con");
        assert!(!format!("{:?}", s3()).contains("hunter2"));
    }
}
