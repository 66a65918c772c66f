//! `roadstead client-config CLIENT`: prints the configuration for Docker Hub, to be installed by hand.

use roadstead_cli_common::api::Api;
use roadstead_cli_common::exit::progress;
use serde_json::json;

use crate::error::Result;
use crate::find;
use crate::output::CommandOutput;
use crate::runtimes::docker::{self, DockerEngine};
use crate::runtimes::hosts_toml::HostsToml;
use crate::runtimes::{Address, ConfigurationSnippet, HUB, InstalledClient, Machine, Mode, Runtime, buildx, podman};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ConfiguredClient {
    /// Docker 28 or later with the containerd image store
    Docker,
    /// Other versions of Docker, with `registry-mirrors`
    DockerMirror,
    /// containerd, including on Kubernetes nodes
    Containerd,
    /// podman, buildah and skopeo
    Podman,
    /// A standalone buildkitd
    Buildkit,
    /// k3s and RKE2
    K3s,
    /// Arguments for the kaniko executor
    Kaniko,
}

impl ConfiguredClient {
    fn configuration(self, address: &Address, engine: Option<&DockerEngine>) -> ConfigurationSnippet {
        let Address { host, url, is_plain_http, path, .. } = address;
        let prefix = address.prefix();
        let hosts_toml =
            || HostsToml { declares_mode: false, ..HostsToml::enforced(HUB, &address.mirror()) }.to_string();
        let (path, content) = match self {
            Self::Docker => ("/etc/docker/certs.d/docker.io/hosts.toml", hosts_toml()),
            Self::DockerMirror => return docker::mirror_snippet(address, engine),
            Self::Containerd => ("/etc/containerd/certs.d/docker.io/hosts.toml", hosts_toml()),
            Self::Podman => {
                let content = podman::registries_conf(address, &[HUB], Mode::Enforce);
                ("/etc/containers/registries.conf", content)
            }
            Self::Buildkit => ("/etc/buildkit/buildkitd.toml", buildx::buildkitd_toml(address, &[HUB], None)),
            Self::K3s => {
                let rewrite = format!("\"^(.*)$\": \"{path}/$1\"");
                let content = format!(
                    "mirrors:\n  docker.io:\n    endpoint:\n      - \"{url}\"\n    rewrite:\n      {rewrite}\n"
                );
                ("/etc/rancher/k3s/registries.yaml", content)
            }
            Self::Kaniko => {
                let http = if *is_plain_http { format!("--insecure-registry={host}\n") } else { String::new() };
                // kaniko sends no `ns`, so the name must contain the host.
                let map = format!("--registry-map=index.docker.io={prefix}/docker.io");
                ("the arguments of /kaniko/executor", format!("{map}\n--skip-default-registry-fallback\n{http}"))
            }
        };
        ConfigurationSnippet { path, content }
    }

    /// Warnings and further setup steps that are not part of the printed configuration.
    fn advice(self, address: &Address, has_private_authority: bool) -> Vec<String> {
        let Address { host, url, .. } = address;
        let mut advice = Vec::new();
        let without_fallback = match self {
            Self::DockerMirror | Self::Buildkit => {
                Some(format!("use names such as {}/library/alpine", address.prefix()))
            }
            Self::K3s => Some("start it with --disable-default-registry-endpoint".to_owned()),
            Self::Docker | Self::Containerd | Self::Podman | Self::Kaniko => None,
        };
        if let Some(remedy) = without_fallback {
            advice.push(format!(
                "Warning: if Roadstead fails or refuses a pull, for example because a token is missing, this client \
                 silently pulls from Docker Hub. To prevent that, {remedy}"
            ));
        }

        if self != Self::Kaniko {
            advice.push("If the file already exists, merge these settings into it instead of replacing it".to_owned());
        }
        if self == Self::DockerMirror {
            advice.push("Docker does not start if dockerd also gets one of these settings as an argument".to_owned());
            advice.push(format!("Before version 25, Docker needs the address without the path: {url}"));
            advice.push(
                "Docker sends only its Docker Hub login to a mirror, so this works only if the registry allows \
                 anonymous pulls"
                    .to_owned(),
            );
        }
        if matches!(self, Self::Docker | Self::Containerd | Self::Podman) {
            advice.push(
                "This covers only docker.io and includes no token. To configure further hosts with a token, run \
                 `roadstead client-config install`"
                    .to_owned(),
            );
        }
        if self == Self::Docker {
            advice.push(
                "Only Docker 28 or later with the containerd image store reads hosts.toml. For other versions, see \
                 `roadstead client-config docker-mirror`"
                    .to_owned(),
            );
        }

        if has_private_authority {
            advice.push(match self {
                // With the containerd image store, Docker ignores certs.d when it requests a token (moby#52361).
                Self::Docker | Self::DockerMirror => {
                    "Add the CA certificate to the system's trust store, and restart Docker".to_owned()
                }
                Self::Podman => format!("Copy the CA certificate to /etc/containers/certs.d/{host}/ca.crt"),
                Self::Containerd => "Add the CA certificate under [host.…]: ca = \"/path/to/ca.pem\"".to_owned(),
                Self::Buildkit => {
                    format!("Add the CA certificate: [registry.\"{host}\"] with ca = [\"/path/to/ca.pem\"]")
                }
                Self::K3s => {
                    format!("Add the CA certificate: configs: {{\"{host}\": {{tls: {{ca_file: /path/to/ca.pem}}}}}}")
                }
                Self::Kaniko => format!("Add the CA certificate: --registry-certificate={host}=/path/to/ca.pem"),
            });
        }
        advice
    }
}

