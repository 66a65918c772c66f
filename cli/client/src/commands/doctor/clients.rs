//! The checks of `roadstead doctor` for a container client: which of its pulls reach Roadstead, with which token, and
//! whether a refusal holds.

use std::collections::BTreeSet;
use std::io;

use roadstead_api::{FullRegistry, Time, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits::EXPIRY_ERROR_DAYS;
use roadstead_proto::text::{counted, shell_word};

use super::Check;
use super::Outcome::{self, Failed, Note, Passed, Warning};
use super::coverage::{self, OtherHosts};
use crate::commands::client_config::installed;
use crate::find::Named as _;
use crate::names::Names;
use crate::output::cell;
use crate::runtimes::hosts_toml::{self, ANY_HOST, EXCLUSION_FILE};
use crate::runtimes::podman_login::{Credential, PodmanLogin};
use crate::runtimes::{
    Address, FileSupport, HUB, HostRoute, InstalledClient, Machine, Mode, Runtime, docker, podman, remote_hosts,
};

/// An installed client, and where it sends its pulls.
pub(super) struct ClientState {
    pub(super) client: InstalledClient,
    /// The address of the selected virtual registry, as this client reaches it.
    pub(super) address: Address,
    support: FileSupport,
    /// Whether the client has files that point to Roadstead, but does not read them.
    has_ignored_files: bool,
    routes: io::Result<Vec<HostRoute>>,
    other_hosts: OtherHosts,
    /// The hosts to which `_default` does not apply, because they have a folder.
    hosts_with_folder: Vec<String>,
    /// Those of them that are not excluded, and whose folder has no `hosts.toml`.
    escaping_hosts: Vec<String>,
    /// Whether only root can read the client's files. The routes are then those that were installed, without the token.
    has_hidden_files: bool,
    /// Why podman does not use the token that `client-config install` has stored.
    token_warning: Option<String>,
}

impl ClientState {
    pub(super) fn read(client: InstalledClient, machine: &Machine, address: Address) -> Self {
        let support = client.file_support(machine);
        let mut in_files = client.routes_in_files(machine, &address);
        let mut has_hidden_files = false;
        if in_files.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
            && let Some(routes) = installed::routes(client.runtime, machine, &address.host)
        {
            in_files = Ok(routes);
            has_hidden_files = true;
        }

        let mut has_ignored_files = false;
        let routes = in_files.and_then(|mut routes| {
            if matches!(support, FileSupport::Ignored(_)) {
                has_ignored_files = !routes.is_empty();
                routes.clear();
            }

            let mirror = client.mirror_route(machine, &address)?;
            if routes.iter().all(|route| route.host != HUB) {
                routes.extend(mirror);
            }
            Ok(routes)
        });

        let is_podman = client.runtime == Runtime::Podman;
        let token_warning = if is_podman { podman::installed_token_warning(machine, &address) } else { None };
        let other_hosts = OtherHosts::of(client.runtime, machine, routes.as_deref().unwrap_or_default());
        let (mut hosts_with_folder, mut escaping_hosts) = (Vec::new(), Vec::new());
        if let Some(certs_dir) = client.runtime.certs_dir(machine).filter(|_| other_hosts == OtherHosts::Covered) {
            let folders = hosts_toml::host_folders(&certs_dir).unwrap_or_default();
            hosts_with_folder.extend(folders.into_iter().map(|(host, _)| host));

            let is_excluded = |host: &String| hosts_toml::folder_of(&certs_dir, host).join(EXCLUSION_FILE).exists();
            escaping_hosts.extend(hosts_toml::hosts_that_need_a_file(&certs_dir, |_| false).unwrap_or_default());
            escaping_hosts.retain(|host| *host != address.host && !is_excluded(host));
        }
        Self {
            client,
            address,
            support,
            has_ignored_files,
            routes,
            other_hosts,
            hosts_with_folder,
            escaping_hosts,
            has_hidden_files,
            token_warning,
        }
    }

    /// Whether the client sends the pulls from any host to Roadstead.
    pub(super) fn is_configured(&self) -> bool {
        self.routes.as_ref().is_ok_and(|routes| !routes.is_empty())
    }

    /// Whether nothing points the client to Roadstead, not even files that it ignores.
    pub(super) fn is_unused(&self) -> bool {
        self.routes.as_ref().is_ok_and(Vec::is_empty) && !self.has_ignored_files
    }

    /// Whether some of the client's pulls fail while the server is down.
    pub(super) fn is_enforced(&self) -> bool {
        self.routes.as_ref().is_ok_and(|routes| routes.iter().any(|route| route.mode == Mode::Enforce))
    }

    /// The route that the pulls from `host` take.
    pub(super) fn route(&self, host: &str) -> Option<&HostRoute> {
        let routes = self.routes.as_ref().ok()?;
        let own = routes.iter().find(|route| route.host == host);
        if own.is_some() || self.hosts_with_folder.iter().any(|other| other == host) {
            return own;
        }
        routes.iter().find(|route| route.host == ANY_HOST)
    }

    /// Whether `registry` has an answer for the requests of this route: an image, or a redirect to its origin.
    pub(super) fn is_served(&self, registry: &FullRegistry, route: &HostRoute) -> bool {
        let host = route.host.split('/').next().unwrap_or_default();
        let needs_no_upstream =
            registry.creates_upstreams || route.has_direct_entry || self.other_hosts == OtherHosts::Covered;
        let is_hub = host.parse::<Namespace>().is_ok_and(|host| host.is_docker_hub());
        !route.sends_host || (needs_no_upstream && !is_hub) || registry.mirrors.iter().any(|served| served == host)
    }

    /// The hosts that bypass Roadstead, although a registry of the client serves them, or it sends all others there.
    fn bypassing_hosts(&self, routes: &[HostRoute], registries: &[FullRegistry]) -> Vec<String> {
        let served = routes.iter().filter_map(|route| route.registry(registries)).flat_map(remote_hosts);
        let mut hosts: BTreeSet<String> = served.map(|host| host.to_string()).collect();
        hosts.extend(self.hosts_with_folder.iter().cloned());
        hosts.retain(|host| !self.escaping_hosts.contains(host));
        hosts.into_iter().filter(|host| *host != self.address.host && self.route(host).is_none()).collect()
    }

    fn check(&self, outcome: Outcome, says: impl Into<String>) -> Check {
        Check::new(self.client.runtime.name(), outcome, says)
    }

    fn install_command(&self) -> String {
        format!("`roadstead client-config install {}`", self.client.runtime.name())
    }

    /// Checks the client. `registries` are those that the caller can see, or `None` if they could not be listed. A client
    /// that does not use Roadstead fails no check, because that may be intended.
    pub(super) async fn checks(&self, api: &Api, registries: Option<&[FullRegistry]>, names: &Names) -> Vec<Check> {
        let mut checks = Vec::new();
        if let Some(engine) = &self.client.engine {
            checks.push(self.check(Note, engine.description()));
        }

        let routes = match &self.routes {
            Ok(routes) => routes,
            Err(error) => {
                checks.push(self.unreadable(error));
                return checks;
            }
        };
        checks.extend(self.support_check(routes));
        if let Some(registries) = registries {
            checks.extend(self.route_checks(routes, registries, names));
        }

        let name = self.client.runtime.name();
        checks.extend(coverage::bypass_check(name, &self.bypassing_hosts(routes, registries.unwrap_or_default())));
        if let Some(route) = routes.iter().find(|route| route.host == ANY_HOST) {
            checks.extend(coverage::escape_check(name, &self.escaping_hosts, route.mode));
        }
        if routes.iter().any(|route| route.setting != docker::MIRRORS_SETTING) {
            checks.extend(self.other_hosts.check(name));
        }
        if registries.is_some() {
            checks.extend(coverage::direct_entry_check(api, name, &self.address, routes).await);
        }
        checks.extend(self.refusal_check(routes));
        checks.extend(self.login_checks(routes));
        if self.has_hidden_files {
            checks.push(
                self.check(Note, "only root can read its files and its token; run doctor with sudo to check them"),
            );
        }
        let mut tokens: Vec<&Secret> = Vec::new();
        for token in routes.iter().filter_map(|route| route.token.as_ref()) {
            if !tokens.contains(&token) {
                tokens.push(token);
                checks.push(token_check(api, name, token).await);
            }
        }
        checks
    }

    /// Tells a client how to trust a server whose certificate this command has rejected.
    pub(super) fn certificate_advice(&self) -> Option<Check> {
        let install = self.install_command();
        let says =
            format!("may reject this certificate too. If the server has a new CA, run {install} again with --ca");
        self.is_configured().then(|| self.check(Note, says))
    }

    /// Checks the routes against the virtual registries that they lead to.
    fn route_checks(&self, routes: &[HostRoute], registries: &[FullRegistry], names: &Names) -> Vec<Check> {
        let mut groups: Vec<(Option<&FullRegistry>, Vec<&HostRoute>)> = Vec::new();
        for route in routes {
            let registry = route.registry(registries);
            let id = registry.map(FullRegistry::id);
            match groups.iter_mut().find(|(other, _)| other.map(FullRegistry::id) == id) {
                Some((_, group)) => group.push(route),
                None => groups.push((registry, vec![route])),
            }
        }

        let mut checks = Vec::new();
        for (registry, routes) in groups {
            match registry {
                Some(registry) => checks.extend(self.registry_checks(registry, &routes, names)),
                None => {
                    let says = format!(
                        "sends pulls from {} to a virtual registry that does not exist, or that this token cannot see",
                        hosts(&routes)
                    );
                    checks.push(self.check(Warning, says));
                }
            }
        }
        checks
    }

    fn unreadable(&self, error: &io::Error) -> Check {
        match error.kind() {
            // Docker and containerd only log a broken hosts.toml, and pull from the origin.
            io::ErrorKind::InvalidData => self.check(Failed, format!("cannot use its configuration: {error}")),
            io::ErrorKind::PermissionDenied => {
                self.check(Warning, format!("not checked: {error}; run doctor with sudo"))
            }
            _ => self.check(Warning, format!("not checked: {error}")),
        }
    }

    /// Says whether the client reads its files, and how to configure it if it does not use Roadstead.
    fn support_check(&self, routes: &[HostRoute]) -> Option<Check> {
        match &self.support {
            FileSupport::Ignored(reason) if self.has_ignored_files => Some(self.check(Failed, reason)),
            FileSupport::Ignored(reason) if routes.is_empty() => {
                Some(self.check(Note, format!("no mirror configuration found. {reason}")))
            }
            _ if routes.is_empty() => {
                Some(self.check(Note, format!("no mirror configuration found; run {}", self.install_command())))
            }
            FileSupport::Unknown(reason) => {
                Some(self.check(Warning, format!("cannot tell whether it reads its configuration, because {reason}")))
            }
            FileSupport::Ignored(_) | FileSupport::Supported => None,
        }
    }

    /// Compares the hosts that the client sends to a virtual registry with those that the registry serves.
    fn registry_checks(&self, registry: &FullRegistry, routes: &[&HostRoute], names: &Names) -> Vec<Check> {
        let name = names.registry(registry.id());
        let mut checks = Vec::new();

        let (served, unserved): (Vec<&HostRoute>, Vec<&HostRoute>) =
            routes.iter().partition(|route| self.is_served(registry, route));
        if !unserved.is_empty() {
            let says = format!(
                "its `{}` sends pulls of {} to Roadstead, but registry `{name}` has no such upstream; add one with \
                 `roadstead upstream create NAME URL --registry {}`, or mark a mirror with `roadstead upstream update NAME \
                 --stands-for REGISTRY`",
                unserved[0].setting,
                hosts(&unserved),
                shell_word(&name)
            );
            checks.push(self.check(Failed, says));
        }

        // containerd and podman can also get a token from the kubelet or from a login, which Docker cannot.
        let has_token = |route: &HostRoute| route.token.is_some() || route.login.is_some() || self.has_hidden_files;
        let (without_token, working): (Vec<&HostRoute>, Vec<&HostRoute>) =
            served.iter().partition(|route| registry.needs_token && !has_token(route));
        if let Some(route) = without_token.first() {
            let outcome = if self.client.runtime == Runtime::Docker { Failed } else { Warning };
            let remedy = if route.setting == docker::MIRRORS_SETTING {
                format!(
                    "Docker never sends a token to a mirror, so it pulls from Docker Hub. Run {}, or use the prefix",
                    self.install_command()
                )
            } else {
                format!("Unless the client gets a token some other way, run {}", self.install_command())
            };
            let says = format!(
                "registry `{name}` needs a token, and `{}` has none for {}. {remedy}",
                route.setting,
                hosts(&without_token)
            );
            checks.push(self.check(outcome, says));
        }

        if let Some(route) = working.first() {
            let says = format!(
                "configured to pull images of {} through registry `{name}`, in `{}`",
                hosts(&working),
                route.setting
            );
            checks.push(self.check(Passed, says));
        }
        checks
    }

    fn refusal_check(&self, routes: &[HostRoute]) -> Option<Check> {
        if routes.is_empty() {
            return None;
        }

        let with_fallback: Vec<_> = routes.iter().filter(|route| route.mode == Mode::Fallback).collect();
        if with_fallback.is_empty() {
            return Some(self.check(Note, "is configured without a fallback"));
        }

        let is_partial = with_fallback.len() < routes.len();
        let scope = if is_partial { format!(" for {}", hosts(&with_fallback)) } else { String::new() };
        let says = format!("warning: refusals are not enforced{scope}, because it falls back to another registry");
        Some(self.check(Warning, says))
    }

    /// Says where podman finds its login, because it looks in several files.
    fn login_checks(&self, routes: &[HostRoute]) -> Vec<Check> {
        let mut lines = Vec::new();
        for PodmanLogin { file, credential, .. } in routes.iter().filter_map(|route| route.login.as_ref()) {
            let line = match credential {
                Credential::Token(_) => format!("reads its token from {}", file.display()),
                Credential::Helper(name) => format!(
                    "gets its password from docker-credential-{name}, as configured in {}; add `--pull IMAGE` to \
                     test it",
                    file.display()
                ),
            };
            if !lines.contains(&line) {
                lines.push(line);
            }
        }

        let mut checks: Vec<Check> = lines.into_iter().map(|line| self.check(Note, line)).collect();
        if !routes.is_empty() {
            checks
                .extend(self.token_warning.as_ref().map(|warning| self.check(Warning, format!("warning: {warning}"))));
        }
        checks
    }
}

/// Asks the server about the token in the client's files.
pub(super) async fn token_check(api: &Api, client: &str, token: &Secret) -> Check {
    let renew = format!("run `roadstead client-config install {client}` with the runner's current token");
    let Some(api) = api.with_token(token.clone()) else {
        return Check::new(client, Failed, format!("its token is malformed; {renew}"));
    };
    let caller = match api.call("check the client's token", v1::WHOAMI).await {
        Ok(caller) => caller.into_value(),
        Err(ApiError::Unauthorized { .. }) => {
            return Check::new(client, Failed, format!("its token has expired or was revoked; {renew}"));
        }
        Err(error) => return Check::failed(client, &error),
    };

    let name = cell(&caller.name);
    if caller.has_previous_secret {
        return Check::new(
            client,
            Failed,
            format!("uses an old secret of the token `{name}`, which has been rotated; {renew}"),
        );
    }
    let Some(expires_at) = caller.expires_at.and_then(|at| Time::parse(at.as_str())) else {
        return Check::new(client, Passed, format!("uses the token `{name}`, which never expires"));
    };
    let days_left = SystemClock.now().days_until(expires_at);
    let says = format!("uses the token `{name}`, which expires in {}", counted(days_left.max(0).unsigned_abs(), "day"));
    if days_left < EXPIRY_ERROR_DAYS {
        return Check::new(client, Failed, format!("{says}; rotate it unless that has already been done, and {renew}"));
    }
    Check::new(client, Passed, says)
}

fn hosts(routes: &[&HostRoute]) -> String {
    let mut names: Vec<&str> =
        routes.iter().map(|route| route.host.as_str()).filter(|host| *host != ANY_HOST).collect();
    if names.len() < routes.len() {
        names.push("all other hosts");
    }
    names.join(", ")
}
