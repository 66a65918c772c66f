//! Decides whether the server prints a sign-in link for the web interface at start-up.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;
use roadstead_ui::SignInLink;

use crate::settings::Settings;
use crate::settings::anonymous_pull::is_local;

/// Creates a single-use admin sign-in link if three conditions hold: this is the first start, only this machine can
/// reach the server, and standard output is not logged. `stored` is the configuration before this start.
pub(super) fn create(
    stored: &Configuration,
    settings: &Settings,
    listen: SocketAddr,
    admin_token: &Secret,
) -> Option<SignInLink> {
    let is_wanted = stored.tokens.is_empty() && is_local(settings, listen) && !is_output_logged().unwrap_or(true);
    if is_wanted { SignInLink::new(admin_token.clone()) } else { None }
}

/// Whether standard output is a file or the journal of systemd, which other users may be able to read.
fn is_output_logged() -> io::Result<bool> {
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?).metadata()?;
    let stream = format!("{}:{}", output.dev(), output.ino());
    Ok(output.is_file() || std::env::var("JOURNAL_STREAM").is_ok_and(|journal| journal == stream))
}