pub(super) async fn run(api: &Api, client: ConfiguredClient, registry: Option<&str>, machine: &Machine) -> Result {
    // The printed configuration needs the registry's path prefix. Asking the server for it requires an API token. If
    // there is no token and the registry is given by ID, the prefix is derived from that ID.
    let mut address = match registry.map_or(Ok(1), str::parse) {
        Ok(number) if !api.has_token() => Address::of(api.address(), number),
        _ => {
            let registry = find::registry(api, registry).await?;
            Address::of_registry(api.address(), &registry)?
        }
    };

    // The form of Docker's mirror setting depends on the engine.
    let mut engine = None;
    if client == ConfiguredClient::DockerMirror
        && let Some(docker) = InstalledClient::find(Runtime::Docker, machine)
    {
        address = docker.address(api.address(), &address);
        engine = docker.engine;
    }

    let snippet = client.configuration(&address, engine.as_ref());
    for line in client.advice(&address, api.has_private_authority()) {
        progress(format_args!("{line}"));
    }
    progress(format_args!("For {}:", snippet.path));
    Ok(CommandOutput::new(&snippet.content, json!(snippet)).verbatim())
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;
    use url::Url;

    use super::*;

    #[test]
    fn each_client_has_no_fallback_or_a_warning() {
        let address = Address::of(&Url::parse("https://roadstead.example").unwrap(), 1);
        for client in ConfiguredClient::value_variants() {
            let content = client.configuration(&address, None).content;
            let has_no_fallback = [
                "capabilities = [\"push\"]",
                "prefix = \"docker.io\"\nlocation = \"roadstead.example/all/docker.io\"",
                "--skip-default-registry-fallback",
            ]
            .iter()
            .any(|setting| content.contains(setting));
            let is_warned = client.advice(&address, false).iter().any(|line| line.starts_with("Warning"));
            assert_ne!(has_no_fallback, is_warned, "{client:?}");
        }
    }

    #[test]
    fn the_documentation_shows_the_printed_files() {
        let documentation = include_str!("../../../../../docs/guides/clients.md");
        let address = Address::of(&"http://roadstead.example:8080".parse().unwrap(), 1);
        for client in [ConfiguredClient::Podman, ConfiguredClient::Containerd] {
            let ConfigurationSnippet { path, content } = client.configuration(&address, None);
            assert!(documentation.contains(&format!("`{path}`:\n\n```toml\n{content}```")), "{client:?}\n{content}");
        }
    }

    #[test]
    fn each_client_has_the_prefix_and_accepts_plain_http_only_if_needed() {
        let configuration = |client: ConfiguredClient, url: &str| {
            client.configuration(&Address::of(&Url::parse(url).unwrap(), 7), None).content
        };
        for client in ConfiguredClient::value_variants() {
            let plain = configuration(*client, "http://roadstead.example:8080");
            assert!(plain.contains("virtual_registries/container/7"), "{plain}");
            let secure = configuration(*client, "https://roadstead.example");
            assert!(
                !secure.contains("http://") && !secure.contains("insecure") && !secure.contains("http ="),
                "{secure}"
            );
        }
        assert_eq!(
            configuration(ConfiguredClient::Buildkit, "http://roadstead.example:8080"),
            "[registry.\"docker.io\"]\n  mirrors = [\"roadstead.example:8080/virtual_registries/container/7\"]\n\n\
             [registry.\"roadstead.example:8080\"]\n  http = true\n"
        );
    }
}
