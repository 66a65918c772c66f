//! Files of the authority and its certificates. They are written once and never overwritten.

use std::path::{Path, PathBuf};
use std::{fs, io};

use roadstead_cli_common::private_file;
use roadstead_proto::configuration::secret::Secret;

use crate::directory::prepare;

/// A folder with an authority and the certificates that it has signed.
#[derive(Debug, Clone)]
pub(crate) struct Files(PathBuf);

#[derive(Debug, thiserror::Error)]
pub(crate) enum FilesError {
    /// The folder already contains an authority.
    #[error(
        "{} already exists and is not overwritten, because its certificates would become invalid; use it, or set another --dir",
        .0.display()
    )]
    Authority(PathBuf),
    /// A certificate of this name exists already.
    #[error("{} already exists and is not overwritten; set another --name, or move the file", .0.display())]
    Issued(PathBuf),
    /// The folder contains no authority.
    #[error("there is no authority in {}: {} is missing; create an authority with `roadstead tls init`, or set --dir", folder.display(), missing.display())]
    NoAuthority { folder: PathBuf, missing: PathBuf },
    #[error("cannot read or write {}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl Files {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self(folder)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn authority(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    pub(crate) fn authority_key(&self) -> PathBuf {
        self.0.join("ca.key")
    }

    /// Path of an issued certificate.
    pub(crate) fn certificate(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.pem"))
    }

    /// Path of the private key of an issued certificate.
    pub(crate) fn key(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.key"))
    }

    /// Fails if the folder contains an authority.
    pub(crate) fn ensure_no_authority(&self) -> Result<(), FilesError> {
        ensure_missing([self.authority_key(), self.authority()], FilesError::Authority)
    }

    /// Fails if a certificate of this name exists.
    pub(crate) fn ensure_not_issued(&self, name: &str) -> Result<(), FilesError> {
        ensure_missing([self.key(name), self.certificate(name)], FilesError::Issued)
    }

    pub(crate) fn write_authority(&self, certificate: &str, key: &Secret) -> Result<(), FilesError> {
        prepare(&self.0).map_err(|source| FilesError::Io { path: self.0.clone(), source })?;
        write(&self.authority(), certificate, &self.authority_key(), key, FilesError::Authority)
    }

    pub(crate) fn write_issued(&self, name: &str, certificate: &str, key: &Secret) -> Result<(), FilesError> {
        write(&self.certificate(name), certificate, &self.key(name), key, FilesError::Issued)
    }

    pub(crate) fn read_authority(&self) -> Result<(String, Secret), FilesError> {
        let read = |path: PathBuf| match fs::read_to_string(&path) {
            Ok(text) => Ok(text),
            Err(source) if source.kind() == io::ErrorKind::NotFound => {
                Err(FilesError::NoAuthority { folder: self.0.clone(), missing: path })
            }
            Err(source) => Err(FilesError::Io { path, source }),
        };
        Ok((read(self.authority())?, read(self.authority_key()).map(Secret::new)?))
    }
}

fn ensure_missing(paths: [PathBuf; 2], exists: fn(PathBuf) -> FilesError) -> Result<(), FilesError> {
    match paths.into_iter().find(|path| path.exists()) {
        Some(path) => Err(exists(path)),
        None => Ok(()),
    }
}

/// Writes a certificate and its key. The key is written first, so that a crash never leaves a certificate that looks
/// usable but has no key.
fn write(
    certificate_path: &Path,
    certificate: &str,
    key_path: &Path,
    key: &Secret,
    exists: fn(PathBuf) -> FilesError,
) -> Result<(), FilesError> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source: io::Error| match source.kind() {
            io::ErrorKind::AlreadyExists => exists(path),
            _ => FilesError::Io { path, source },
        }
    };
    private_file::create(key_path, key).map_err(failed(key_path))?;
    private_file::create_public(certificate_path, certificate).map_err(failed(certificate_path))
}
