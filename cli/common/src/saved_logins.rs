//! Stores the tokens that `roadstead login` saves, in one file for each server in `~/.config/roadstead/logins`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::{fs, io};

use roadstead_proto::configuration::secret::Secret;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::own_secrets::LOGINS;
use crate::private_file;
use crate::private_folder::{close, create_private};

/// The file that has the host of the last `roadstead login`.
const LAST_HOST: &str = "last";

/// The directory of saved logins. Each file is named after the server's host, with the port unless it is the default.
#[derive(Debug)]
pub struct Logins(PathBuf);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    pub url: Url,
    /// The saved token, or the path of its file. `None` after `docker logout`, which keeps the URL and the certificate
    /// authorities for the next `docker login`.
    #[serde(flatten)]
    pub token: Option<SavedToken>,
    /// File with certificate authorities for the server.
    pub ca: Option<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SavedToken {
    Token(String),
    /// The path of a token file. The file is read for each use, because the token in it may be renewed.
    TokenFile(PathBuf),
}

impl std::fmt::Debug for SavedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Token(_) => f.write_str("Token"),
            Self::TokenFile(path) => f.debug_tuple("TokenFile").field(path).finish(),
        }
    }
}

impl Logins {
    /// Locates the saved logins of the current user. `None` if the environment names no home or configuration
    /// directory.
    pub fn of_user(variable: &impl Fn(&str) -> Option<OsString>) -> Option<Self> {
        let set = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let configuration = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?;
        Some(Self(configuration.join(LOGINS)))
    }

    fn path(&self, host: &str) -> PathBuf {
        self.0.join(format!("{host}.json"))
    }

    pub fn get(&self, host: &str) -> io::Result<Option<Login>> {
        let path = self.path(host);
        let Some(file) = private_file::read(&path)? else { return Ok(None) };

        let invalid = |error| io::Error::other(format!("{}: {error}; run `roadstead login` again", path.display()));
        let login: Login = serde_json::from_str(file.content.expose()).map_err(invalid)?;

        // Each login file is named after its server's host. If the URL inside names a different host, the file is
        // ignored, so that a token never goes to the wrong server.
        if host_of(&login.url) != host {
            return Ok(None);
        }
        Ok(Some(login))
    }

    pub fn save(&self, host: &str, login: &Login) -> io::Result<()> {
        create_private(&self.0)?;
        close(&self.0)?;
        private_file::replace(&self.path(host), &Secret::new(serde_json::to_string(login)?))
    }

    /// Makes the login for `host` the one that commands use by default.
    pub fn remember(&self, host: &str) -> io::Result<()> {
        private_file::replace(&self.0.join(LAST_HOST), &Secret::new(host))
    }

    /// The login that was remembered last, unless it has been removed.
    pub fn last(&self) -> io::Result<Option<Login>> {
        let Some(host) = private_file::read(&self.0.join(LAST_HOST))? else { return Ok(None) };
        self.get(host.content.expose())
    }

    /// Deletes the login for `host`. Returns whether one existed.
    pub fn remove(&self, host: &str) -> io::Result<bool> {
        match fs::remove_file(self.path(host)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub fn hosts(&self) -> io::Result<Vec<String>> {
        let files = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?,
        };

        let files = files.collect::<io::Result<Vec<_>>>()?;
        Ok(files
            .iter()
            .filter_map(|file| file.file_name().to_string_lossy().strip_suffix(".json").map(str::to_owned))
            .collect())
    }
}

/// The host of a server as in image names: with the port unless it is the default one.
pub fn host_of(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_kept_until_it_is_removed() {
        let home = tempfile::tempdir().unwrap();
        let variable = |name: &str| (name == "HOME").then(|| home.path().into());
        let logins = Logins::of_user(&variable).unwrap();
        assert_eq!((logins.get("a.example").unwrap(), logins.hosts().unwrap()), (None, Vec::new()));
        let url: Url = "https://a.example:8443".parse().unwrap();
        let login = |token| Login { url: url.clone(), token, ca: None };
        for token in [None, Some(SavedToken::Token("rst_x".into())), Some(SavedToken::TokenFile("/run/token".into()))] {
            logins.save(&host_of(&url), &login(token.clone())).unwrap();
            assert_eq!(logins.get("a.example:8443").unwrap(), Some(login(token)));
        }
        assert_eq!(logins.hosts().unwrap(), ["a.example:8443"]);
        assert!(logins.remove("a.example:8443").unwrap() && !logins.remove("a.example:8443").unwrap());
        assert!(Logins::of_user(&|_| None).is_none());
    }
}
