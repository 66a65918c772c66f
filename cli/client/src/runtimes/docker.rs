//! What a Docker engine supports, and its `registry-mirrors` setting in `daemon.json`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Command;

use roadstead_proto::image::namespace::{HUB, Namespace};
use roadstead_proto::text_file;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Address, ConfigurationSnippet, FileSupport, HostRoute, Machine, Mode, if_exists, parse_json};

/// The folder with the `hosts.toml` files, relative to `/etc`.
pub(crate) const CERTS_DIR: &str = "docker/certs.d";
const SETTINGS_FILE: &str = "docker/daemon.json";
pub(crate) const MIRRORS_SETTING: &str = "registry-mirrors";

/// The first major version that accepts a mirror URL with a path. Earlier engines refuse to start with one.
const MIRROR_PATH_SINCE: u32 = 25;
/// The first major version that reads `hosts.toml`, provided that it uses the containerd image store.
const HOSTS_TOML_SINCE: u32 = 28;
/// The first version that knows the capability `referrers` in `hosts.toml`.
const REFERRERS_SINCE: [u32; 2] = [29, 1];

/// The drivers of the classic image store that the containerd image store lacks. Docker starts with such a driver, but
/// every pull fails.
const CLASSIC_DRIVERS: [&str; 5] = ["overlay2", "overlay", "vfs", "aufs", "devicemapper"];

const USE_MIRROR_OR_PREFIX: &str = "use `roadstead client-config docker-mirror` or image names with the prefix";

/// A running Docker engine, as `docker info` describes it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct DockerEngine {
    server_version: String,
    operating_system: String,
    driver: String,
    driver_status: Option<Vec<Vec<String>>>,
    security_options: Option<Vec<String>>,
    registry_config: Option<RegistryConfig>,
}

/// The engine's settings for registries, which include those from its command line.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct RegistryConfig {
    #[serde(rename = "IndexConfigs")]
    hosts: Option<BTreeMap<String, Value>>,
    #[serde(rename = "InsecureRegistryCIDRs")]
    insecure_networks: Option<Vec<String>>,
}

/// The entries of Docker's `insecure-registries`, without the loopback networks that it always has.
#[derive(Debug, Default)]
pub(crate) struct InsecureRegistries {
    pub(crate) hosts: Vec<String>,
    pub(crate) networks: Vec<String>,
}

impl InsecureRegistries {
    /// Combines the `daemon.json` below `etc` with the settings of the running engine.
    pub(crate) fn of(etc: &Path, engine: Option<&DockerEngine>) -> io::Result<Self> {
        let settings = read_settings(&etc.join(SETTINGS_FILE))?;
        let in_file = settings["insecure-registries"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let mut entries: Vec<&str> =
            in_file.map(|entry| entry.split_once("://").map_or(entry, |(_, host)| host)).collect();

        if let Some(RegistryConfig { hosts, insecure_networks }) =
            engine.and_then(|engine| engine.registry_config.as_ref())
        {
            let insecure = hosts.iter().flatten().filter(|(_, host)| host["Secure"] == false);
            entries.extend(insecure.map(|(name, _)| name.as_str()));
            entries.extend(insecure_networks.iter().flatten().map(String::as_str));
        }
        entries.retain(|entry| !["", "127.0.0.0/8", "::1/128"].contains(entry));
        entries.sort_unstable();
        entries.dedup();

        let (networks, hosts) = entries.into_iter().map(str::to_owned).partition(|entry| entry.contains('/'));
        Ok(Self { hosts, networks })
    }
}

/// Whether `host` is a well-known public registry, which nobody reaches without TLS.
pub(crate) fn is_public(host: &str) -> bool {
    host.parse::<Namespace>().is_ok_and(|host| host.is_public())
}

impl DockerEngine {
    /// Asks the engine through the `docker` command at `program`. `None` if it is stopped or the user may not reach it.
    pub(super) fn inspect(program: &Path) -> Option<Self> {
        let output = Command::new(program).args(["info", "--format", "{{json .}}"]).output().ok()?;
        let engine: Self = serde_json::from_slice(&output.stdout).ok()?;
        (!engine.server_version.is_empty()).then_some(engine)
    }

    fn is_at_least(&self, version: u32) -> bool {
        let major = self.server_version.split('.').next().and_then(|major| major.parse::<u32>().ok());
        major.is_none_or(|major| major >= version)
    }

    pub(crate) fn knows_referrers(&self) -> bool {
        let numbers = self.server_version.split('.').map_while(|number| number.parse::<u32>().ok());
        numbers.take(2).ge(REFERRERS_SINCE)
    }

    pub(crate) fn has_containerd_store(&self) -> bool {
        self.driver_status.iter().flatten().flatten().any(|value| value == "io.containerd.snapshotter.v1")
    }

    fn has_security_option(&self, name: &str) -> bool {
        self.security_options.iter().flatten().any(|option| option.strip_prefix("name=") == Some(name))
    }

    /// Whether the engine belongs to Docker Desktop, and so runs in a virtual machine.
    pub(crate) fn is_desktop(&self) -> bool {
        self.operating_system.starts_with("Docker Desktop")
    }

    /// The version and the image store, such as `Docker 28.5.2 with the containerd image store`.
    pub(crate) fn description(&self) -> String {
        let store = if self.has_containerd_store() { "containerd" } else { "classic" };
        format!("Docker {} with the {store} image store", self.server_version)
    }

