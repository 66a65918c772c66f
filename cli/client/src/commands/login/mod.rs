//! `roadstead login` and `logout`: store or remove the user's token, and register the credential helper in docker's
//! configuration.

pub mod credential_helper;
pub(crate) mod ui;

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use roadstead_api::v1;
use roadstead_cli_common::api::Api;
use roadstead_cli_common::connection::{
    CA_VARIABLE, Connection, ServerAccess, ServerAccessError, TOKEN_VARIABLE, server_url,
};
use roadstead_cli_common::private_file;
use roadstead_cli_common::private_folder::create_private;
use roadstead_cli_common::saved_logins::{Login, Logins, SavedToken, host_of};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text::shell_word;
use serde_json::{Map, Value, json};
use url::Url;

use self::credential_helper::PROGRAM;
use crate::error::Result;
use crate::output::{CommandOutput, cell};

pub(crate) const LONG_ABOUT: &str = "\
Sign in to the server, so that docker, podman, buildah and skopeo can pull from it.

The token is read from --token-file, ROADSTEAD_TOKEN or standard input, and saved in ~/.config/roadstead/logins.
Other roadstead commands use this login too.

Container clients never see the token. For each pull, they run the credential helper docker-credential-roadstead,
which is registered in ~/.docker/config.json, and get a password that allows only pulls and expires after an hour.

A token file is read again each time, so the token in it can be renewed, as Kubernetes does for service accounts.";

const SAVE_FAILED: &str = "cannot store the login";

/// The files of the current user that `login` and `logout` change.
#[derive(Debug)]
pub(crate) struct UserFiles {
    host: String,
    logins: Logins,
    /// `config.json` of docker, which podman, buildah and skopeo read too.
    docker: PathBuf,
    /// The directories of `PATH`.
    search: Vec<PathBuf>,
}

impl UserFiles {
    pub fn of(url: &Url, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Self, ServerAccessError> {
        let set = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let logins = Logins::of_user(variable).ok_or(ServerAccessError::NoHome)?;
        let docker = set("DOCKER_CONFIG").or_else(|| Some(set("HOME")?.join(".docker")));
        let docker = docker.ok_or(ServerAccessError::NoHome)?.join("config.json");
        let search = variable("PATH").map(|paths| std::env::split_paths(&paths).collect()).unwrap_or_default();
        Ok(Self { host: host_of(url), logins, docker, search })
    }

    /// Sets the credential helper for this host in docker's `config.json`. `None` removes it.
    fn set_helper(&self, helper: Option<&str>) -> Result<()> {
        // `config.json` may be a symbolic link, even to a file that does not exist yet. The target is replaced, not the
        // link.
        let target = std::fs::read_link(&self.docker).map(|link| self.docker.with_file_name(link));
        let path = self.docker.canonicalize().or(target).unwrap_or_else(|_| self.docker.clone());

        let change = || {
            let text = match std::fs::read_to_string(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => "{}".to_owned(),
                Ok(text) if text.trim().is_empty() => "{}".to_owned(),
                text => text?,
            };
            let before: Value = serde_json::from_str(&text)?;
            let after = with_helper(before.clone(), &self.host, helper).ok_or(io::ErrorKind::InvalidData)?;
            if after == before {
                return Ok(());
            }

            create_private(path.parent().unwrap_or(Path::new(".")))?;
            private_file::replace(&path, &Secret::new(format!("{after:#}")))
        };
        change().with_context(|| format!("cannot change docker's configuration, {}", path.display()))
    }

    /// Looks for `docker-credential-roadstead` in `PATH`. If it is missing, creates it as a symbolic link beside this
    /// executable. Fails if that directory is not in `PATH`.
    fn install_helper(&self) -> Result<()> {
        if self.search.iter().any(|directory| directory.join(PROGRAM).is_file()) {
            return Ok(());
        }

        let program = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("roadstead"));
        let link = program.with_file_name(PROGRAM);
        let is_found = link.parent().is_some_and(|directory| self.search.iter().any(|other| other == directory));
        ensure!(
            is_found && symlink(&program, &link).is_ok(),
            "docker needs {PROGRAM} on the PATH; create it with `sudo ln -s {} /usr/local/bin/{PROGRAM}`, then run \
             the command again",
            shell_word(program.display())
        );
        Ok(())
    }
}

