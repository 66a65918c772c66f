//! The credential helper of docker, which podman, buildah and skopeo use too. They start `docker-credential-roadstead` with an
//! action, and exchange JSON on standard input and output
//! (<https://github.com/docker/docker-credential-helpers#development>).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use roadstead_api::v1;
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::connection::{Connection, ServerAccessError, is_loopback};
use roadstead_cli_common::exit::{print, progress, sentence};
use roadstead_cli_common::saved_logins::{Login, Logins, SavedToken};
use roadstead_cli_common::text_forms::shown;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;

/// As docker's configuration names it.
pub(crate) const NAME: &str = "roadstead";
pub const PROGRAM: &str = "docker-credential-roadstead";

pub const LONG_ABOUT: &str = "\
Answer docker, podman, buildah and skopeo as their credential helper.

They start this program by the name docker-credential-roadstead. `roadstead login` sets it up.";

/// The user name of login tokens. Roadstead accepts any.
const USERNAME: &str = "login-token";
/// Longer than any request of docker.
const INPUT_MAX: u64 = 64 * 1024;
/// The only answer to `get` besides credentials after which clients continue.
const NOT_FOUND: &str = "credentials not found in native keychain";
/// Pulls from other registries wait this long while the server is unreachable, for example outside a VPN.
const PASSWORD_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum Action {
    Get,
    Store,
    Erase,
    List,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Credentials {
    #[serde(rename = "ServerURL")]
    server_url: String,
    username: String,
    secret: String,
}

#[derive(Debug, thiserror::Error)]
enum HelperError {
    #[error(transparent)]
    Access(#[from] ServerAccessError),
    #[error("the operating system refused to start a thread")]
    Threads(#[source] std::io::Error),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("{0} gave no password within {seconds} s; check that it is reachable", seconds = PASSWORD_TIMEOUT.as_secs())]
    Timeout(String),
    #[error("`{0}` is not the address of a server")]
    Host(String),
    #[error("the login cannot be read or written")]
    File(#[from] io::Error),
    #[error("the request of the client cannot be read")]
    Request(#[from] serde_json::Error),
}

/// Answers one request of a client.
///
/// Builds and podman's remote client call `get` or `list` for every registry before they pull from any, and stop at the first
/// failure. These actions therefore never fail: they answer that there are no credentials, and print the reason to standard error,
/// which clients pass on. `store` and `erase` are what the user asked for, so their failures are reported.
pub fn run(action: Action, variable: impl Fn(&str) -> Option<OsString>) -> ExitCode {
    let logins = Logins::of_user(&variable).ok_or(HelperError::Access(ServerAccessError::NoHome));
    let failed = |error: HelperError| sentence(&error);
    let answer = match action {
        Action::Get => logins.and_then(get).unwrap_or_else(without_credentials).ok_or_else(|| NOT_FOUND.to_owned()),
        Action::List => {
            let hosts = logins.and_then(|logins| list(&logins)).unwrap_or_else(without_credentials);
            Ok(json!(hosts).to_string())
        }
        Action::Store => logins.and_then(|logins| store(&logins)).map(|()| String::new()).map_err(failed),
        // Without a home directory there is no login.
        Action::Erase => logins.map_or(Ok(()), |logins| erase(&logins)).map(|()| String::new()).map_err(failed),
    };
    // Clients read an error from standard output too.
    let (Ok(text) | Err(text)) = &answer;
    if print(text).is_ok() && answer.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to `unwrap_or_else`")]
fn without_credentials<T: Default>(error: HelperError) -> T {
    progress(format_args!("{PROGRAM}: continuing without credentials for Roadstead: {}", sentence(&error)));
    T::default()
}

/// The credentials as JSON. `None` if the user is not signed in to the server.
fn get(logins: Logins) -> Result<Option<String>, HelperError> {
    let server_url = input()?.trim().to_owned();
    let host = host_in(&server_url).to_owned();
    let timeout = HelperError::Timeout(shown(&host));
    let (sender, receiver) = mpsc::channel();
    // A thread, because a timeout of the runtime would interrupt neither a DNS lookup nor the read of a file.
    thread::Builder::new()
        .spawn(move || sender.send(password(&logins, &host)).is_ok())
        .map_err(HelperError::Threads)?;
    let Some(secret) = receiver.recv_timeout(PASSWORD_TIMEOUT).unwrap_or(Err(timeout))? else { return Ok(None) };
    Ok(Some(serde_json::to_string(&Credentials { server_url, username: USERNAME.to_owned(), secret })?))
}

fn password(logins: &Logins, host: &str) -> Result<Option<String>, HelperError> {
    let login = logins.get(host)?.filter(|login| login.token.is_some());
    login.map(|login| login_token(Connection::of_login(login)?)).transpose()
}

fn list(logins: &Logins) -> Result<BTreeMap<String, &'static str>, HelperError> {
    let is_signed_in = |host: &String| {
        let login = logins.get(host).map_err(HelperError::from).unwrap_or_else(without_credentials);
        login.is_some_and(|login| login.token.is_some())
    };
    Ok(logins.hosts()?.into_iter().filter(is_signed_in).map(|host| (host, USERNAME)).collect())
}

fn store(logins: &Logins) -> Result<(), HelperError> {
    let Credentials { server_url, username, secret } = serde_json::from_str(&input()?)?;
    // After `docker login` without a password, docker returns what it got from here.
    if username == USERNAME {
        return Ok(());
    }
    let host = host_in(&server_url);
    let login = logins.get(host).ok().flatten().or_else(|| new_login(host));
    let login = login.ok_or_else(|| HelperError::Host(shown(host)))?;
    Ok(logins.save(host, &Login { token: Some(SavedToken::Token(secret)), ..login })?)
}

fn erase(logins: &Logins) -> Result<(), HelperError> {
    let server = input()?;
    let host = host_in(server.trim());
    match logins.get(host) {
        Ok(None) => Ok(()),
        Ok(Some(login)) => Ok(logins.save(host, &Login { token: None, ..login })?),
        // A damaged file may contain the token, and must not stop `podman logout --all`.
        Err(_) => Ok(logins.remove(host).map(drop)?),
    }
}

fn input() -> io::Result<String> {
    let mut input = String::new();
    io::stdin().take(INPUT_MAX).read_to_string(&mut input)?;
    Ok(input)
}

/// The host in the name of a server. Clients write it with or without a scheme and a path.
fn host_in(server: &str) -> &str {
    let server = server.split_once("://").map_or(server, |(_, rest)| rest);
    server.split('/').next().unwrap_or(server)
}

/// Docker does not say which scheme it used. It uses plain HTTP for loopback addresses only, unless it is configured otherwise.
fn new_login(host: &str) -> Option<Login> {
    let url = Url::parse(&format!("http://{host}")).ok()?;
    let url = if is_loopback(&url) { url } else { Url::parse(&format!("https://{host}")).ok()? };
    Some(Login { url, token: None, ca: None })
}

fn login_token(connection: Connection) -> Result<String, HelperError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(HelperError::Threads)?;
    runtime.block_on(async {
        let api = Api::new(connection)?;
        let created = api.call("get a password for pulls", v1::CREATE_LOGIN_TOKEN).await?;
        Ok(created.token.clone())
    })
}
