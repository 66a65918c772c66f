//! Decides which hosts a client sends to Roadstead.
//!
//! A new machine sends all of them. One that is already configured keeps to the hosts that its files name, until someone
//! passes `--all-hosts`, because pulls and pushes that work there could stop.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::ensure;
use roadstead_api::FullRegistry;
use roadstead_proto::image::namespace::Namespace;

use super::layout::{Client, Layout};
use super::managed_files::is_managed;
use super::setup::{CoveredHost, Setup};
use crate::error::Result;
use crate::find::Named as _;
use crate::output::cell;
use crate::runtimes::docker::InsecureRegistries;
use crate::runtimes::hosts_toml::{self, ANY_HOST, OriginTransport};
use crate::runtimes::{entries, remote_hosts};

/// What the choice of hosts depends on, apart from the options.
pub(super) struct Coverage<'a> {
    pub(super) client: Client,
    pub(super) layout: &'a Layout,
    pub(super) installed: Option<&'a Setup>,
    /// Empty unless the client is Docker.
    pub(super) insecure: &'a InsecureRegistries,
}

impl Coverage<'_> {
    /// Whether the machine gets all hosts without `--all-hosts`.
    pub(super) fn has_all_hosts_by_default(&self, has_token: bool) -> bool {
        self.installed.map_or_else(|| has_token && !self.is_configured(), |installed| installed.all_hosts)
    }

    /// Whether an earlier run has configured the client, or the machine has settings of its own for any host.
    pub(super) fn is_configured(&self) -> bool {
        let has_default = matches!(self.layout, Layout::HostFolders { certs_dir, .. } if has_own_default(certs_dir));
        self.installed.is_some() || has_default || !self.insecure.networks.is_empty()
    }

    /// The hosts that the files of `setup` must name.
    pub(super) fn hosts(&self, setup: &Setup, registry: &FullRegistry) -> Result<Vec<CoveredHost>> {
        let served = remote_hosts(registry);
        let mut names: Vec<String> = served.iter().map(Namespace::to_string).collect();

        let mut further = BTreeSet::new();
        for host in setup.options.included.iter().filter_map(|host| host.parse::<Namespace>().ok()) {
            let can_name_port = matches!(self.layout, Layout::HostFolders { .. }) || served.contains(&host);
            ensure!(
                can_name_port || host.without_port() == host.as_str(),
                "nothing was changed: {} cannot name the port of {host} to Roadstead. Add an upstream for that host, or \
                 skip it with --exclude",
                self.client.name()
            );
            further.extend(host.aliases().iter().map(Namespace::to_string));
        }
        if let Layout::HostFolders { certs_dir, .. } = self.layout
            && setup.covers_all_hosts()
        {
            further.extend(self.hosts_with_settings(certs_dir)?);
        }
        further.retain(|host| !names.contains(host));
        names.extend(further);

        let exempt = setup.exempt_hosts();
        names.retain(|host| !exempt.contains(host));
        ensure!(
            !names.is_empty() || (setup.covers_all_hosts() && self.client != Client::Podman),
            "registry `{}` serves no host that could be configured; add an upstream with `roadstead upstream create`, \
             or name the host that an existing one mirrors with `roadstead upstream update UPSTREAM --stands-for HOST`",
            cell(registry.name())
        );

        // Once a host has a `hosts.toml`, Docker ignores `insecure-registries` for it.
        let covered = |name: String| {
            let is_insecure = self.insecure.hosts.contains(&name);
            CoveredHost { name, origin: if is_insecure { OriginTransport::Insecure } else { OriginTransport::Tls } }
        };
        Ok(names.into_iter().map(covered).collect())
    }

    /// The hosts that `_default` would miss, or whose settings it would cancel.
    fn hosts_with_settings(&self, certs_dir: &Path) -> Result<BTreeSet<String>> {
        let mut hosts = hosts_toml::hosts_that_need_a_file(certs_dir, is_managed)?;
        let is_new = |host: &&String| Namespace::host(host).is_ok() && !hosts_toml::folder_of(certs_dir, host).exists();
        hosts.extend(self.insecure.hosts.iter().filter(is_new).cloned());
        Ok(hosts)
    }
}

/// Whether someone else has put settings for all hosts into `certs_dir`.
pub(super) fn has_own_default(certs_dir: &Path) -> bool {
    entries(&certs_dir.join(ANY_HOST)).map_or(true, |files| files.iter().any(|file| !is_managed(file)))
}
