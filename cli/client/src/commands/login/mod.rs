//! `roadstead login` and `logout`: store or remove the user's token, and register the credential helper in docker's
//! configuration.

pub mod credential_helper;
pub(crate) mod ui;

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use roadstead_api::v1;
use roadstead_cli_common::api::Api;
use roadstead_cli_common::connection::{
    CA_VARIABLE, Connection, ServerAccess, ServerAccessError, TOKEN_VARIABLE, server_url,
};
use roadstead_cli_common::saved_logins::{Login, Logins, SavedToken, host_of};
use roadstead_proto::text::shell_word;
use serde_json::json;
use url::Url;

use self::credential_helper::PROGRAM;
use crate::error::Result;
use crate::output::{CommandOutput, cell};
use crate::password;
use crate::runtimes::docker_config::DockerConfig;

pub(crate) const LONG_ABOUT: &str = "\
Sign in to the server, so that docker, podman, buildah and skopeo can pull from it.

The token is read from --token-file, ROADSTEAD_TOKEN or standard input, and saved in ~/.config/roadstead/logins.
Other roadstead commands then use this server and token, unless you give them a URL or a token.

Container clients never see the token. For each pull, they run the credential helper docker-credential-roadstead,
which is registered in ~/.docker/config.json, and get a password that allows only pulls and expires after an hour.

A token file is read again each time, so the token in it can be renewed, as Kubernetes does for service accounts.";

const SAVE_FAILED: &str = "cannot store the login";

/// The files of the current user that `login` and `logout` change.
#[derive(Debug)]
pub(crate) struct UserFiles {
    host: String,
    logins: Logins,
    docker: DockerConfig,
    /// The directories of `PATH`.
    search: Vec<PathBuf>,
}

impl UserFiles {
    pub fn of(url: &Url, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Self, ServerAccessError> {
        let set = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let logins = Logins::of_user(variable).ok_or(ServerAccessError::NoHome)?;
        let docker = set("DOCKER_CONFIG").or_else(|| Some(set("HOME")?.join(".docker")));
        let docker = DockerConfig::in_folder(&docker.ok_or(ServerAccessError::NoHome)?);
        let search = variable("PATH").map(|paths| std::env::split_paths(&paths).collect()).unwrap_or_default();
        Ok(Self { host: host_of(url), logins, docker, search })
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
    files.docker.set_helper(&files.host, Some(credential_helper::NAME))?;
    files.logins.save(&files.host, &login).context(SAVE_FAILED)?;
    files.logins.remember(&files.host).context(SAVE_FAILED)?;

    let text = format!(
        "Signed in to {} as `{}` ({}). docker, podman, buildah and skopeo can pull from it now.\n",
        files.host,
        cell(&caller.name),
        caller.role
    );
    Ok(CommandOutput::new(text, caller.into_json()))
}

fn read_input(host: &str) -> io::Result<String> {
    Ok(password::ask(&format!("Token for {host}: "))?.expose().to_owned())
}

/// Runs `roadstead logout`: removes the saved token and the entry in docker's configuration.
///
/// The token itself is not read, so logging out also works if the file given to `login --token-file` no longer exists.
pub(crate) fn logout(access: &ServerAccess, variable: &impl Fn(&str) -> Option<OsString>) -> Result {
    let files = UserFiles::of(&server_url(access.url.as_deref(), variable)?, variable)?;
    files.docker.set_helper(&files.host, None)?;
    let was_signed_in = files.logins.remove(&files.host).context(SAVE_FAILED)?;

    let text = if was_signed_in { "Removed the login for" } else { "There was no login for" };
    Ok(CommandOutput::new(format!("{text} {}.\n", files.host), json!({"was_signed_in": was_signed_in})))
}
