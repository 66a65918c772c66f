//! The container clients on this machine: Docker, podman and containerd. This module reads where they send their pulls,
//! and generates the configuration that sends them to Roadstead.

pub(crate) mod buildx;
pub(crate) mod containerd;
pub(crate) mod cri;
pub(crate) mod docker;
pub(crate) mod docker_config;
pub mod hosts_toml;
pub(crate) mod podman;
pub(crate) mod podman_login;
pub(crate) mod podman_policy;
pub(crate) mod runner_login;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::ensure;
use roadstead_api::FullRegistry;
use roadstead_cli_common::connection::is_loopback;
use roadstead_cli_common::saved_logins::host_of;
use roadstead_proto::configuration::prefix::{BY_NUMBER, FIRST, Prefix};
use roadstead_proto::configuration::secret::Secret;
pub(crate) use roadstead_proto::image::namespace::HUB;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::text_file;
use rustix::process::geteuid;
use serde::de::DeserializeOwned;
use url::Url;

use self::docker::DockerEngine;
use self::podman_login::PodmanLogin;

/// Tests set this environment variable to make `doctor` read another directory instead of `/etc`.
const ETC_VARIABLE: &str = "ROADSTEAD_DOCTOR_ETC";

/// A client that pulls images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Runtime {
    /// The Docker engine
    Docker,
    /// podman; buildah and skopeo share its configuration
    Podman,
    /// containerd, configured through hosts.toml
    Containerd,
}

/// Address at which clients reach Roadstead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    /// The server's host as it is written in image names, with the port unless it is the default.
    pub(crate) host: String,
    /// The scheme and the host, such as `https://cache.example`.
    pub(crate) url: String,
    /// Whether the server uses plain HTTP instead of HTTPS.
    pub(crate) is_plain_http: bool,
    /// Whether the server has a loopback address. Clients then accept plain HTTP without configuration.
    pub(crate) is_loopback: bool,
    /// The ID of the virtual registry that clients pull through.
    pub(crate) registry: u64,
    /// The path prefix of that virtual registry, such as `all`.
    pub(crate) path: String,
}

/// What a client does when Roadstead refuses a pull or is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    /// The pull fails. Rules and recalls are enforced, but pulls depend on Roadstead being available
    Enforce,
    /// The client pulls from the origin. Pulls survive an outage, but rules and recalls can be bypassed
    Fallback,
}

/// A registry host whose pulls a client sends to Roadstead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostRoute {
    /// The host in image names, or [`hosts_toml::ANY_HOST`].
    pub(crate) host: String,
    /// What follows the server's address in the configured URL. It begins with the prefix of a virtual registry, unless
    /// the server's default registry is meant.
    pub(crate) path: String,
    pub(crate) mode: Mode,
    /// The token in the client's configuration.
    pub(crate) token: Option<Secret>,
    /// For podman, the login that it uses. The other clients keep the token with the route.
    pub(crate) login: Option<PodmanLogin>,
    /// The name of the file or setting, for messages.
    pub(crate) setting: &'static str,
    /// Whether the client's requests name the host, as in `?ns=docker.io`.
    pub(crate) sends_host: bool,
    /// Whether Roadstead can redirect the client to the origin of an image that it may not read.
    pub(crate) has_direct_entry: bool,
}

/// Whether a client reads the files that `client-config install` writes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FileSupport {
    Supported,
    /// The text says why, and what to do about it.
    Ignored(String),
    /// The client could not be asked. The text says why, or what it requires.
    Unknown(String),
}

/// A container client that is installed on this machine.
#[derive(Debug)]
pub(crate) struct InstalledClient {
    pub(crate) runtime: Runtime,
    pub(crate) program: PathBuf,
    /// Set for Docker, if its engine is running.
    pub(crate) engine: Option<DockerEngine>,
}

/// Suggested configuration for a container client: the text, and the path of the file that the user should paste it
/// into.
#[derive(Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct ConfigurationSnippet {
    pub(crate) path: &'static str,
    pub(crate) content: String,
}

