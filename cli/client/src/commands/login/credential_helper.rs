//! Roadstead's credential helper for docker, podman, buildah and skopeo. These clients run
//! `docker-credential-roadstead` with an action such as `get`, and exchange JSON with it on standard input and output
//! (<https://github.com/docker/docker-credential-helpers#development>).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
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
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text_file;
use serde::{Deserialize, Serialize};
use serde_json::json;
use url::Url;

/// The name of this helper in `credHelpers` of docker's `config.json`.
pub(crate) const NAME: &str = "roadstead";
pub const PROGRAM: &str = "docker-credential-roadstead";

pub const LONG_ABOUT: &str = "\
Act as the credential helper for docker, podman, buildah and skopeo.

These clients run this program as docker-credential-roadstead. `roadstead login` sets that up.";

/// The user name that is returned with a short-lived pull password. The server accepts any user name.
const USERNAME: &str = "login-token";
/// The exact text by which a helper reports that it has no credentials. Clients then continue anonymously, but stop
/// after any other error.
const NOT_FOUND: &str = "credentials not found in native keychain";
/// Time limit for getting a password from the server. It is short, because an image build asks for the credentials of
/// every configured registry. If this server is unreachable, even a build that does not use it waits this long.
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
    Threads(#[source] io::Error),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("{0} did not return a password within {seconds} s; check that it is reachable", seconds = PASSWORD_TIMEOUT.as_secs())]
    Timeout(String),
    #[error("`{0}` is not a server address")]
    Host(String),
    #[error("cannot read or write the saved login")]
    File(#[from] io::Error),
    #[error("cannot read the client's request")]
    Request(#[from] serde_json::Error),
}

/// Answers one credential helper request of docker or podman.
///
/// Image builds and podman's remote client ask for the credentials of every registry before they pull from any, and
/// stop at the first failure. `get` and `list` therefore never fail: they answer that there are no credentials, and
/// print the reason to standard error, which the client shows. `store` and `erase` are explicit actions of the user, so
/// their failures are reported.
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
        // Without a home directory no login can be stored, so there is nothing to erase.
        Action::Erase => logins.map_or(Ok(()), |logins| erase(&logins)).map(|()| String::new()).map_err(failed),
    };

    // The credential helper protocol expects error messages on standard output too, not on standard error.
    let (Ok(text) | Err(text)) = &answer;
    if print(text).is_ok() && answer.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn without_credentials<T: Default>(error: HelperError) -> T {
    progress(format_args!("{PROGRAM}: continuing without credentials for Roadstead: {}", sentence(&error)));
    T::default()
}

/// Answers the helper's `get` action: returns the credentials, as JSON, for the server named on standard input. `None`
/// if the user is not signed in to that server.
fn get(logins: Logins) -> Result<Option<String>, HelperError> {
    let server_url = input()?.expose().to_owned();
    let host = host_in(&server_url).to_owned();
    let timeout = HelperError::Timeout(shown(&host));

    let (sender, receiver) = mpsc::channel();
    // The lookup runs in its own thread, because a tokio timeout cannot interrupt a blocking DNS lookup or file read.
    thread::Builder::new()
        .spawn(move || sender.send(password(&logins, &host)).is_ok())
        .map_err(HelperError::Threads)?;

    let password = receiver.recv_timeout(PASSWORD_TIMEOUT).unwrap_or(Err(timeout))?;
    let Some(secret) = password else { return Ok(None) };
    let credentials = Credentials { server_url, username: USERNAME.to_owned(), secret };
    Ok(Some(serde_json::to_string(&credentials)?))
}

fn password(logins: &Logins, host: &str) -> Result<Option<String>, HelperError> {
    let Some(login) = logins.get(host)? else { return Ok(None) };
    if login.token.is_none() {
        return Ok(None);
    }

    let connection = Connection::of_login(login)?;
    login_token(connection).map(Some)
}

fn list(logins: &Logins) -> Result<BTreeMap<String, &'static str>, HelperError> {
    let is_signed_in = |host: &String| {
        let login = logins.get(host).map_err(HelperError::from).unwrap_or_else(without_credentials);
        login.is_some_and(|login| login.token.is_some())
    };
    Ok(logins.hosts()?.into_iter().filter(is_signed_in).map(|host| (host, USERNAME)).collect())
}

fn store(logins: &Logins) -> Result<(), HelperError> {
    let Credentials { server_url, username, secret } = serde_json::from_str(input()?.expose())?;
    // `docker login` without a password asks this helper for one, gets a short-lived password, and then asks the helper
    // to store it. That password is ignored, so that it does not replace the saved long-lived token.
    if username == USERNAME {
        return Ok(());
    }

    let host = host_in(&server_url);
    let login = logins.get(host).ok().flatten().or_else(|| new_login(host));
    let login = login.ok_or_else(|| HelperError::Host(shown(host)))?;
    Ok(logins.save(host, &Login { token: Some(SavedToken::Token(secret)), ..login })?)
}

fn erase(logins: &Logins) -> Result<(), HelperError> {
    let server = input()?.expose().to_owned();
    let host = host_in(&server);
    match logins.get(host) {
        Ok(None) => Ok(()),
        Ok(Some(login)) => Ok(logins.save(host, &Login { token: None, ..login })?),
        // A login file that cannot be parsed is deleted: it may still contain the token, and an error would stop
        // `podman logout --all`.
        Err(_) => Ok(logins.remove(host).map(drop)?),
    }
}

/// The request of the client, which may contain a token.
fn input() -> io::Result<Secret> {
    text_file::secret(io::stdin())
}

/// Extracts the host and port from a server address, which docker and podman pass with or without a scheme and a path.
fn host_in(server: &str) -> &str {
    let server = server.split_once("://").map_or(server, |(_, rest)| rest);
    server.split('/').next().unwrap_or(server)
}

/// Creates a login for `host`, and guesses the scheme, which docker does not pass to helpers. By default, docker uses
/// plain HTTP only for loopback addresses.
fn new_login(host: &str) -> Option<Login> {
    let url = Url::parse(&format!("http://{host}")).ok()?;
    let url = if is_loopback(&url) { url } else { Url::parse(&format!("https://{host}")).ok()? };
    Some(Login { url, token: None, ca: None })
}

#[tokio::main(flavor = "current_thread")]
async fn login_token(connection: Connection) -> Result<String, HelperError> {
    let api = Api::new(connection)?;
    let created = api.call("get a password for pulls", v1::CREATE_LOGIN_TOKEN).await?;
    Ok(created.token.clone())
}
