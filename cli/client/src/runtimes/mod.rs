//! Support for the container clients on this machine: docker, podman and containerd. This module checks whether a
//! client pulls through Roadstead, generates the configuration that makes it do so, and builds the command line for the
//! test pull of `roadstead doctor`.
//!
//! The generated configuration matches the examples in `docs/guides/clients.md`.

pub(crate) mod containerd;
mod docker;
mod podman;

use std::path::{Path, PathBuf};
use std::{fs, io};

use roadstead_api::FullRegistry;
use roadstead_cli_common::connection::is_loopback;
use roadstead_cli_common::saved_logins::host_of;
use roadstead_proto::configuration::prefix::{BY_NUMBER, FIRST};
use url::Url;

/// The host that stands for Docker Hub in image names.
pub(super) const HUB: &str = "docker.io";

/// A client that pulls images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Runtime {
    /// The Docker engine
    Docker,
    /// podman; buildah and skopeo share its configuration
    Podman,
    /// containerd, by hosts.toml
    Containerd,
}

/// Address at which clients reach Roadstead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    /// The server's host as it is written in image names, with the port unless it is the default.
    pub(super) host: String,
    /// The scheme and the host, such as `https://cache.example`.
    pub(super) url: String,
    /// Whether the server uses plain HTTP instead of HTTPS.
    pub(super) plain: bool,
    /// Whether the server has a loopback address. Clients then accept plain HTTP without configuration.
    pub(super) loopback: bool,
    /// The ID of the virtual registry that clients pull through.
    pub(super) registry: u64,
    /// The path prefix of that virtual registry, such as `all`.
    pub(super) path: String,
    /// Whether the client is Docker Desktop, which keeps its settings in the user's home directory.
    for_docker_desktop: bool,
}

/// Whether a client is configured to use Roadstead.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MirrorState {
    Here {
        /// Registries whose images are requested from Roadstead.
        names: Vec<String>,
        /// The name of the client's setting that points to Roadstead, for messages.
        by: &'static str,
        path: MirrorPath,
    },
    /// The client does not pull through Roadstead. The text says which setting is missing.
    Elsewhere(String),
}

/// Whether the mirror URL in a client's configuration selects a virtual registry by its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MirrorPath {
    /// The URL has no path, as in `https://cache.example`. The server then uses its default virtual registry (the
    /// `mirror_registry` setting).
    Root,
    /// The URL ends with the prefix of the virtual registry.
    Prefix,
}

impl MirrorState {
    /// Whether images of Docker Hub are requested from Roadstead.
    pub(super) fn hub(&self) -> bool {
        matches!(self, Self::Here { names, .. } if names.iter().any(|name| name == HUB))
    }
}

/// Suggested configuration for a container client: the text, and the path of the file that the user should paste it
/// into.
#[derive(Debug, PartialEq, Eq, serde::Serialize)]
pub(super) struct ConfigurationSnippet {
    pub(super) path: &'static str,
    pub(super) content: String,
}

/// The places on this machine where `doctor` looks for container clients and their configuration files.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) etc: PathBuf,
    /// The user's home directory.
    pub(super) home: Option<PathBuf>,
    /// The value of `CONTAINERS_REGISTRIES_CONF`.
    pub(super) registries_conf: Option<PathBuf>,
    /// Directories to search for programs.
    pub(super) search: Vec<PathBuf>,
}

impl Address {
    pub(super) fn of(url: &Url, registry: u64) -> Self {
        let host = host_of(url);
        Self {
            url: format!("{}://{host}", url.scheme()),
            plain: url.scheme() == "http",
            loopback: is_loopback(url),
            host,
            registry,
            path: if registry == 1 { FIRST.to_owned() } else { format!("{BY_NUMBER}{registry}") },
            for_docker_desktop: false,
        }
    }

    /// Builds the address of a virtual registry on the server at `url`, with the path prefix that is configured for the
    /// registry, such as `all`. If only the registry's ID is known, use `Self::of`.
    pub(super) fn of_registry(url: &Url, registry: &FullRegistry) -> Self {
        Self { path: registry.pull_prefix.clone(), ..Self::of(url, registry.common.id) }
    }

    /// The address at which an installed client reaches the server at `url`. The engine of Docker Desktop runs in a
    /// virtual machine, where a loopback address does not lead to this machine.
    pub(super) fn for_client(&self, url: &Url, runtime: Runtime, program: &Path) -> Self {
        if runtime != Runtime::Docker || !docker::is_desktop(program) {
            return self.clone();
        }

        let mut url = url.clone();
        if self.loopback {
            url.set_host(Some("host.docker.internal")).expect("an HTTP URL accepts a host name");
        }
        Self { path: self.path.clone(), for_docker_desktop: true, ..Self::of(&url, self.registry) }
    }

    /// The text to put before an image name to pull it through this virtual registry, such as `cache.example/all`.
    pub(super) fn prefix(&self) -> String {
        format!("{}/{}", self.host, self.path)
    }

