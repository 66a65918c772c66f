//! The checks of `roadstead doctor` for hosts without an upstream: whether their pulls reach Roadstead, and why not.

use roadstead_api::FullRegistry;
use roadstead_cli_common::api::Api;

use super::Check;
use super::Outcome::{Failed, Note, Warning};
use crate::commands::client_config::installed::{self, ContainerClient};
use crate::runtimes::hosts_toml::{self, ANY_HOST};
use crate::runtimes::podman_policy::SignaturePolicy;
use crate::runtimes::{Address, HostRoute, Machine, Mode, Runtime};

/// What becomes of the pulls from hosts that a client's files do not name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherHosts {
    /// `_default` sends them to Roadstead.
    Covered,
    /// podman's policy refuses them.
    Refused,
    Bypassing(Gap),
}

/// Why other hosts bypass Roadstead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gap {
    /// Nobody has passed `--all-hosts`.
    NotAskedFor,
    DaemonSet,
    NoToken,
    Podman,
}

impl OtherHosts {
    pub(super) fn of(runtime: Runtime, machine: &Machine, routes: &[HostRoute]) -> Self {
        let Some(certs_dir) = runtime.certs_dir(machine) else {
            let policies = SignaturePolicy::affected(machine, true).unwrap_or_default();
            let is_refused = policies.first().is_some_and(SignaturePolicy::refuses_other_hosts);
            return if is_refused { Self::Refused } else { Self::Bypassing(Gap::Podman) };
        };

        let file_of = |route: &HostRoute| hosts_toml::folder_of(&certs_dir, &route.host).join(hosts_toml::FILE_NAME);
        if routes.iter().any(|route| route.host == ANY_HOST) {
            Self::Covered
        } else if routes.iter().any(|route| hosts_toml::is_of_daemon_set(&file_of(route))) {
            Self::Bypassing(Gap::DaemonSet)
        } else if installed::is_without_token(runtime, machine) {
            Self::Bypassing(Gap::NoToken)
        } else {
            Self::Bypassing(Gap::NotAskedFor)
        }
    }

    pub(super) fn check(self, client: &str) -> Option<Check> {
        let gap = match self {
            Self::Covered => return None,
            Self::Refused => {
                let says =
                    "its policy.json refuses the images of other hosts. Those that it still allows bypass Roadstead";
                return Some(Check::new(client, Note, says));
            }
            Self::Bypassing(gap) => gap,
        };

        let install = format!("roadstead client-config install {client}");
        let remedy = match gap {
            Gap::NotAskedFor => format!("To cover them, run `{install}` with --all-hosts"),
            Gap::DaemonSet => "To cover them, set `machines.allHosts` in the Helm chart".to_owned(),
            Gap::NoToken => {
                "With --no-token, they cannot be covered, because jobs' tokens would reach origins".to_owned()
            }
            Gap::Podman => format!(
                "podman cannot send unknown hosts to a mirror. To refuse them, add the rule `deny **` with your `allow` \
                 rules, and run `{install}` with `--mode enforce --all-hosts`"
            ),
        };
        let says =
            format!("warning: pulls from all other hosts bypass Roadstead, so rules are not enforced there. {remedy}");
        Some(Check::new(client, Warning, says))
    }
}

/// Names the hosts that a client's files leave out.
pub(super) fn bypass_check(client: &str, hosts: &[String]) -> Option<Check> {
    (!hosts.is_empty()).then(|| {
        let says = format!(
            "warning: pulls from {} bypass Roadstead; unless that is intended, run `roadstead client-config install \
             {client}`",
            hosts.join(", ")
        );
        Check::new(client, Warning, says)
    })
}

/// Names the hosts that nobody has excluded, but that have got a folder since the installation, as for a CA.
pub(super) fn escape_check(client: &str, hosts: &[String], mode: Mode) -> Option<Check> {
    (!hosts.is_empty()).then(|| {
        let says = format!(
            "pulls from {} bypass Roadstead, because their directory in certs.d has no hosts.toml. To enforce rules \
             there, run `roadstead client-config install {client}`",
            hosts.join(", ")
        );
        Check::new(client, if mode == Mode::Enforce { Failed } else { Warning }, says)
    })
}

/// Checks that podman's policy still matches the rules.
pub(super) async fn policy_check(api: &Api, machine: &Machine, registries: &[FullRegistry]) -> Option<Check> {
    let client = Runtime::Podman.name();
    match installed::is_allowlist_outdated(api, machine, registries).await {
        Ok(false) => None,
        Ok(true) => {
            let says = "the rules for hosts without an upstream have changed, and its policy.json does not enforce the \
                        new ones; run `roadstead client-config install podman`";
            Some(Check::new(client, Failed, says))
        }
        Err(error) => Some(Check::failed(client, &*error)),
    }
}

/// Checks that an enforcing client with a token can reach the images that Roadstead may not read.
pub(super) async fn direct_entry_check(
    api: &Api,
    client: &str,
    address: &Address,
    routes: &[HostRoute],
) -> Option<Check> {
    let is_enforced = |route: &&HostRoute| route.mode == Mode::Enforce && route.setting == hosts_toml::FILE_NAME;
    let route = routes.iter().filter(is_enforced).find(|route| route.token.is_some())?;
    if !route.has_direct_entry {
        let says = format!(
            "warning: jobs cannot pull private images with their own login; to allow that, run `roadstead client-config \
             install {client}`"
        );
        return Some(Check::new(client, Warning, says));
    }

    // Other checks report an outage.
    let mirror = format!("{}/{}", address.url, route.path);
    let is_answered = hosts_toml::has_direct_entry(api, &mirror).await.ok()?;
    (!is_answered).then(|| {
        let says = format!(
            "cannot pull private images, because the server does not answer below {mirror}/_direct/. Upgrade the \
             server, or let its proxy pass on that path"
        );
        Check::new(client, Failed, says)
    })
}

/// What the installed settings of a client in a container leave out.
pub(super) fn container_checks(client: &ContainerClient) -> Vec<Check> {
    let ContainerClient { name, mode, has_token, covers_all_hosts, excluded, .. } = client;
    if *mode == Mode::Fallback {
        return vec![Check::new(
            *name,
            Warning,
            "warning: refusals are not enforced, because it falls back to the origin",
        )];
    }

    let other_hosts = match (covers_all_hosts, has_token) {
        (true, _) => OtherHosts::Covered,
        (false, true) => OtherHosts::Bypassing(Gap::NotAskedFor),
        (false, false) => OtherHosts::Bypassing(Gap::NoToken),
    };
    [bypass_check(name, excluded), other_hosts.check(name)].into_iter().flatten().collect()
}
