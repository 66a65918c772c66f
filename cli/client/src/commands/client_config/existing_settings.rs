//! Finds the settings of a machine that the new files would cancel. Each is either carried over into the files, or named
//! before anything is changed.

use std::path::Path;

use anyhow::Context as _;
use roadstead_proto::text::list;

use super::coverage::has_own_default;
use super::layout::{Client, Layout};
use super::setup::Setup;
use crate::error::Result;
use crate::runtimes::Machine;
use crate::runtimes::docker::{self, InsecureRegistries};
use crate::runtimes::hosts_toml::{self, ANY_HOST};
use crate::runtimes::podman::{self, PodmanSettings};
use crate::runtimes::podman_policy::SignaturePolicy;

/// What the operator should know about the machine's settings. Each entry is a sentence.
#[derive(Default)]
pub(super) struct Findings {
    /// Settings that would stop working. The operator has to confirm that.
    pub(super) losses: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// The machine, and what is known from elsewhere.
pub(super) struct ExistingSettings<'a> {
    pub(super) machine: &'a Machine,
    pub(super) insecure: &'a InsecureRegistries,
    /// What an earlier run has set up. Its losses have been confirmed.
    pub(super) installed: Option<&'a Setup>,
    /// The hosts whose upstream has no TLS, according to the server.
    pub(super) plain_upstreams: &'a [String],
}

