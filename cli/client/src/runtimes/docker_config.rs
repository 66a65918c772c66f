//! Changes single entries in `config.json`, the `docker` command's file of logins. The rest of the file is the user's.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use roadstead_cli_common::private_file;
use roadstead_cli_common::private_folder::create_private;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text_file;
use serde_json::{Map, Value, json};

use super::hosts_toml::{decode_login, encode_login};
use crate::error::Result;

/// A user's `config.json`, which need not exist yet. podman, buildah and skopeo read it too.
#[derive(Debug)]
pub(crate) struct DockerConfig {
    path: PathBuf,
}

impl DockerConfig {
    pub(crate) const FILE_NAME: &str = "config.json";

    pub(crate) fn in_folder(folder: &Path) -> Self {
        // The file may be a symbolic link, even to a file that does not exist yet. The target is changed, not the link.
        let file = folder.join(Self::FILE_NAME);
        let target = std::fs::read_link(&file).map(|link| folder.join(link));
        Self { path: file.canonicalize().or(target).unwrap_or(file) }
    }

    /// The token that the file itself has for `host`.
    pub(crate) fn login(&self, host: &str) -> Result<Option<Secret>> {
        Ok(self.read()?["auths"][host]["auth"].as_str().and_then(decode_login))
    }

    /// The credential helper that Docker asks about `host`, in which case it ignores [`Self::login`].
    pub(crate) fn credential_store(&self, host: &str) -> Result<Option<String>> {
        let settings = self.read()?;
        let helper = settings["credHelpers"][host].as_str().or(settings["credsStore"].as_str());
        Ok(helper.filter(|name| !name.is_empty()).map(str::to_owned))
    }

    /// Stores a token for `host`, as `docker login` does. `None` removes it.
    pub(crate) fn set_login(&self, host: &str, token: Option<&Secret>) -> Result<()> {
        // Buildx sends `registrytoken` as it is. With `auth` alone, it would first ask the server for a token, and it
        // does not trust the CA that the builder has been given.
        let login = token.map(|token| json!({"auth": encode_login(token), "registrytoken": token.expose()}));
        self.change(|settings| with_entry(settings, "auths", host, login))
    }

    /// Sets the credential helper for `host`. `None` removes it.
    pub(crate) fn set_helper(&self, host: &str, helper: Option<&str>) -> Result<()> {
        self.change(|settings| with_helper(settings, host, helper))
    }

    fn read(&self) -> Result<Value> {
        let text = match text_file::SETTINGS.open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.with_context(|| self.failure())?,
        };
        if text.trim().is_empty() {
            return Ok(json!({}));
        }
        serde_json::from_str(&text).with_context(|| self.failure())
    }

    /// `change` returns `None` if the JSON is not a valid configuration.
    fn change(&self, change: impl FnOnce(Value) -> Option<Value>) -> Result<()> {
        let before = self.read()?;
        let after =
            change(before.clone()).context("it is not a valid configuration").with_context(|| self.failure())?;
        if after == before {
            return Ok(());
        }

        create_private(self.path.parent().unwrap_or(Path::new("."))).with_context(|| self.failure())?;
        private_file::replace(&self.path, &Secret::new(format!("{after:#}"))).with_context(|| self.failure())
    }

    fn failure(&self) -> String {
        format!("cannot change docker's configuration, {}", self.path.display())
    }
}

/// Adds or removes the credential helper for `host`. Also removes the host's credentials from any earlier `docker login`.
fn with_helper(mut settings: Value, host: &str, helper: Option<&str>) -> Option<Value> {
    if let Some(logins) = settings.get_mut("auths").and_then(Value::as_object_mut) {
        logins.remove(host);
    }
    with_entry(settings, "credHelpers", host, helper.map(Value::from))
}

/// Sets or removes the entry for `host` in one of the file's maps. An empty map is left out.
fn with_entry(mut settings: Value, map: &str, host: &str, entry: Option<Value>) -> Option<Value> {
    let maps = settings.as_object_mut()?;
    let mut entries = match maps.remove(map) {
        None | Some(Value::Null) => Map::new(),
        Some(Value::Object(entries)) => entries,
        Some(_) => return None,
    };

    match entry {
        Some(entry) => entries.insert(host.to_owned(), entry),
        None => entries.remove(host),
    };
    if !entries.is_empty() {
        maps.insert(map.to_owned(), entries.into());
    }
    Some(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_dockers_configuration_stays() {
        let before = json!({"auths": {"a.example": {}}, "credHelpers": {"gcr.io": "gcloud"}});
        let mut signed_in = before.clone();
        signed_in["auths"]["b.example:8080"] = json!({"auth": "a token that is valid for months"});
        let with = with_helper(signed_in, "b.example:8080", Some("roadstead")).unwrap();
        let helpers = json!({"gcr.io": "gcloud", "b.example:8080": "roadstead"});
        assert_eq!((&with["auths"], &with["credHelpers"]), (&before["auths"], &helpers));
        assert_eq!(with_helper(with, "b.example:8080", None), Some(before));
        for empty in [json!({}), json!({"credHelpers": null})] {
            assert_eq!(with_helper(empty, "b.example", None), Some(json!({})));
        }
        assert_eq!(with_helper(json!([]), "b.example", Some("roadstead")), None);
    }
}
