//! The banner that a server prints when it has started: pull address, upstreams, web interface, admin token, and a
//! first command to try.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use roadstead_api::endpoints::ui::SIGN_IN_LINK_LIFETIME;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::identity_provider::WebUrl;
use roadstead_proto::configuration::registry::Registry;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::text::shell_word;

use super::seed::first_registry;
use crate::directory::{AdminTokenSource, DataDirectory};
use crate::settings::anonymous_pull::anonymous_pull_at;
use crate::settings::{ADMIN_TOKEN_VARIABLE, Settings};

#[derive(Debug)]
pub(crate) struct Banner {
    /// Listen address for clients.
    pub(crate) listen: SocketAddr,
    /// The URL at which clients reach the server, if it differs from the listen address.
    pub(crate) public_url: Option<WebUrl>,
    /// Listen address for metrics and health probes.
    pub(crate) admin: SocketAddr,
    /// Whether both listeners use TLS.
    pub(crate) has_tls: bool,
    pub(crate) data_dir: PathBuf,
    /// The path prefix of the virtual registry that the banner's example uses. `None` if all registries were deleted.
    pub(crate) registry: Option<String>,
    /// The names and URLs of the registry's upstreams, in the order in which a pull tries them.
    pub(crate) upstreams: Vec<(String, String)>,
    /// Whether one of the upstreams is Docker Hub. Only then does the banner suggest pulling `library/alpine`.
    pub(crate) has_docker_hub: bool,
    pub(crate) anonymous_pull: bool,
    /// The source of the admin token that this process has stored in the metadata.
    pub(crate) token: Option<AdminTokenSource>,
    /// The path and query of a single-use link that signs the operator in to the web interface.
    pub(crate) sign_in_link: Option<Secret>,
    /// Further lines for the banner, each as a label and a value.
    pub(crate) details: Vec<(&'static str, String)>,
    /// Messages for the operator.
    pub(crate) warnings: Vec<String>,
    /// Whether the server runs on macOS, where the Docker engine is always in a virtual machine.
    pub(crate) is_macos: bool,
}

impl Banner {
    /// Describes the server and its first registry. The caller adds the admin token, details and warnings.
    pub(crate) fn new(
        settings: &Settings,
        configuration: &Configuration,
        directory: &DataDirectory,
        listen: SocketAddr,
        admin: SocketAddr,
    ) -> Self {
        let (registry, upstreams) = first_registry(configuration).unzip();
        let upstreams = upstreams.unwrap_or_default();
        let has_account = upstreams.iter().any(|upstream| upstream.settings.has_account());
        let named = |Upstream { settings, .. }: &&Upstream| {
            let remark = if settings.needs_host() { "  (for names with this host)" } else { "" };
            (settings.name.clone(), format!("{}{remark}", settings.url))
        };

        Self {
            listen,
            public_url: settings.public_url.clone(),
            admin,
            has_tls: settings.certificate.is_some(),
            data_dir: directory.path().to_owned(),
            registry: registry.map(Registry::pull_prefix),
            upstreams: upstreams.iter().map(named).collect(),
            has_docker_hub: upstreams.iter().any(|upstream| upstream.settings.is_docker_hub()),
            anonymous_pull: anonymous_pull_at(settings, listen).allows_all(has_account)
                || registry.is_some_and(|registry| registry.anonymous_pull),
            token: None,
            sign_in_link: None,
            details: Vec::new(),
            warnings: Vec::new(),
            is_macos: cfg!(target_os = "macos"),
        }
    }

    fn scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    /// The URL at which clients reach the server.
    fn url(&self) -> String {
        match &self.public_url {
            Some(url) => url.as_str().trim_end_matches('/').to_owned(),
            None => format!("{}://{}", self.scheme(), reachable(self.listen)),
        }
    }

    /// The server's host and port, as clients write them at the start of an image name.
    fn host(&self) -> String {
        self.url().split('/').nth(2).unwrap_or_default().to_owned()
    }

