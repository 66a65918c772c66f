//! Tells other commands what `client-config install` has stored on this machine. They may run as any user.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use anyhow::Context as _;
use roadstead_cli_common::connection::{Connection, ServerAccess};
use roadstead_cli_common::exit::progress;
use roadstead_proto::configuration::secret::Secret;
use url::Url;

use super::layout::{Client, Layout};
use super::setup::Setup;
use crate::error::Result;
use crate::runtimes::{HostRoute, Machine, Mode, Runtime, hosts_toml};

/// What `doctor` and `why` say first in an outage, on a machine that cannot fall back.
pub(crate) const OUTAGE_REMEDY: &str = "This machine cannot pull while the server is down. To pull from the origins until \
                                        it is back, without rules or recalls, run `roadstead client-config mode \
                                        fallback`.";

/// The server of the first client that is configured on this machine, with its token. If this user can read no
/// client's token, the user's own login for that server is used. The file `ca` replaces the installed CA certificates.
pub(crate) fn connection(
    variable: &impl Fn(&str) -> Option<OsString>,
    ca: Option<&Path>,
) -> Result<Option<Connection>> {
    let mut without_token = None;
    for (_, layout) in Layout::all(&Machine::from_environment(variable)) {
        let folder = layout.setup_folder();
        let setup = match Setup::read(folder) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Setup::read_without_token(folder).ok().flatten()
            }
            setup => setup.context("cannot read the installed server and token (or set --url and --token-file)")?,
        };

        let Some(setup) = setup else { continue };
        let connection = setup.connection(folder, ca)?;
        if connection.token.is_some() {
            return Ok(Some(connection));
        }
        without_token.get_or_insert((connection, setup.options.has_token));
    }

    let Some((installed, is_token_hidden)) = without_token else { return Ok(None) };
    let access = ServerAccess { url: Some(installed.url.to_string()), ..ServerAccess::default() };
    let own = Connection::find(access, variable)?;
    if own.token.is_none() && is_token_hidden {
        progress(format_args!("Only root can read this runner's token. To use it, run this command with sudo."));
    }
    Ok(Some(Connection { token: own.token, origin: own.origin, ..installed }))
}

/// Whether any client is configured.
pub(crate) fn is_configured(machine: &Machine) -> bool {
    Layout::all(machine).any(|(_, layout)| matches!(Setup::read_without_token(layout.setup_folder()), Ok(Some(_))))
}

/// Whether any client is configured to pull only from the server at `url`.
pub(crate) fn is_enforced(machine: &Machine, url: &Url) -> bool {
    let mut setups =
        Layout::all(machine).filter_map(|(_, layout)| Setup::read_without_token(layout.setup_folder()).ok()?);
    setups.any(|setup| setup.mode == Mode::Enforce && setup.options.url.origin() == url.origin())
}

/// The routes that were installed for a client, without its token. They are for users who cannot read its own files.
/// `None` unless they lead to the server at `host`.
pub(crate) fn routes(runtime: Runtime, machine: &Machine, host: &str) -> Option<Vec<HostRoute>> {
    let (_, layout) = Layout::all(machine).find(|(client, _)| client.runtime() == Some(runtime))?;
    let setup = Setup::read_without_token(layout.setup_folder()).ok()??;
    if setup.address().host != host || !matches!(layout, Layout::HostFolders { .. }) {
        return None;
    }

    let route = |host: &str| HostRoute {
        host: host.to_owned(),
        path: setup.prefix.clone(),
        mode: setup.mode,
        token: None,
        login: None,
        setting: hosts_toml::FILE_NAME,
        sends_host: true,
    };
    Some(setup.host_names().into_iter().map(route).collect())
}

/// The names and tokens of the configured clients that run in containers, where `doctor` cannot ask them.
pub(crate) fn container_tokens(machine: &Machine) -> Vec<(&'static str, Secret)> {
    let token_of = |(client, layout): (Client, Layout)| {
        let setup = Setup::read(layout.setup_folder()).ok()??;
        Some((client.name(), setup.token()?))
    };
    Layout::all(machine).filter(|(client, _)| client.runtime().is_none()).filter_map(token_of).collect()
}
