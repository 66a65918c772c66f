//! What `client-config install` has decided for one client.
//!
//! The client's files are generated from a [`Setup`], which is stored beside them. They can therefore be generated again
//! in another mode while the server is down, and `doctor` can find the server.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use roadstead_cli_common::connection::{Connection, TokenSource};
use roadstead_proto::configuration::secret::Secret;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;

use super::managed_files::{MARKER, ManagedFile};
use crate::error::Result;
use crate::runtimes::hosts_toml::OriginTransport;
use crate::runtimes::{Address, Mode, read_json};

/// The name of the stored file. No host has an underscore, so it cannot collide with a host's folder.
pub(super) const FILE_NAME: &str = "_roadstead.json";

/// Everything that goes into a client's files.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) options: Options,
    pub(super) mode: Mode,
    /// The ID of the virtual registry.
    pub(super) registry_id: u64,
    /// Its path prefix, such as `all`.
    pub(super) prefix: String,
    pub(super) hosts: Vec<CoveredHost>,
    /// For podman, the credential helpers that the machine had before.
    pub(super) credential_helpers: Vec<String>,
}

/// What the operator has asked for, apart from the mode.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Options {
    pub(super) url: Url,
    pub(super) token: Option<String>,
    /// The PEM certificates of the server's private CA.
    pub(super) authorities: Option<String>,
    /// The value of `--registry`.
    pub(super) registry: Option<String>,
    pub(super) excluded: Vec<String>,
}

/// A registry host whose pulls go through Roadstead.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CoveredHost {
    /// A valid host name, such as `docker.io`.
    pub(super) name: String,
    /// How the client reaches the origin, as it did before.
    pub(super) origin: OriginTransport,
}

impl Setup {
    /// Reads the stored file. `None` if there is none.
    pub(super) fn read(path: &Path) -> io::Result<Option<Self>> {
        let Some(stored) = read_json(path)? else { return Ok(None) };
        serde_json::from_value(stored["setup"].clone()).map(Some).map_err(|error| {
            let message = format!("{}: {error}; delete it and run `roadstead client-config install`", path.display());
            io::Error::new(io::ErrorKind::InvalidData, message)
        })
    }

    pub(super) fn file(&self, path: PathBuf) -> ManagedFile {
        ManagedFile::verbatim(path, format!("{:#}\n", json!({"//": MARKER, "setup": self}))).secret()
    }

    pub(super) fn address(&self) -> Address {
        Address { path: self.prefix.clone(), ..Address::of(&self.options.url, self.registry_id) }
    }

    pub(super) fn token(&self) -> Option<Secret> {
        self.options.token.as_deref().map(Secret::new)
    }

    pub(super) fn host_names(&self) -> Vec<&str> {
        self.hosts.iter().map(|host| host.name.as_str()).collect()
    }

    /// Connects to the server as the client does. `path` is the stored file, which errors name. The file `ca`
    /// replaces the installed CA certificates.
    pub(super) fn connection(&self, path: PathBuf, ca: Option<&Path>) -> Result<Connection> {
        let Options { url, authorities, .. } = &self.options;
        let connection = Connection::new(url.clone(), self.token(), TokenSource::File(path), ca)?;
        match authorities.as_ref().filter(|_| ca.is_none()) {
            Some(pem) => connection.trusting(pem).context("cannot read the installed CA certificates"),
            None => Ok(connection),
        }
    }
}