/// The places on this machine with container clients and their configuration files.
#[derive(Debug)]
pub(crate) struct Machine {
    /// `/`, or the directory of a machine image.
    pub(crate) root: PathBuf,
    /// Whether this is a machine image, whose programs cannot be run.
    pub(crate) is_image: bool,
    pub(crate) etc: PathBuf,
    /// The user's home directory.
    pub(crate) home: Option<PathBuf>,
    /// The user's directory for the `docker` command, usually `~/.docker`.
    pub(crate) docker_dir: Option<PathBuf>,
    /// The value of `CONTAINER_RUNTIME_ENDPOINT`.
    pub(crate) cri_endpoint: Option<PathBuf>,
    /// The value of `CONTAINERS_REGISTRIES_CONF`.
    pub(crate) registries_conf: Option<PathBuf>,
    /// The files in which podman looks for a login, in order.
    pub(crate) auth_files: Vec<PathBuf>,
    /// Directories to search for programs.
    pub(crate) search: Vec<PathBuf>,
}

impl Machine {
    pub(crate) fn from_environment(variable: &impl Fn(&str) -> Option<OsString>) -> Self {
        let path = |name: &str| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let etc = path(ETC_VARIABLE).unwrap_or_else(|| PathBuf::from("/etc"));
        Self {
            root: etc.parent().unwrap_or(&etc).to_owned(),
            is_image: false,
            etc,
            home: path("HOME"),
            docker_dir: path("DOCKER_CONFIG").or_else(|| Some(path("HOME")?.join(".docker"))),
            cri_endpoint: path("CONTAINER_RUNTIME_ENDPOINT"),
            registries_conf: path("CONTAINERS_REGISTRIES_CONF"),
            auth_files: podman_login::auth_files(path, geteuid().as_raw()),
            search: variable("PATH").map(|paths| std::env::split_paths(&paths).collect()).unwrap_or_default(),
        }
    }

    /// A machine image in the directory `root`, as its root user will see it.
    pub(crate) fn of_image(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            is_image: true,
            etc: root.join("etc"),
            home: Some(root.join("root")),
            docker_dir: Some(root.join("root/.docker")),
            cri_endpoint: None,
            registries_conf: None,
            auth_files: Vec::new(),
            search: Vec::new(),
        }
    }

    /// Searches `PATH` for an executable.
    pub(crate) fn program(&self, name: &str) -> Option<PathBuf> {
        self.search.iter().map(|folder| folder.join(name)).find(|path| path.is_file())
    }
}

impl Address {
    pub(crate) fn of(url: &Url, registry: u64) -> Self {
        let host = host_of(url);
        Self {
            url: format!("{}://{host}", url.scheme()),
            is_plain_http: url.scheme() == "http",
            is_loopback: is_loopback(url),
            host,
            registry,
            path: if registry == 1 { FIRST.to_owned() } else { format!("{BY_NUMBER}{registry}") },
        }
    }

    /// Builds the address of a virtual registry on the server at `url`, with the path prefix that is configured for the
    /// registry, such as `all`. If only the registry's ID is known, use `Self::of`.
    ///
    /// # Errors
    /// If the server has sent an invalid prefix, with which it could add settings to a client's configuration.
    pub(crate) fn of_registry(url: &Url, registry: &FullRegistry) -> anyhow::Result<Self> {
        Self::with_prefix(url, registry.common.id, &registry.pull_prefix)
    }

    fn with_prefix(url: &Url, id: u64, path: &str) -> anyhow::Result<Self> {
        ensure!(
            path.parse::<Prefix>().is_ok() || path == format!("{BY_NUMBER}{id}"),
            "the server has sent an invalid prefix for registry {id}; check that {url} is Roadstead's address"
        );
        Ok(Self { path: path.to_owned(), ..Self::of(url, id) })
    }

    /// The text to put before an image name to pull it through this virtual registry, such as `cache.example/all`.
    pub(crate) fn prefix(&self) -> String {
        format!("{}/{}", self.host, self.path)
    }