impl ExistingSettings<'_> {
    /// Adds to `setup` what can be carried over.
    pub(super) fn carry_over(&self, client: Client, layout: &Layout, setup: &mut Setup) -> Result<Findings> {
        let mut findings = Findings::default();
        match layout {
            Layout::HostFolders { certs_dir, .. } => {
                findings.losses.extend(self.lost_default(certs_dir, setup));
                findings.losses.extend(self.insecure_networks(setup));
                findings.warnings.extend(hosts_with_own_settings(certs_dir, setup)?);
                if client == Client::Dind {
                    findings.losses.extend(self.insecure_registries_of_jobs(setup));
                }
            }
            Layout::Podman { config_dir, is_for_user, .. } => {
                self.podman_entries(&config_dir.join(podman::DROP_IN), setup, &mut findings)?;
                findings.losses.extend(self.lost_signatures(*is_for_user, setup)?);
            }
            Layout::Buildx { .. } => {}
        }
        Ok(findings)
    }

    fn new_hosts<'s>(&self, setup: &'s Setup) -> Vec<&'s str> {
        let confirmed = self.installed.map(Setup::host_names).unwrap_or_default();
        setup.host_names().into_iter().filter(|host| !confirmed.contains(host)).collect()
    }

    /// Clients read `_default` only for hosts without a folder of their own.
    fn lost_default(&self, certs_dir: &Path, setup: &Setup) -> Option<String> {
        let mut hosts = self.new_hosts(setup);
        hosts.retain(|host| !hosts_toml::folder_of(certs_dir, host).exists());

        let remedy =
            if setup.covers_all_hosts() { "copy them into its own directory" } else { "skip it with --exclude" };
        (has_own_default(certs_dir) && !hosts.is_empty()).then(|| {
            format!(
                "The settings in {} will no longer apply to {}. To keep them for a host, {remedy}.",
                certs_dir.join(ANY_HOST).display(),
                list(&hosts)
            )
        })
    }

    /// Whether a host is in one of Docker's insecure networks depends on DNS at the time of each request, so that cannot
    /// be carried over.
    fn insecure_networks(&self, setup: &Setup) -> Option<String> {
        let mut hosts = self.new_hosts(setup);
        hosts.retain(|host| !docker::is_public(host) && !self.insecure.hosts.iter().any(|listed| listed == host));
        if setup.covers_all_hosts() && !self.installed.is_some_and(Setup::covers_all_hosts) {
            hosts = vec!["any host"];
        }

        (!self.insecure.networks.is_empty() && !hosts.is_empty()).then(|| {
            format!(
                "The networks in Docker's `insecure-registries` ({}) will no longer apply to {}. If a host needs that \
                 setting, list it there by name.",
                self.insecure.networks.join(", "),
                list(&hosts)
            )
        })
    }

    /// The settings of a job's engine are unknown here. A job that pushes to a host without TLS must list it, though.
    fn insecure_registries_of_jobs(&self, setup: &Setup) -> Option<String> {
        let mut hosts = self.new_hosts(setup);
        hosts.retain(|host| self.plain_upstreams.iter().any(|plain| plain == host));
        (!hosts.is_empty()).then(|| {
            format!(
                "A job's `--insecure-registry` will no longer apply to {}. If jobs need it, skip the host with \
                 --exclude.",
                list(&hosts)
            )
        })
    }

    fn lost_signatures(&self, is_for_user: bool, setup: &Setup) -> Result<Vec<String>> {
        let policies = SignaturePolicy::affected(self.machine, is_for_user)
            .context("nothing was changed: cannot check whether podman requires signatures; repair its policy")?;
        let as_root = if is_for_user { ", also as root if root has configured podman" } else { "" };

        let loss = |policy: SignaturePolicy| {
            let mut hosts = self.new_hosts(setup);
            hosts.retain(|host| policy.requires_signatures(host));
            (!hosts.is_empty()).then(|| {
                format!(
                    "{} requires signatures for images from {}. podman will look for them under Roadstead's address, \
                     so such pulls can fail in both modes. To keep them working, add `--exclude {}`{as_root}.",
                    policy.file.display(),
                    list(&hosts),
                    hosts.join(" --exclude ")
                )
            })
        };
        Ok(policies.into_iter().filter_map(loss).collect())
    }

    /// podman uses only one entry for an image: the one with the longest prefix, and of equal ones the last.
    fn podman_entries(&self, drop_in: &Path, setup: &mut Setup, findings: &mut Findings) -> Result<()> {
        let settings = PodmanSettings::without_roadstead(self.machine)?;
        setup.credential_helpers = settings.credential_helpers.clone();
        if let Some(file) = settings.helpers_file.as_ref().filter(|file| settings.is_read_after(file, drop_in)) {
            findings.warnings.push(format!(
                "{} overrides `credential-helpers`. Add \"{}\" to that list, or podman will not find the runner's token.",
                file.display(),
                podman::RUNNER_HELPER
            ));
        }

        let new_hosts: Vec<String> = self.new_hosts(setup).into_iter().map(str::to_owned).collect();
        setup.hosts.retain(|host| {
            let Some(entry) = settings.entry_for(&host.name) else { return true };
            let (name, file) = (&host.name, entry.file.display());
            if entry.registry.blocked {
                findings.warnings.push(format!("{name} was left out, so that it stays blocked by {file}."));
                return false;
            }

            if entry.prefix == *name && settings.is_read_after(&entry.file, drop_in) {
                findings.warnings.push(format!("Pulls from {name} bypass Roadstead, because {file} takes precedence."));
            } else if let Some(lost) = entry.notable_settings().filter(|_| new_hosts.contains(name)) {
                findings.losses.push(format!(
                    "{file} sets {lost} for {name}, which will no longer apply. To keep it, skip the host with --exclude."
                ));
            }
            true
        });

        for entry in setup.hosts.iter().flat_map(|host| settings.entries_below(&host.name)) {
            let (prefix, file) = (&entry.prefix, entry.file.display());
            findings
                .warnings
                .push(format!("Pulls from {prefix} bypass Roadstead, because {file} has an entry for it."));
        }
        Ok(())
    }
}

/// Names the hosts that escape `_default`, because their folder cannot be given a file.
fn hosts_with_own_settings(certs_dir: &Path, setup: &Setup) -> Result<Option<String>> {
    if !setup.covers_all_hosts() {
        return Ok(None);
    }

    let (covered, exempt) = (setup.host_names(), setup.exempt_hosts());
    let mut hosts: Vec<String> = hosts_toml::host_folders(certs_dir)?.into_iter().map(|(host, _)| host).collect();
    hosts.retain(|host| !covered.contains(&host.as_str()) && !exempt.contains(host));
    Ok((!hosts.is_empty()).then(|| {
        format!(
            "Pulls from {} keep their own settings, and may bypass Roadstead. To cover such a host, remove its \
             hosts.toml from {}, or replace its link there with a copy, and run this command again.",
            list(&hosts),
            certs_dir.display()
        )
    }))
}
