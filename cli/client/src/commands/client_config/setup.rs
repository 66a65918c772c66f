//! What `client-config install` has decided for one client.
//!
//! The client's files are generated from a [`Setup`], which is stored beside them. They can therefore be generated again
//! in another mode while the server is down, and `doctor` can find the server. All users can read it. The token is
//! therefore in a second file, which only its owner can read.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use anyhow::Context as _;
use roadstead_cli_common::connection::{Connection, TokenSource};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::text_file;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;

use super::managed_files::{MARKER, ManagedFile};
use crate::error::Result;
use crate::runtimes::hosts_toml::OriginTransport;
use crate::runtimes::{Address, Mode, if_exists, read_json};

/// The names of the stored files. No host has an underscore, so they cannot collide with a host's folder.
pub(super) const SETUP_FILE: &str = "_roadstead.json";
pub(super) const TOKEN_FILE: &str = "_roadstead.token";

/// Everything that goes into a client's files.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) options: Options,
    pub(super) mode: Mode,
    /// The ID of the virtual registry.
    pub(super) registry_id: u64,
    /// Its path prefix, such as `all`.
    pub(super) prefix: String,
    /// The hosts that the files name.
    pub(super) hosts: Vec<CoveredHost>,
    /// Whether the files should apply to all other hosts too. See [`Self::covers_all_hosts`].
    #[serde(default)]
    pub(super) all_hosts: bool,
    /// Whether the client is a Docker that knows the capability `referrers`.
    #[serde(default)]
    pub(super) knows_referrers: bool,
    /// For podman, what the rules allow on other hosts. `None` unless they deny the rest.
    #[serde(default)]
    pub(super) allowlist: Option<Vec<String>>,
    /// For podman, the credential helpers that the machine had before.
    pub(super) credential_helpers: Vec<String>,
    /// The PEM certificates that this machine's system trusts, for a client that has another trust store.
    pub(super) system_authorities: Option<String>,
}

/// What the operator has asked for, apart from the mode.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Options {
    pub(super) url: Url,
    /// Whether there is a token, even if this user cannot read it.
    pub(super) has_token: bool,
    #[serde(skip)]
    pub(super) token: Option<String>,
    /// The PEM certificates of the server's private CA.
    pub(super) authorities: Option<String>,
    /// The value of `--registry`.
    pub(super) registry: Option<String>,
    pub(super) excluded: Vec<String>,
    #[serde(default)]
    pub(super) included: Vec<String>,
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
    /// Reads what is stored in `folder`. `None` if there is nothing.
    ///
    /// # Errors
    /// `PermissionDenied` if the token belongs to another user.
    pub(super) fn read(folder: &Path) -> io::Result<Option<Self>> {
        let Some(mut setup) = Self::read_without_token(folder)? else { return Ok(None) };

        if setup.options.has_token {
            let path = folder.join(TOKEN_FILE);
            let text = if_exists(&path, text_file::SETTINGS.open(&path))?.unwrap_or_default();
            let token = text.lines().nth(1).ok_or_else(|| damaged(folder, &format!("{TOKEN_FILE} is missing")))?;
            setup.options.token = Some(token.to_owned());
        }
        Ok(Some(setup))
    }

    /// Reads the part that all users can read. No files may be generated from the result.
    pub(super) fn read_without_token(folder: &Path) -> io::Result<Option<Self>> {
        let Some(stored) = read_json(&folder.join(SETUP_FILE))? else { return Ok(None) };
        serde_json::from_value(stored["setup"].clone()).map(Some).map_err(|error| damaged(folder, &error.to_string()))
    }

    /// The files that store it in `folder`.
    pub(super) fn files(&self, folder: &Path) -> Vec<ManagedFile> {
        let mut files = Vec::new();
        if let Some(token) = &self.options.token {
            files.push(ManagedFile::commented(folder.join(TOKEN_FILE), &format!("{token}\n")).secret());
        }

        let stored = json!({"//": MARKER, "setup": self});
        files.push(ManagedFile::verbatim(folder.join(SETUP_FILE), format!("{stored:#}\n")));
        files
    }

    pub(super) fn address(&self) -> Address {
        Address { path: self.prefix.clone(), ..Address::of(&self.options.url, self.registry_id) }
    }

    pub(super) fn token(&self) -> Option<Secret> {
        self.options.token.as_deref().map(Secret::new)
    }

    /// The PEM certificates with which the client verifies the server, in addition to its own.
    pub(super) fn authorities(&self) -> Option<String> {
        let sources = [&self.options.authorities, &self.system_authorities];
        sources.into_iter().flatten().cloned().reduce(|all, pem| all + &pem)
    }

    pub(super) fn host_names(&self) -> Vec<&str> {
        self.hosts.iter().map(|host| host.name.as_str()).collect()
    }

    /// Without a token, a pull's login may be a job's token. It could then reach the origin of any host.
    pub(super) fn covers_all_hosts(&self) -> bool {
        self.all_hosts && self.options.has_token
    }

    /// The hosts whose pulls never go through the files: the excluded ones, and the server's own, for prefixed names.
    pub(super) fn exempt_hosts(&self) -> Vec<String> {
        let excluded = self.options.excluded.iter().filter_map(|host| host.parse().ok()).flat_map(Namespace::aliases);
        let hosts: BTreeSet<String> = excluded.map(|host| host.to_string()).chain([self.address().host]).collect();
        hosts.into_iter().collect()
    }

    /// Connects to the server as the client does. `folder` is where this is stored. The file `ca` replaces the installed
    /// CA certificates.
    pub(super) fn connection(&self, folder: &Path, ca: Option<&Path>) -> Result<Connection> {
        let Options { url, token, authorities, .. } = &self.options;
        let source = if token.is_some() { TokenSource::File(folder.join(TOKEN_FILE)) } else { TokenSource::None };
        let connection = Connection::new(url.clone(), self.token(), source, ca)?;
        match authorities.as_ref().filter(|_| ca.is_none()) {
            Some(pem) => connection.trusting(pem).context("cannot read the installed CA certificates"),
            None => Ok(connection),
        }
    }
}

fn damaged(folder: &Path, reason: &str) -> io::Error {
    let path = folder.join(SETUP_FILE);
    let message = format!("{}: {reason}; run `roadstead client-config remove`, and install again", path.display());
    io::Error::new(io::ErrorKind::InvalidData, message)
}