    /// The prefix for the images of `host`, such as `cache.example/all/ghcr.io`. It is for clients that send no `ns`.
    /// Without the host, any upstream could answer for the name.
    fn prefix_of(&self, host: &str) -> String {
        let host = host.parse::<Namespace>().ok();
        let in_name = host.as_ref().filter(|host| !host.is_docker_hub()).map_or(HUB, Namespace::without_port);
        format!("{}/{in_name}", self.prefix())
    }

    /// The URL to configure as a registry mirror in a container client, such as `https://cache.example/all`.
    pub(crate) fn mirror(&self) -> String {
        format!("{}/{}", self.url, self.path)
    }

    fn scheme(&self) -> &'static str {
        if self.is_plain_http { "http" } else { "https" }
    }

    /// The path of a URL from a client's configuration, without `/v2`. `None` if the URL leads to another server.
    fn path_in(&self, url: &str) -> Option<String> {
        let url = Url::parse(&if url.contains("://") { url.to_owned() } else { format!("https://{url}") }).ok()?;
        if url.scheme() != self.scheme() || host_of(&url) != self.host {
            return None;
        }

        let segments: Vec<_> = url.path().split('/').filter(|segment| !["", "v2"].contains(segment)).collect();
        Some(segments.join("/"))
    }
}

impl HostRoute {
    /// The virtual registry that serves this route. `None` if it is not among `registries`.
    pub(crate) fn registry<'a>(&self, registries: &'a [FullRegistry]) -> Option<&'a FullRegistry> {
        if self.path.is_empty() || self.path == self.host {
            return registries.iter().find(|registry| registry.default_mirror);
        }

        let path = Path::new(&self.path);
        registries.iter().find(|registry| {
            path.starts_with(&registry.pull_prefix) || path.starts_with(format!("{BY_NUMBER}{}", registry.common.id))
        })
    }
}

impl InstalledClient {
    pub(crate) fn find(runtime: Runtime, machine: &Machine) -> Option<Self> {
        let program = runtime.find(machine)?;
        let engine = if runtime == Runtime::Docker { DockerEngine::inspect(&program) } else { None };
        Some(Self { runtime, program, engine })
    }

    /// The address at which this client reaches the server at `url`. The engine of Docker Desktop runs in a virtual
    /// machine, where a loopback address does not lead to this machine.
    pub(crate) fn address(&self, url: &Url, address: &Address) -> Address {
        let mut url = url.clone();
        if address.is_loopback && self.engine.as_ref().is_some_and(DockerEngine::is_desktop) {
            url.set_host(Some("host.docker.internal")).expect("an HTTP URL accepts a host name");
        }
        Address { path: address.path.clone(), ..Address::of(&url, address.registry) }
    }

    pub(crate) fn file_support(&self, machine: &Machine) -> FileSupport {
        match (self.runtime, &self.engine) {
            (Runtime::Docker, Some(engine)) => engine.file_support(),
            (Runtime::Docker, None) => FileSupport::Unknown("`docker info` cannot reach the engine".to_owned()),
            (Runtime::Containerd, _) => containerd::file_support(machine),
            (Runtime::Podman, _) => FileSupport::Supported,
        }
    }

    /// The routes to the server at `address` in the kind of files that `client-config install` writes.
    pub(crate) fn routes_in_files(&self, machine: &Machine, address: &Address) -> io::Result<Vec<HostRoute>> {
        match self.runtime.certs_dir(machine) {
            Some(certs_dir) => hosts_toml::routes(&certs_dir, address),
            None => podman::routes(machine, address),
        }
    }

    /// The route to the server at `address` in Docker's `registry-mirrors`.
    pub(crate) fn mirror_route(&self, machine: &Machine, address: &Address) -> io::Result<Option<HostRoute>> {
        if self.runtime != Runtime::Docker {
            return Ok(None);
        }
        docker::mirror_route(machine, self.engine.as_ref(), address)
    }
}