    /// The URL to configure as a registry mirror in a container client, such as `https://cache.example/all`.
    fn mirror(&self) -> String {
        format!("{}/{}", self.url, self.path)
    }

    /// Classifies a mirror URL from a client's configuration. `None` if it leads to another server or registry.
    fn mirror_path(&self, mirror: &str) -> Option<MirrorPath> {
        let mirror = mirror.trim_end_matches('/');
        let by_number = format!("{}/{BY_NUMBER}{}", self.url, self.registry);
        if mirror == self.url {
            Some(MirrorPath::Root)
        } else if mirror == self.mirror() || mirror == by_number {
            Some(MirrorPath::Prefix)
        } else {
            None
        }
    }
}

impl Runtime {
    pub(super) const ALL: [Self; 3] = [Self::Docker, Self::Podman, Self::Containerd];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
            Self::Containerd => "containerd",
        }
    }

    /// Path of the executable on this machine.
    pub(super) fn find(self, machine: &Machine) -> Option<PathBuf> {
        let program = if self == Self::Containerd { "ctr" } else { self.name() };
        machine.search.iter().map(|folder| folder.join(program)).find(|path| path.is_file())
    }

    /// Reads whether the client is configured to use Roadstead.
    pub(super) fn leads(self, machine: &Machine, address: &Address) -> io::Result<MirrorState> {
        match self {
            Self::Docker => Ok(docker::leads(docker::settings(machine, address)?.as_ref(), address)),
            Self::Podman => Ok(podman::leads(&podman::files(machine)?, address)),
            Self::Containerd => Ok(containerd::leads(&containerd::files(machine)?, address)),
        }
    }

    /// Whether the client sends the original registry's host, as in `?ns=docker.io`. podman sends it as a part of the
    /// name, if it has the generated configuration.
    pub(super) fn names_registry(self, program: &Path) -> bool {
        self != Self::Docker || docker::is_at_least(program, docker::NAMES_REGISTRY_SINCE)
    }

    /// Generates the configuration that makes this client pull through Roadstead. `program` is the client's executable.
    /// It is used to find Docker's version, because old engines accept no path in a mirror URL.
    pub(super) fn paste(self, address: &Address, program: Option<&Path>) -> ConfigurationSnippet {
        match self {
            Self::Docker => {
                let accepts_path =
                    program.is_none_or(|program| docker::is_at_least(program, docker::MIRROR_PATH_SINCE));
                docker::paste(address, accepts_path)
            }
            Self::Podman => podman::paste(address),
            Self::Containerd => containerd::paste(address),
        }
    }

    /// The client's arguments for pulling `image` by its ordinary Docker Hub name. Such a pull reaches Roadstead only
    /// if the client has it configured as a mirror.
    pub(super) fn pull_of_hub(self, machine: &Machine, image: &str) -> Vec<String> {
        let mut words = match self {
            Self::Docker | Self::Podman => vec!["pull".to_owned()],
            Self::Containerd => {
                let folder = machine.etc.join(containerd::FOLDER).display().to_string();
                vec!["images".to_owned(), "pull".to_owned(), "--hosts-dir".to_owned(), folder]
            }
        };
        words.push(format!("{HUB}/{image}"));
        words
    }

    /// The client's arguments for pulling `image` by a name that begins with Roadstead's host, such as
    /// `cache.example/all/library/alpine`. Such a pull needs no mirror configuration.
    pub(super) fn pull_by_prefix(self, address: &Address, image: &str) -> Vec<String> {
        let image = format!("{}/{image}", address.prefix());
        let words: &[&str] = match self {
            Self::Podman if address.plain => &["pull", "--tls-verify=false"],
            Self::Docker | Self::Podman => &["pull"],
            Self::Containerd if address.plain => &["images", "pull", "--plain-http"],
            Self::Containerd => &["images", "pull"],
        };
        words.iter().map(|word| (*word).to_owned()).chain([image]).collect()
    }
}

/// Turns the error for a missing `path` into `None`, and adds the path to other errors.
fn if_exists<T>(path: &Path, result: io::Result<T>) -> io::Result<Option<T>> {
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
fn read_json(path: &Path) -> io::Result<Option<serde_json::Value>> {
    let Some(text) = if_exists(path, fs::read_to_string(path))? else { return Ok(None) };
    serde_json::from_str(&text).map(Some).map_err(|error| broken(path, &format!("it is no JSON: {error}")))
}

/// Reads a TOML file; `None` if it does not exist.
fn read_toml(path: &Path) -> io::Result<Option<toml::Table>> {
    let Some(text) = if_exists(path, fs::read_to_string(path))? else { return Ok(None) };
    text.parse().map(Some).map_err(|error: toml::de::Error| {
        let line = error.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
        broken(path, &format!("it is no TOML: {} at line {line}", error.message()))
    })
}

/// Entries of a folder, sorted by name; empty if it does not exist.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let listed = if_exists(folder, fs::read_dir(folder))?.into_iter().flatten();
    let mut paths = listed.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
#[path = "runtimes_tests.rs"]
mod tests;
