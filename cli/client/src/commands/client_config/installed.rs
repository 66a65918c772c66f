//! Tells other commands what `client-config install` has stored on this machine. They may run as any user.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use anyhow::Context as _;
use roadstead_api::FullRegistry;
use roadstead_cli_common::api::Api;
use roadstead_cli_common::connection::{Connection, ServerAccess};
use roadstead_cli_common::exit::progress;
use roadstead_proto::configuration::secret::Secret;
use url::Url;

use super::allowlist;
use super::layout::{Client, Layout, scopes_for_podman};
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
        has_direct_entry: setup.mode == Mode::Enforce && setup.options.has_token,
    };
    let any_host = setup.covers_all_hosts().then_some(hosts_toml::ANY_HOST);
    Some(setup.host_names().into_iter().chain(any_host).map(route).collect())
}

/// Whether an enforcing podman was configured for other rules than the server has now.
pub(crate) async fn is_allowlist_outdated(api: &Api, machine: &Machine, registries: &[FullRegistry]) -> Result<bool> {
    let Ok(layout) = Layout::of(Client::Podman, machine) else { return Ok(false) };
    let Some(setup) = Setup::read_without_token(layout.setup_folder())? else { return Ok(false) };
    let Some(registry) = registries.iter().find(|registry| registry.common.id == setup.registry_id) else {
        return Ok(false);
    };
    if setup.mode != Mode::Enforce || !setup.covers_all_hosts() || setup.address().host != api.host() {
        return Ok(false);
    }

    let current = Setup { allowlist: allowlist::fetch(api, registry).await?, ..setup.clone() };
    Ok(scopes_for_podman(&current) != scopes_for_podman(&setup))
}

/// Whether a client was configured with `--no-token`.
pub(crate) fn is_without_token(runtime: Runtime, machine: &Machine) -> bool {
    let mut layouts = Layout::all(machine).filter(|(client, _)| client.runtime() == Some(runtime));
    layouts.any(|(_, layout)| {
        matches!(Setup::read_without_token(layout.setup_folder()), Ok(Some(setup)) if !setup.options.has_token)
    })
}

/// A configured client that runs in a container, where `doctor` cannot ask it.
pub(crate) struct ContainerClient {
    pub(crate) name: &'static str,
    pub(crate) mode: Mode,
    pub(crate) has_token: bool,
    /// `None` if there is none, or if this user cannot read it.
    pub(crate) token: Option<Secret>,
    pub(crate) covers_all_hosts: bool,
    pub(crate) excluded: Vec<String>,
}

pub(crate) fn container_clients(machine: &Machine) -> Vec<ContainerClient> {
    let read = |(client, layout): (Client, Layout)| {
        let folder = layout.setup_folder();
        let setup = Setup::read(folder).or_else(|_| Setup::read_without_token(folder)).ok()??;
        Some(ContainerClient {
            name: client.name(),
            mode: setup.mode,
            has_token: setup.options.has_token,
            token: setup.token(),
            covers_all_hosts: setup.covers_all_hosts(),
            excluded: setup.options.excluded,
        })
    };
    Layout::all(machine).filter(|(client, _)| client.runtime().is_none()).filter_map(read).collect()
}
