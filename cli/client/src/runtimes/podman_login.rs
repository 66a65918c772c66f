//! Finds the login that podman uses for a registry, as containers-auth.json(5) describes.

use std::io;
use std::path::{Path, PathBuf};

use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text::shell_word;
use serde_json::Value;

use super::hosts_toml::decode_login;
use super::{broken, read_json};

/// The entry for a registry in one of podman's authentication files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodmanLogin {
    pub(crate) file: PathBuf,
    /// The entry's key: a host, which a path may follow.
    pub(super) key: String,
    pub(crate) credential: Credential,
}

/// What a login consists of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Credential {
    Token(Secret),
    /// The name of a credential helper, without `docker-credential-`.
    Helper(String),
}

/// The authentication files in the order in which podman reads them. `path` looks up an environment variable.
pub(super) fn auth_files(path: impl Fn(&'static str) -> Option<PathBuf>, user_id: u32) -> Vec<PathBuf> {
    // Either variable acts like `--authfile`, and podman then reads no other file. Older versions, such as 4.3, still
    // fall back to the files in the home directory.
    if let Some(file) = path("REGISTRY_AUTH_FILE").or_else(|| Some(path("DOCKER_CONFIG")?.join("config.json"))) {
        return vec![file];
    }

    let written_by_login = match path("XDG_RUNTIME_DIR") {
        Some(folder) => folder.join("containers/auth.json"),
        None if user_id == 0 => PathBuf::from("/run/containers/0/auth.json"),
        None => PathBuf::from(format!("/run/user/{user_id}/containers/auth.json")),
    };
    let config_home = path("XDG_CONFIG_HOME").or_else(|| Some(path("HOME")?.join(".config")));

    let mut files = vec![written_by_login];
    files.extend(config_home.map(|folder| folder.join("containers/auth.json")));
    files.extend(path("HOME").map(|home| home.join(".docker/config.json")));
    files
}

impl PodmanLogin {
    /// The first login in `files` for `location`, which is a host with an optional path.
    ///
    /// Like podman, this skips a missing file, but fails at one that is unreadable or malformed, even if a later file
    /// has a login. podman then fails the pull, so the error is always [`io::ErrorKind::InvalidData`].
    pub(super) fn find(files: &[PathBuf], location: &str) -> io::Result<Option<Self>> {
        for file in files {
            if let Some(login) = Self::read(file, location).map_err(|error| unusable_file(&error))? {
                return Ok(Some(login));
            }
        }
        Ok(None)
    }

    /// The login in one file. A credential helper takes precedence, and then the entry with the longest path.
    fn read(file: &Path, location: &str) -> io::Result<Option<Self>> {
        let Some(logins) = read_json(file)? else { return Ok(None) };
        let is_map = |value: &Value| value.is_object() || value.is_null();
        if !(is_map(&logins) && is_map(&logins["auths"]) && is_map(&logins["credHelpers"])) {
            return Err(broken(file, "expected a JSON object, in which `auths` and `credHelpers` are also objects"));
        }

        let login = |key: &str, credential| Self { file: file.to_owned(), key: key.to_owned(), credential };

        let host = location.split_once('/').map_or(location, |(host, _)| host);
        if let Some(helper) = logins["credHelpers"][host].as_str() {
            return Ok(Some(login(host, Credential::Helper(helper.to_owned()))));
        }

        let mut keys = vec![location.to_owned()];
        keys.extend(location.rmatch_indices('/').map(|(end, _)| location[..end].to_owned()));
        // Older versions of `docker login` stored a URL.
        keys.extend([format!("https://{host}"), format!("http://{host}")]);
        for key in &keys {
            if let Some(entry) = logins["auths"].get(key.as_str()) {
                let token = entry["auth"].as_str().and_then(decode_login);
                return Ok(token.map(|token| login(key, Credential::Token(token))));
            }
        }
        Ok(None)
    }

    /// The stored token. `None` if a credential helper provides the password.
    pub(crate) fn token(&self) -> Option<&Secret> {
        match &self.credential {
            Credential::Token(token) => Some(token),
            Credential::Helper(_) => None,
        }
    }
}

/// Adds the consequence and the remedy to the `error` from reading an authentication file, which names the file.
fn unusable_file(error: &io::Error) -> io::Error {
    let message = format!(
        "{error}. podman cannot pull through Roadstead until it can read this login file. Fix the file's contents or \
         permissions, or delete it and log in again"
    );
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Explains why podman, which reads `files`, would not use the runner's `token` for `location`. `None` if it would.
pub(crate) fn unused_token_warning(files: &[PathBuf], location: &str, token: &Secret) -> Option<String> {
    let login = PodmanLogin::find(files, location).ok()?.filter(|login| login.token() != Some(token));
    let PodmanLogin { file, key, credential } = login?;
    let remedy = match credential {
        Credential::Token(_) => {
            format!("run `podman logout --authfile {} {}`", shell_word(file.display()), shell_word(&key))
        }
        Credential::Helper(_) => format!("remove {key} from `credHelpers` in that file"),
    };
    Some(format!(
        "podman does not use the runner's token, because the login in {} takes precedence. To use the runner's token, \
         {remedy}.",
        file.display()
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::hosts_toml::encode_login;
    use super::*;

    #[test]
    fn the_environment_decides_which_files_are_read() {
        let files = |variables: &[(&str, &str)], user_id| {
            let path =
                |name: &str| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| PathBuf::from(value));
            auth_files(path, user_id).iter().map(|file| file.display().to_string()).collect::<Vec<_>>()
        };

        assert_eq!(
            files(&[("HOME", "/root")], 0),
            ["/run/containers/0/auth.json", "/root/.config/containers/auth.json", "/root/.docker/config.json"]
        );
        assert_eq!(files(&[], 1000), ["/run/user/1000/containers/auth.json"]);
        assert_eq!(
            files(&[("XDG_RUNTIME_DIR", "/a"), ("XDG_CONFIG_HOME", "/b")], 0),
            ["/a/containers/auth.json", "/b/containers/auth.json"]
        );
        assert_eq!(files(&[("HOME", "/root"), ("DOCKER_CONFIG", "/a")], 0), ["/a/config.json"]);
        assert_eq!(files(&[("REGISTRY_AUTH_FILE", "/a.json"), ("DOCKER_CONFIG", "/a")], 0), ["/a.json"]);
    }

    #[test]
    fn a_helper_takes_precedence_and_then_the_longest_path() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("auth.json");
        let entry = |token: &str| json!({"auth": encode_login(&Secret::new(token))});
        let logins = json!({
            "auths": {"a.example": entry("host"), "a.example/ci": entry("path"), "b.example": entry("unused")},
            "credHelpers": {"b.example": "roadstead"},
        });
        std::fs::write(&file, logins.to_string()).unwrap();

        for (location, expected) in [
            ("a.example/ci/docker.io", Some(Credential::Token(Secret::new("path")))),
            ("a.example/cideploy", Some(Credential::Token(Secret::new("host")))),
            ("b.example/ci", Some(Credential::Helper("roadstead".to_owned()))),
            ("c.example/ci", None),
        ] {
            let found = PodmanLogin::read(&file, location).unwrap();
            assert_eq!(found.map(|login| login.credential), expected, "{location}");
        }
    }
}
