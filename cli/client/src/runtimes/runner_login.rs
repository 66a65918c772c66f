//! Gives podman the token of a runner through a credential helper.
//!
//! podman reads none of its usual login files once a job names its own, as with `--authfile`. It does still ask the
//! helpers in `registries.conf`. The helper is a script, so that pulls do not depend on the `roadstead` binary.

use std::io;
use std::path::Path;

use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::text_file;
use serde_json::{Value, json};

use super::if_exists;
use super::podman_login::{Credential, PodmanLogin};

/// The file with the token, in the user's directory for podman. After a comment, it has the server's host on one line,
/// and the helper's answer on the next.
pub(crate) const FILE_NAME: &str = "roadstead-login";
pub(crate) const PROGRAM: &str = "docker-credential-roadstead-runner";

/// The body of the helper. podman asks it about every registry, so it must answer only for Roadstead's host. Any error
/// but the last line's would fail anonymous pulls from other registries. `erase` succeeds without removing anything,
/// because `podman logout` would otherwise fail for every registry.
pub(crate) const SCRIPT: &str = r#"login=$HOME/.config/containers/roadstead-login
if [ "$1" = list ]; then
    echo '{}'
    exit
fi
if [ "$1" = erase ]; then
    exit
fi
if [ "$1" = get ] && [ -r "$login" ]; then
    read -r requested
    { read -r _; read -r host; read -r answer; } <"$login"
    if [ "$requested" = "$host" ]; then
        printf '%s\n' "$answer"
        exit
    fi
fi
echo 'credentials not found in native keychain'
exit 1
"#;

/// The lines of the login file that follow its comment.
pub(crate) fn content(host: &str, token: &Secret) -> String {
    format!("{host}\n{}\n", json!({"ServerURL": host, "Username": "ci", "Secret": token.expose()}))
}

/// The login for `host` in `file`, if there is one.
pub(super) fn read(file: &Path, host: &str) -> io::Result<Option<PodmanLogin>> {
    let text = if_exists(file, text_file::SETTINGS.open(file))?.unwrap_or_default();
    let answer: Value = text.lines().nth(2).and_then(|line| line.parse().ok()).unwrap_or_default();

    let token = answer["Secret"].as_str().filter(|_| answer["ServerURL"] == host);
    Ok(token.map(|token| PodmanLogin {
        file: file.to_owned(),
        key: host.to_owned(),
        credential: Credential::Token(Secret::new(token)),
    }))
}