impl Runtime {
    pub(crate) const ALL: [Self; 3] = [Self::Docker, Self::Podman, Self::Containerd];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
            Self::Containerd => "containerd",
        }
    }

    /// The folder with the client's `hosts.toml` files. `None` for podman.
    pub(crate) fn certs_dir(self, machine: &Machine) -> Option<PathBuf> {
        match self {
            Self::Docker => Some(machine.etc.join(docker::CERTS_DIR)),
            Self::Containerd => Some(machine.etc.join(containerd::CERTS_DIR)),
            Self::Podman => None,
        }
    }

    /// Path of the executable on this machine.
    pub(crate) fn find(self, machine: &Machine) -> Option<PathBuf> {
        if self != Self::Containerd {
            return machine.program(self.name());
        }

        // Some Kubernetes distributions keep `ctr` out of PATH. Their containerd is still reachable through CRI.
        machine.program("ctr").or_else(|| cri::has_kubelet(machine).then(|| PathBuf::from("ctr")))
    }

    /// The client's arguments for pulling an image by its ordinary name, such as `docker.io/library/alpine`. Such a pull
    /// reaches Roadstead only if the client is configured to send it there.
    pub(crate) fn pull_by_name(self, machine: &Machine, name: &str) -> Vec<String> {
        let mut words = match self {
            Self::Docker | Self::Podman => vec!["pull".to_owned()],
            Self::Containerd => {
                let folder = machine.etc.join(containerd::CERTS_DIR).display().to_string();
                vec!["images".to_owned(), "pull".to_owned(), "--hosts-dir".to_owned(), folder]
            }
        };
        words.push(name.to_owned());
        words
    }

    /// The client's arguments for pulling `image` by a name that begins with Roadstead's host, such as
    /// `cache.example/all/library/alpine`. Such a pull needs no mirror configuration.
    pub(crate) fn pull_by_prefix(self, address: &Address, image: &str) -> Vec<String> {
        let image = format!("{}/{image}", address.prefix());
        let words: &[&str] = match self {
            Self::Podman if address.is_plain_http => &["pull", "--tls-verify=false"],
            Self::Docker | Self::Podman => &["pull"],
            Self::Containerd if address.is_plain_http => &["images", "pull", "--plain-http"],
            Self::Containerd => &["images", "pull"],
        };
        words.iter().map(|word| (*word).to_owned()).chain([image]).collect()
    }
}

/// The hosts that a registry serves. A loopback address would mean another machine on each runner, so it is left out.
pub(crate) fn remote_hosts(registry: &FullRegistry) -> Vec<Namespace> {
    registry.mirrors.iter().filter(|host| !is_local(host)).filter_map(|host| host.parse().ok()).collect()
}

/// Whether `host`, which may have a port, means the client's own machine.
fn is_local(host: &str) -> bool {
    Url::parse(&format!("http://{host}")).is_ok_and(|url| is_loopback(&url))
}

/// Turns the error for a missing `path` into `None`, and adds the path to other errors.
pub(crate) fn if_exists<T>(path: &Path, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

/// The error for a configuration file with invalid syntax, which the container client cannot parse either.
fn broken(path: &Path, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {why}", path.display()))
}

/// Reads a JSON file; `None` if it does not exist.
pub(crate) fn read_json(path: &Path) -> io::Result<Option<serde_json::Value>> {
    let Some(text) = if_exists(path, text_file::COMMENTED.open(path))? else { return Ok(None) };
    parse_json(path, &text).map(Some)
}

fn parse_json(path: &Path, text: &str) -> io::Result<serde_json::Value> {
    serde_json::from_str(text).map_err(|error| broken(path, &format!("invalid JSON: {error}")))
}

/// Reads a TOML file; `None` if it does not exist.
fn read_toml<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let Some(text) = if_exists(path, text_file::COMMENTED.open(path))? else { return Ok(None) };
    toml::from_str(&text).map(Some).map_err(|error: toml::de::Error| {
        let line = error.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
        broken(path, &format!("invalid TOML: {} at line {line}", error.message()))
    })
}

/// Entries of a folder, sorted by name; empty if it does not exist.
pub(crate) fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let listed = if_exists(folder, fs::read_dir(folder))?.into_iter().flatten();
    let mut paths = listed.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
#[path = "runtimes_tests.rs"]
mod tests;
