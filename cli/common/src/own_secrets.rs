//! Recognises Roadstead's own secrets, such as the admin token and bucket credentials. A configuration file must not be
//! able to name one of them as the password of an upstream, because the secret would then be sent to that upstream.
//!
//! This is the check on the client side. The server also refuses its own tokens and keys as passwords of upstreams.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use roadstead_api::embedded_secrets::has_secret;
use roadstead_proto::configuration::secret::Secret;

/// Every environment variable whose name has this prefix is treated as Roadstead's own, and cannot supply an upstream's
/// password.
const PREFIX: &str = "ROADSTEAD_";

/// The environment variables that contain a secret of Roadstead, including the cloud credentials for its storage
/// bucket.
const VARIABLES: [&str; 17] = [
    "ROADSTEAD_TOKEN",
    "ROADSTEAD_ADMIN_TOKEN",
    "ROADSTEAD_SECRET_KEY",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AZURE_CLIENT_SECRET",
    "AZURE_STORAGE_CLIENT_SECRET",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCESS_KEY",
    "AZURE_STORAGE_MASTER_KEY",
    "AZURE_STORAGE_SAS_KEY",
    "AZURE_STORAGE_SAS_TOKEN",
    "AZURE_STORAGE_TOKEN",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "IDENTITY_HEADER",
];

/// The proxy variables count as secrets, because a proxy URL may contain a password.
const PROXY_VARIABLES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"];

/// Variables that name a file with a secret.
const FILE_VARIABLES: [&str; 9] = [
    "ROADSTEAD_ADMIN_TOKEN_FILE",
    "ROADSTEAD_SECRET_KEY_FILE",
    "ROADSTEAD_METRICS_TOKEN_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AZURE_FEDERATED_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_SERVICE_ACCOUNT",
];

/// The names of the secret files in a server's data directory. A file with one of these names is treated as a secret
/// wherever it is, because the documentation tells operators to keep copies under the same names.
const FILES: [&str; 2] = ["admin-token", "secret-key"];

/// The folder where `roadstead login` keeps tokens, relative to the user's configuration directory.
pub(crate) const LOGINS: &str = "roadstead/logins";

pub fn is_own_variable(name: &str) -> bool {
    // Names are compared without case, because the object storage libraries read their variables that way.
    let name = name.to_ascii_uppercase();
    name.starts_with(PREFIX) || VARIABLES.iter().chain(&PROXY_VARIABLES).any(|own| *own == name)
}

/// Returns the values of Roadstead's secret environment variables, such as `ROADSTEAD_ADMIN_TOKEN`. Unset variables are
/// skipped.
pub fn of_environment() -> impl Iterator<Item = Secret> {
    VARIABLES.into_iter().filter_map(|name| std::env::var(name).ok()).map(|value| Secret::trimmed(&value))
}

/// Whether `path` is one of Roadstead's secret files, such as the admin token or a saved login. Symbolic links are
/// followed.
pub fn is_own_file(path: &Path, variable: &impl Fn(&str) -> Option<OsString>) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let has_own_name = path.file_name().is_some_and(|name| FILES.iter().any(|own| name == *own));
    let is_named_by =
        |name| variable(name).and_then(|value| PathBuf::from(value).canonicalize().ok()).as_ref() == Some(&path);
    let is_login = path.parent().is_some_and(|folder| folder.ends_with(LOGINS));
    has_own_name || is_login || FILE_VARIABLES.into_iter().any(is_named_by)
}

/// Whether a password contains the value of one of Roadstead's secret environment variables, such as
/// `ROADSTEAD_ADMIN_TOKEN`.
pub fn is_own_secret(secret: &Secret, variable: &impl Fn(&str) -> Option<OsString>) -> bool {
    let is_contained =
        |name| variable(name).is_some_and(|value| has_secret(secret.expose(), value.to_string_lossy().trim()));
    VARIABLES.into_iter().any(is_contained)
}

/// Maximum length of a token. It keeps the content of an unrelated file from being sent as a token by accident.
pub(crate) const TOKEN_LENGTH_MAX: usize = 512;

/// Whether a text can be sent as a token.
pub fn is_token(token: &Secret) -> bool {
    let text = token.expose();
    (1..=TOKEN_LENGTH_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variable(name: &str) -> Option<OsString> {
        (name == "ROADSTEAD_TOKEN").then(|| "rst_own\n".into())
    }

    #[test]
    fn own_variables_are_recognised_by_name_and_by_value() {
        for name in
            ["ROADSTEAD_TOKEN", "ROADSTEAD_ANYTHING", "AWS_SECRET_ACCESS_KEY", "aws_session_token", "https_proxy"]
        {
            assert!(is_own_variable(name), "{name}");
        }
        assert!(!is_own_variable("HUB_PASSWORD") && !is_own_variable("AWS_REGISTRY_PASSWORD"));
        assert!(is_own_secret(&Secret::new("rst_own"), &variable));
        assert!(!is_own_secret(&Secret::new("rst_other"), &variable));
    }

    #[test]
    fn own_files_are_recognised_through_links_and_other_spellings() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for name in ["admin-token", "key", "password"] {
            std::fs::write(path(name), "x").unwrap();
        }
        std::fs::create_dir(path("sub")).unwrap();
        std::fs::create_dir_all(path(LOGINS)).unwrap();
        std::fs::write(path(LOGINS).join("a.example.json"), "{}").unwrap();
        std::os::unix::fs::symlink(path("admin-token"), path("harmless")).unwrap();
        let variable = |name: &str| (name == "ROADSTEAD_SECRET_KEY_FILE").then(|| path("key").into_os_string());
        for name in
            ["admin-token", "sub/../admin-token", "harmless", "key", "sub/../key", "roadstead/logins/a.example.json"]
        {
            assert!(is_own_file(&path(name), &variable), "{name}");
        }
        assert!(!is_own_file(&path("password"), &variable) && !is_own_file(&path("absent"), &variable));
    }
}