/// Returns docker's configuration with the credential helper for `host` added or removed. Also removes the host's
/// credentials from any earlier `docker login`. `None` if the JSON is not a valid docker configuration.
fn with_helper(mut configuration: Value, host: &str, helper: Option<&str>) -> Option<Value> {
    let settings = configuration.as_object_mut()?;
    if let Some(tokens) = settings.get_mut("auths").and_then(Value::as_object_mut) {
        tokens.remove(host);
    }

    let mut helpers = match settings.remove("credHelpers") {
        None | Some(Value::Null) => Map::new(),
        Some(Value::Object(helpers)) => helpers,
        Some(_) => return None,
    };
    if let Some(helper) = helper {
        helpers.insert(host.to_owned(), helper.into());
    } else {
        helpers.remove(host);
    }
    if !helpers.is_empty() {
        settings.insert("credHelpers".to_owned(), helpers.into());
    }
    Some(configuration)
}

/// Runs `roadstead login`. The token comes from `--token-file`, the environment or standard input, and never from a
/// saved login or the local admin token.
pub async fn run(access: &ServerAccess, variable: &impl Fn(&str) -> Option<OsString>) -> Result {
    let set = |name| variable(name).filter(|value| !value.is_empty());
    let url = server_url(access.url.as_deref(), variable)?;
    let files = UserFiles::of(&url, variable)?;

    let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
    let token = match (&access.token_file, set(TOKEN_VARIABLE)) {
        (Some(path), _) => SavedToken::TokenFile(absolute(path.clone())),
        (None, Some(token)) => SavedToken::Token(token.to_string_lossy().trim().to_owned()),
        (None, None) => SavedToken::Token(read_input(&files.host).map_err(ServerAccessError::Input)?),
    };
    let ca = access.ca.clone().or_else(|| set(CA_VARIABLE).map(PathBuf::from)).map(absolute);
    let login = Login { url, token: Some(token), ca };

    let api = Api::new(Connection::of_login(login.clone())?)?;
    let caller = api.call("sign in", v1::WHOAMI).await?;

    files.install_helper()?;
    files.set_helper(Some(credential_helper::NAME))?;
    files.logins.save(&files.host, &login).context(SAVE_FAILED)?;

    let text = format!(
        "Signed in to {} as `{}` ({}). docker, podman, buildah and skopeo can pull from it now.\n",
        files.host,
        cell(&caller.name),
        caller.role
    );
    Ok(CommandOutput::new(text, caller.into_json()))
}

fn read_input(host: &str) -> io::Result<String> {
    let text = if io::stdin().is_terminal() {
        rpassword::prompt_password(format!("Token for {host}: "))?
    } else {
        credential_helper::input()?
    };
    Ok(text.trim().to_owned())
}

/// Runs `roadstead logout`: removes the saved token and the entry in docker's configuration.
///
/// The token itself is not read, so logging out also works if the file given to `login --token-file` no longer exists.
pub(crate) fn logout(access: &ServerAccess, variable: &impl Fn(&str) -> Option<OsString>) -> Result {
    let files = UserFiles::of(&server_url(access.url.as_deref(), variable)?, variable)?;
    files.set_helper(None)?;
    let was_signed_in = files.logins.remove(&files.host).context(SAVE_FAILED)?;

    let text = if was_signed_in { "Removed the login for" } else { "There was no login for" };
    Ok(CommandOutput::new(format!("{text} {}.\n", files.host), json!({"was_signed_in": was_signed_in})))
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