    /// The host and port for `docker` commands, if Docker Desktop cannot reach the server at [`Self::host`].
    fn docker_desktop_host(&self) -> Option<String> {
        let is_loopback = self.public_url.is_none() && reachable(self.listen).ip().is_loopback();
        (self.is_macos && is_loopback).then(|| format!("host.docker.internal:{}", self.listen.port()))
    }

    /// The text to put before an image name to pull it through this server, such as `localhost:8080/all/`. `None` if
    /// there is no registry.
    fn prefix(&self) -> Option<String> {
        Some(format!("{}/{}/", self.host(), self.registry.as_ref()?))
    }
}

/// Replaces an unspecified IP address (`0.0.0.0` or `::`) by the loopback address, so that a client on this machine can
/// connect to it.
pub(crate) fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

impl fmt::Display for Banner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Roadstead {} is ready.\n", env!("CARGO_PKG_VERSION"))?;
        self.write_summary(f)?;

        for warning in &self.warnings {
            writeln!(f, "\nWarning: {warning}.")?;
        }

        self.write_sign_in_link(f)?;
        self.write_first_steps(f)
    }
}

impl Banner {
    /// Writes the table of addresses, upstreams and files.
    fn write_summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix() {
            Some(prefix) if self.public_url.is_some() => {
                write!(f, "  Pull prefix  {prefix}\n  Listens at   {}", reachable(self.listen))?;
            }
            Some(prefix) => write!(f, "  Pull prefix  {prefix}")?,
            None => write!(f, "  Listens at   {}", reachable(self.listen))?,
        }
        if self.listen.ip().is_unspecified() {
            write!(f, "  (and on port {} of this machine's other addresses)", self.listen.port())?;
        }
        writeln!(f)?;

        let width = self.upstreams.iter().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
        for (position, (name, url)) in (1..).zip(&self.upstreams) {
            let label = if position == 1 { "Upstreams" } else { "" };
            writeln!(f, "  {label:<11}  {position}. {name:<width$}  {url}")?;
        }