    pub(super) fn file_support(&self) -> FileSupport {
        let version = &self.server_version;
        let reason = if self.is_desktop() || self.has_security_option("rootless") {
            format!("Docker Desktop and rootless Docker do not read /etc/{CERTS_DIR}. Instead, {USE_MIRROR_OR_PREFIX}")
        } else if !self.is_at_least(HOSTS_TOML_SINCE) {
            format!(
                "Docker {version} ignores hosts.toml. Upgrade to Docker {HOSTS_TOML_SINCE} or later, or {USE_MIRROR_OR_PREFIX}"
            )
        } else if self.has_containerd_store() && CLASSIC_DRIVERS.contains(&self.driver.as_str()) {
            conflicting_driver(&self.driver)
        } else if self.has_containerd_store() {
            return FileSupport::Supported;
        } else if self.has_security_option("userns") {
            format!("Docker cannot use hosts.toml together with `userns-remap`. Instead, {USE_MIRROR_OR_PREFIX}")
        } else {
            classic_store(&format!("Docker {version}"))
        };
        FileSupport::Ignored(reason)
    }
}

/// Reads a `daemon.json`. To Docker, an empty file means the same as a missing one.
fn read_settings(path: &Path) -> io::Result<Value> {
    let text = if_exists(path, text_file::SETTINGS.open(path))?.unwrap_or_default();
    if text.trim().is_empty() { Ok(Value::Null) } else { parse_json(path, &text) }
}

/// What the `daemon.json` of a machine image says about its support for `hosts.toml`.
pub(crate) fn file_support_of_image(etc: &Path) -> io::Result<FileSupport> {
    let settings = read_settings(&etc.join(SETTINGS_FILE))?;
    if settings["userns-remap"].as_str().is_some_and(|user| !user.is_empty()) {
        let reason =
            format!("Docker cannot use hosts.toml together with `userns-remap`. Instead, {USE_MIRROR_OR_PREFIX}");
        return Ok(FileSupport::Ignored(reason));
    }

    let driver = settings["storage-driver"].as_str().filter(|driver| CLASSIC_DRIVERS.contains(driver));
    Ok(match (settings["features"]["containerd-snapshotter"].as_bool(), driver) {
        (Some(true), Some(driver)) => FileSupport::Ignored(conflicting_driver(driver)),
        (Some(false), _) | (None, Some(_)) => FileSupport::Ignored(classic_store("Docker")),
        (_, None) => FileSupport::Unknown(format!(
            "it must be version {HOSTS_TOML_SINCE} or later, with the containerd image store"
        )),
    })
}

/// Explains how to change the image store, and what that does to jobs.
fn classic_store(engine: &str) -> String {
    format!(
        "{engine} pulls without hosts.toml while it uses the classic image store. To leave the engine alone, \
         {USE_MIRROR_OR_PREFIX}. To change the store, set `\"features\": {{\"containerd-snapshotter\": true}}` in \
         /etc/{SETTINGS_FILE}, remove any `storage-driver` from that file and from dockerd's arguments, and restart \
         Docker. That hides its existing images and containers. Jobs then push an index with an attestation instead of \
         a single manifest, unless they set BUILDX_NO_DEFAULT_ATTESTATIONS=1"
    )
}

fn conflicting_driver(driver: &str) -> String {
    format!(
        "Docker cannot pull any image, because the containerd image store has no driver `{driver}`. Remove \
         `storage-driver` from /etc/{SETTINGS_FILE} and from dockerd's arguments, unset DOCKER_DRIVER, and restart Docker"
    )
}

/// The route that `registry-mirrors` gives Docker Hub, if it leads to the server at `address`.
pub(super) fn mirror_route(
    machine: &Machine,
    engine: Option<&DockerEngine>,
    address: &Address,
) -> io::Result<Option<HostRoute>> {
    let path = match &machine.home {
        Some(home) if engine.is_some_and(DockerEngine::is_desktop) => home.join(".docker/daemon.json"),
        _ => machine.etc.join(SETTINGS_FILE),
    };
    let settings = read_settings(&path)?;

    let mut mirrors = settings[MIRRORS_SETTING].as_array().into_iter().flatten().filter_map(Value::as_str);
    Ok(mirrors.find_map(|mirror| address.path_in(mirror)).map(|path| HostRoute {
        host: HUB.to_owned(),
        path,
        mode: Mode::Fallback,
        token: None,
        login: None,
        setting: MIRRORS_SETTING,
        sends_host: engine.is_none_or(DockerEngine::has_containerd_store),
        has_direct_entry: false,
    }))
}

/// The `daemon.json` that makes Roadstead the engine's mirror of Docker Hub.
pub(crate) fn mirror_snippet(address: &Address, engine: Option<&DockerEngine>) -> ConfigurationSnippet {
    let accepts_path = engine.is_none_or(|engine| engine.is_at_least(MIRROR_PATH_SINCE));
    let mirror = if accepts_path { address.mirror() } else { address.url.clone() };
    let mut settings = json!({ MIRRORS_SETTING: [mirror] });
    if address.is_plain_http && !address.is_loopback {
        settings["insecure-registries"] = json!([address.host]);
    }

    let path =
        if engine.is_some_and(DockerEngine::is_desktop) { "~/.docker/daemon.json" } else { "/etc/docker/daemon.json" };
    ConfigurationSnippet { path, content: format!("{settings:#}\n") }
}
