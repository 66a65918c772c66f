//! Files of the authority and its certificates. They are written once and never overwritten.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Error, Result, anyhow, bail};
use roadstead_cli_common::private_file;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text_file;

use crate::directory::prepare;

/// The name of the files of the authority. No issued certificate has it.
pub(super) const AUTHORITY: &str = "ca";

/// A folder with an authority and the certificates that it has signed.
#[derive(Debug, Clone)]
pub(crate) struct Files(PathBuf);

impl Files {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self(folder)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn authority(&self) -> PathBuf {
        self.certificate(AUTHORITY)
    }

    pub(crate) fn authority_key(&self) -> PathBuf {
        self.key(AUTHORITY)
    }

    /// Path of the certificate with this name.
    pub(crate) fn certificate(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.pem"))
    }

    /// Path of the private key of the certificate with this name.
    pub(crate) fn key(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.key"))
    }

    /// Fails if a certificate or a key of this name exists.
    pub(crate) fn ensure_missing(&self, name: &str) -> Result<()> {
        match [self.key(name), self.certificate(name)].into_iter().find(|path| path.exists()) {
            Some(path) => Err(already_exists_error(name, path)),
            None => Ok(()),
        }
    }

    /// Creates the folder, and writes the authority.
    pub(crate) fn write_authority(&self, certificate: &str, key: &Secret) -> Result<()> {
        prepare(&self.0).map_err(|source| unusable(&self.0, source))?;
        self.write(AUTHORITY, certificate, key)
    }

    /// Writes a certificate and its key. The key is written first, so that a crash never leaves a certificate that
    /// looks usable but has no key.
    pub(crate) fn write(&self, name: &str, certificate: &str, key: &Secret) -> Result<()> {
        let failed = |path: PathBuf, source: io::Error| match source.kind() {
            io::ErrorKind::AlreadyExists => already_exists_error(name, path),
            _ => unusable(&path, source),
        };

        private_file::create(&self.key(name), key).map_err(|source| failed(self.key(name), source))?;
        let path = self.certificate(name);
        private_file::create_public(&path, certificate).map_err(|source| failed(path, source))
    }

    pub(crate) fn read_authority(&self) -> Result<(String, Secret)> {
        let read = |path: PathBuf| match text_file::COMMENTED.open(&path) {
            Ok(text) => Ok(text),
            Err(source) if source.kind() == io::ErrorKind::NotFound => {
                bail!(
                    "there is no CA in {}: {} is missing; create a CA with `roadstead cluster tls init`, or set --dir",
                    self.0.display(),
                    path.display()
                )
            }
            Err(source) => Err(unusable(&path, source)),
        };

        Ok((read(self.authority())?, read(self.authority_key()).map(Secret::new)?))
    }
}

fn already_exists_error(name: &str, path: PathBuf) -> Error {
    if name == AUTHORITY {
        anyhow!(
            "{} already exists and was not overwritten, because the certificates that it signed would become \
             invalid; use it, or set another --dir",
            path.display()
        )
    } else {
        anyhow!("{} already exists and was not overwritten; set another --name, or move the file", path.display())
    }
}

fn unusable(path: &Path, source: io::Error) -> Error {
    Error::new(source).context(format!("cannot read or write {}", path.display()))
}
