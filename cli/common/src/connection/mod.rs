//! Finds the server address and the token: from flags, variables, a saved login, or the data directory.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

pub use roadstead_https::is_loopback;
use roadstead_https::{Certificates, PemError};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text_file;
use url::Url;

use crate::arguments::Format;
use crate::own_secrets::is_token;
use crate::private_file;
use crate::private_folder::is_in_use;
use crate::saved_logins::{Login, Logins, SavedToken, host_of};

pub const URL_VARIABLE: &str = "ROADSTEAD_URL";
pub const TOKEN_VARIABLE: &str = "ROADSTEAD_TOKEN";
pub const CA_VARIABLE: &str = "ROADSTEAD_CA";
/// Default address of `roadstead serve`.
const URL: &str = "http://127.0.0.1:8080";
/// Default admin token file of `roadstead serve`.
const TOKEN_FILE: &str = "./roadstead-data/admin-token";

// Not a doc comment: clap would print it instead of the description of the command that flattens this struct.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Server")]
pub struct ServerAccess {
    /// The server's URL [default: that of the last login, or http://127.0.0.1:8080] [environment: ROADSTEAD_URL]
    #[arg(long, global = true, hide_short_help = true)]
    pub url: Option<String>,

    /// Read the token from this file; alternatively, set ROADSTEAD_TOKEN to the token itself
    #[arg(long, value_name = "FILE", global = true, hide_short_help = true)]
    pub token_file: Option<PathBuf>,

    /// Additional CA certificates (PEM) to trust when connecting to the server [environment: ROADSTEAD_CA]
    #[arg(long, value_name = "FILE", global = true, hide_short_help = true)]
    pub ca: Option<PathBuf>,

    /// The output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t, global = true, help_heading = None)]
    pub output: Format,
}

/// Server address and token.
#[derive(Debug)]
pub struct Connection {
    /// The server's base URL, without a trailing slash and without `/api/…`.
    pub url: Url,
    /// The API token. Without one, only requests that need no authentication succeed.
    pub token: Option<Secret>,
    /// Where the token came from. The error message says so if the server rejects the token.
    pub origin: TokenSource,
    /// Certificate authorities that are trusted in addition to those of the system.
    pub authorities: Option<Certificates>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenSource {
    None,
    Variable,
    /// The token was read from a file: the one given by `--token-file`, or the admin token file at its default path.
    File(PathBuf),
    /// The token was saved by `roadstead login`.
    Login,
    /// The token is the `token` attribute of Terraform's `provider` block.
    ProviderBlock,
}

#[derive(Debug, thiserror::Error)]
pub enum ServerAccessError {
    /// The server address is not a valid URL. The message does not repeat the text, which may contain a password.
    #[error(
        "{from} is not a valid server URL; use a URL such as http://127.0.0.1:8080, without credentials or a query"
    )]
    Url {
        /// The name of the flag or environment variable that holds the invalid URL.
        from: &'static str,
    },
    #[error("cannot read the token from {}: {reason}; set --token-file to another file, or set {TOKEN_VARIABLE}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("cannot read the CA certificates from {}; set --ca or {CA_VARIABLE} to a PEM file: {reason}", path.display())]
    Authorities { path: PathBuf, reason: String },
    #[error("cannot read the token from standard input")]
    Input(#[source] io::Error),
    #[error("cannot store the login without a home directory; set HOME")]
    NoHome,
    /// The file or variable does not contain a token.
    #[error("{0} does not contain a valid token; a token consists of ASCII characters without spaces")]
    NoToken(String),
}

impl ServerAccess {
    /// Whether neither the flags nor the environment name a server or a token.
    pub fn is_unset(&self, variable: &impl Fn(&str) -> Option<OsString>) -> bool {
        let is_set = |name| variable(name).is_some_and(|value| !value.is_empty());
        self.url.is_none() && self.token_file.is_none() && !is_set(URL_VARIABLE) && !is_set(TOKEN_VARIABLE)
    }

    /// Selects the server of the last `roadstead login`. `None` if that login does not apply.
    ///
    /// It does not apply if a token is given, which may be meant for another server. Neither does it apply beside the
    /// data directory of a running server, where commands mean that server.
    pub fn of_last_login(&self, variable: &impl Fn(&str) -> Option<OsString>) -> Option<Self> {
        if !self.is_unset(variable) || Path::new(TOKEN_FILE).parent().is_some_and(is_in_use) {
            return None;
        }

        let Login { url, ca, .. } = Logins::of_user(variable)?.last().ok()??;
        let given_ca =
            self.ca.clone().or_else(|| variable(CA_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from));
        Some(Self { url: Some(url.as_str().trim_end_matches('/').to_owned()), ca: given_ca.or(ca), ..self.clone() })
    }
}

impl Connection {
    /// Reads address and token from the flags, then from the environment.
    pub fn find(access: ServerAccess, variable: impl Fn(&str) -> Option<OsString>) -> Result<Self, ServerAccessError> {
        Self::find_with(access, variable, Path::new(TOKEN_FILE))
    }