        writeln!(f, "  Web UI       {}/ui/", self.url())?;
        let token = match &self.token {
            None => "not set here; the stored token is used".to_owned(),
            Some(AdminTokenSource::File(path)) => format!("in {}", path.display()),
            Some(AdminTokenSource::Environment { unused: None }) => format!("from {ADMIN_TOKEN_VARIABLE}"),
            Some(AdminTokenSource::Environment { unused: Some(path) }) => {
                format!("from {ADMIN_TOKEN_VARIABLE}; {} is not used", path.display())
            }
        };
        writeln!(f, "  Admin token  {token}")?;
        for (label, value) in &self.details {
            writeln!(f, "  {label:<11}  {value}")?;
        }
        writeln!(f, "  Metrics      {}://{}/metrics", self.scheme(), reachable(self.admin))?;
        writeln!(f, "  Data         {}", self.data_dir.display())
    }

    fn write_sign_in_link(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(link) = &self.sign_in_link else {
            return writeln!(f, "\nRun `roadstead ui` to get a sign-in link for the web interface.");
        };

        let minutes = SIGN_IN_LINK_LIFETIME.as_secs() / 60;
        writeln!(f, "\nOpen the web interface as admin. This link works once, for {minutes} minutes:\n")?;
        writeln!(f, "  {}{}", self.url(), link.expose())
    }

    /// Writes the steps that lead to the first pull.
    fn write_first_steps(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(host) = self.docker_desktop_host() {
            writeln!(f, "\nDocker Desktop runs in a virtual machine, and reaches this server at {host}.")?;
            writeln!(f, "Add this under Settings > Docker Engine, and restart Docker Desktop:\n")?;
            writeln!(f, "  \"insecure-registries\": [\"{host}\"]")?;
        }

        let docker_host = self.docker_desktop_host().unwrap_or_else(|| self.host());
        if !self.anonymous_pull {
            writeln!(f, "\nPulls require a token. Create a read-only token, and use it as the password to sign in:\n")?;
            let create = format!("roadstead token create laptop --url {}", shell_word(self.url()));
            match &self.token {
                Some(AdminTokenSource::File(path)) => {
                    writeln!(f, "  {create} --token-file {}", shell_word(path.display()))?;
                }
                Some(AdminTokenSource::Environment { .. }) => {
                    writeln!(f, "  ROADSTEAD_TOKEN=\"${ADMIN_TOKEN_VARIABLE}\" {create}")?;
                }
                None => writeln!(f, "  {create}")?,
            }
            writeln!(f, "  docker login --username laptop {}", shell_word(&docker_host))?;
        }

        writeln!(f, "\nThe first command to try:\n")?;
        let Some(registry) = &self.registry else {
            // All registries were deleted, so the banner suggests creating one instead of pulling.
            return writeln!(f, "  roadstead registry create NAME --url {}\n", shell_word(self.url()));
        };
        // Without Docker Hub, no image is known to exist, so the example has a placeholder.
        let image = if self.has_docker_hub { "library/alpine:3.20" } else { "REPOSITORY:TAG" };
        writeln!(f, "  docker pull {}\n", shell_word(format!("{docker_host}/{registry}/{image}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn banner() -> Banner {
        Banner {
            listen: "127.0.0.1:8080".parse().unwrap(),
            public_url: None,
            admin: "127.0.0.1:8081".parse().unwrap(),
            has_tls: false,
            data_dir: "/data".into(),
            registry: Some("all".to_owned()),
            upstreams: vec![
                ("docker-hub".into(), "https://registry-1.docker.io".into()),
                ("quay".into(), "https://quay.io".into()),
            ],
            has_docker_hub: true,
            anonymous_pull: true,
            token: Some(AdminTokenSource::File("/data/admin-token".into())),
            sign_in_link: None,
            details: Vec::new(),
            warnings: Vec::new(),
            is_macos: false,
        }
    }

    #[test]
    fn the_first_start() {
        let version = env!("CARGO_PKG_VERSION");
        let expected = format!(
            "\
Roadstead {version} is ready.

  Pull prefix  127.0.0.1:8080/all/
  Upstreams    1. docker-hub  https://registry-1.docker.io
               2. quay        https://quay.io
  Web UI       http://127.0.0.1:8080/ui/
  Admin token  in /data/admin-token
  Metrics      http://127.0.0.1:8081/metrics
  Data         /data

Run `roadstead ui` to get a sign-in link for the web interface.

The first command to try:

  docker pull 127.0.0.1:8080/all/library/alpine:3.20

"
        );

        assert_eq!(banner().to_string(), expected);
    }

    #[test]
    fn a_start_tells_where_the_token_is() {
        let origin = |origin| Banner { token: Some(origin), ..banner() }.to_string();
        let path = PathBuf::from("/data/admin-token");
        for (shown, part) in [
            (origin(AdminTokenSource::File(path.clone())), "Admin token  in /data/admin-token\n"),
            (origin(AdminTokenSource::Environment { unused: None }), "Admin token  from ROADSTEAD_ADMIN_TOKEN\n"),
            (
                origin(AdminTokenSource::Environment { unused: Some(path) }),
                "Admin token  from ROADSTEAD_ADMIN_TOKEN; /data/admin-token is not used\n",
            ),
        ] {
            assert!(shown.contains(part), "{shown}");
        }
    }

    #[test]
    fn every_address_is_none_that_a_client_could_use() {
        let open = Banner { listen: "0.0.0.0:8080".parse().unwrap(), anonymous_pull: false, ..banner() };
        let shown = open.to_string();
        for part in [
            "Pull prefix  127.0.0.1:8080/all/  (and on port 8080 of this machine's other addresses",
            "Pulls require a token.",
            "roadstead token create laptop --url http://127.0.0.1:8080 --token-file /data/admin-token\n",
            "docker login --username laptop 127.0.0.1:8080\n",
        ] {
            assert!(shown.contains(part), "{shown}");
        }
        let shown = Banner { token: Some(AdminTokenSource::Environment { unused: None }), ..open }.to_string();
        let part =
            "ROADSTEAD_TOKEN=\"$ROADSTEAD_ADMIN_TOKEN\" roadstead token create laptop --url http://127.0.0.1:8080\n";
        assert!(shown.contains(part), "{shown}");
        assert_eq!(reachable("[::]:1".parse().unwrap()).to_string(), "[::1]:1");
    }

    #[test]
    fn a_gateway_says_what_it_belongs_to_and_that_it_has_no_token_of_its_own() {
        let details = vec![("Nodes", "a.example:7000".to_owned())];
        let shown = Banner { token: None, details, anonymous_pull: false, ..banner() }.to_string();
        let part = "  Admin token  not set here; the stored token is used\n  Nodes        a.example:7000\n  Metrics";
        assert!(shown.contains(part), "{shown}");
        assert!(shown.contains("\n  roadstead token create laptop --url http://127.0.0.1:8080\n"), "{shown}");
    }

    #[test]
    fn without_a_registry_the_first_command_makes_one() {
        let shown = Banner { registry: None, upstreams: Vec::new(), ..banner() }.to_string();
        let ends = "\nThe first command to try:\n\n  roadstead registry create NAME --url http://127.0.0.1:8080\n\n";
        assert!(shown.ends_with(ends) && shown.contains("  Listens at   127.0.0.1:8080\n"), "{shown}");
    }

    #[test]
    fn commands_use_the_public_url() {
        let public = Banner { public_url: "https://images.example/".parse().ok(), anonymous_pull: false, ..banner() };
        let shown = public.to_string();
        for part in [
            "Pull prefix  images.example/all/\n  Listens at   127.0.0.1:8080\n",
            "Web UI       https://images.example/ui/\n",
            "docker login --username laptop images.example\n",
            "docker pull images.example/all/library/alpine:3.20\n",
        ] {
            assert!(shown.contains(part), "{shown}");
        }
        assert!(Banner { registry: None, ..public }.to_string().contains(" --url https://images.example\n"));
    }

    #[test]
    fn on_macos_docker_commands_use_the_address_for_docker_desktop() {
        let shown = Banner { is_macos: true, anonymous_pull: false, ..banner() }.to_string();
        for part in [
            "Web UI       http://127.0.0.1:8080/ui/\n",
            "\"insecure-registries\": [\"host.docker.internal:8080\"]\n",
            "docker login --username laptop host.docker.internal:8080\n",
            "docker pull host.docker.internal:8080/all/library/alpine:3.20\n",
        ] {
            assert!(shown.contains(part), "{shown}");
        }
    }

    #[test]
    fn on_macos_an_address_that_docker_desktop_can_reach_is_kept() {
        for banner in [
            Banner { is_macos: true, public_url: "https://images.example/".parse().ok(), ..banner() },
            Banner { is_macos: true, listen: "192.0.2.1:8080".parse().unwrap(), ..banner() },
        ] {
            assert!(!banner.to_string().contains("host.docker.internal"), "{banner}");
        }
    }

    #[test]
    fn warnings_are_lines_of_their_own() {
        let shown = Banner { warnings: vec!["mind the gap".into()], ..banner() }.to_string();
        assert!(shown.contains("\nWarning: mind the gap.\n"), "{shown}");
    }

    #[test]
    fn without_docker_hub_nobody_knows_what_there_is_to_pull() {
        let shown = Banner { has_docker_hub: false, ..banner() }.to_string();
        assert!(shown.contains("docker pull 127.0.0.1:8080/all/REPOSITORY:TAG\n"), "{shown}");
    }
}