    fn find_with(
        access: ServerAccess,
        variable: impl Fn(&str) -> Option<OsString>,
        found: &Path,
    ) -> Result<Self, ServerAccessError> {
        let set = |name| variable(name).filter(|value| !value.is_empty());
        let url = server_url(access.url.as_deref(), &variable)?;

        let login = Logins::of_user(&variable).and_then(|logins| logins.get(&host_of(&url)).ok().flatten());
        // A saved login is used only if the scheme matches too, so that a token saved for HTTPS is never sent over
        // plain HTTP.
        let login = login.filter(|login| login.url.origin() == url.origin());
        let ca = access.ca.or_else(|| set(CA_VARIABLE).map(PathBuf::from));

        let (token, origin) = match (access.token_file, set(TOKEN_VARIABLE)) {
            (Some(path), _) => (Some(read_existing(&path)?), TokenSource::File(path)),
            (None, Some(text)) => (Some(Secret::trimmed(&text.to_string_lossy())), TokenSource::Variable),
            (None, None) if let Some(login) = login => {
                return Self::of_login(Login { url, ca: ca.or(login.ca), ..login });
            }
            // As a last resort, the admin token is read from the default data directory. This is done only for a
            // loopback URL, and only while a running server holds the lock on that directory. If the server were down,
            // another user's program could listen at its address and receive the token.
            (None, None)
                if is_loopback(&url)
                    && found.parent().is_some_and(is_in_use)
                    && let Some(token) = read_token_file(found)? =>
            {
                (Some(token), TokenSource::File(found.to_owned()))
            }
            (None, None) => (None, TokenSource::None),
        };

        Self::new(url, token, origin, ca.as_deref())
    }

    /// Creates the connection for a saved login. If the login refers to a token file or a CA file, reads those files.
    pub fn of_login(login: Login) -> Result<Self, ServerAccessError> {
        let Login { url, token, ca } = login;
        let (token, origin) = match token {
            None => (None, TokenSource::None),
            Some(SavedToken::Token(token)) => (Some(Secret::new(token)), TokenSource::Login),
            Some(SavedToken::TokenFile(path)) => (Some(read_existing(&path)?), TokenSource::File(path)),
        };
        Self::new(url, token, origin, ca.as_deref())
    }

    /// Checks the token, and reads the CA certificates from the file `ca`.
    pub fn new(
        url: Url,
        token: Option<Secret>,
        origin: TokenSource,
        ca: Option<&Path>,
    ) -> Result<Self, ServerAccessError> {
        if token.as_ref().is_some_and(|token| !is_token(token)) {
            return Err(ServerAccessError::NoToken(match &origin {
                TokenSource::File(path) => path.display().to_string(),
                TokenSource::Login | TokenSource::ProviderBlock => "the input".to_owned(),
                TokenSource::Variable | TokenSource::None => TOKEN_VARIABLE.to_owned(),
            }));
        }

        let authorities = ca.map(read_authorities).transpose()?;
        Ok(Self { url, token, origin, authorities })
    }

    /// Trusts the CA certificates in `pem` instead of those from a file.
    pub fn trusting(self, pem: &str) -> Result<Self, PemError> {
        Ok(Self { authorities: Some(Certificates::from_pem(pem.as_bytes())?), ..self })
    }
}

/// The URL of the server, from the flag or the environment.
pub fn server_url(flag: Option<&str>, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Url, ServerAccessError> {
    match (flag, variable(URL_VARIABLE).filter(|value| !value.is_empty())) {
        (Some(text), _) => parse_server_url(text).ok_or(ServerAccessError::Url { from: "--url" }),
        (None, Some(text)) => {
            text.to_str().and_then(parse_server_url).ok_or(ServerAccessError::Url { from: URL_VARIABLE })
        }
        (None, None) => Ok(parse_server_url(URL).expect("the default is an address")),
    }
}

fn read_existing(path: &Path) -> Result<Secret, ServerAccessError> {
    let missing = || ServerAccessError::File { path: path.to_owned(), reason: "there is no such file".to_owned() };
    read_token_file(path)?.ok_or_else(missing)
}

fn read_authorities(path: &Path) -> Result<Certificates, ServerAccessError> {
    let failed = |reason: String| ServerAccessError::Authorities { path: path.to_owned(), reason };
    let pem = text_file::COMMENTED.open(path).map_err(|error| failed(error.to_string()))?;
    Certificates::from_pem(pem.as_bytes()).map_err(|error| failed(error.to_string()))
}

/// Reads a token file; `None` if it does not exist. A permission error on the default admin token file also gives
/// `None`, because the user did not ask for that file.
fn read_token_file(path: &Path) -> Result<Option<Secret>, ServerAccessError> {
    match private_file::read(path) {
        Ok(found) => Ok(found.map(|found| found.content)),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && path == Path::new(TOKEN_FILE) => Ok(None),
        Err(error) => Err(ServerAccessError::File { path: path.to_owned(), reason: error.to_string() }),
    }
}

/// Parses the URL of a server. A trailing `/api/v1` or `/api/v4` is accepted and removed.
fn parse_server_url(text: &str) -> Option<Url> {
    let text = text.trim().trim_end_matches('/');
    let text = text.strip_suffix("/api/v4").or_else(|| text.strip_suffix("/api/v1")).unwrap_or(text);
    let url = Url::parse(text.trim_end_matches('/')).ok()?;

    let is_plain = matches!(url.scheme(), "http" | "https")
        && url.has_host()
        && url.username().is_empty()
        && url.password().is_none()
        && url.query().is_none()
        && url.fragment().is_none();
    is_plain.then_some(url)
}

#[cfg(test)]
mod tests;
