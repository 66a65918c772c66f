//! Reads and generates `registries.conf`, the mirror configuration of podman, buildah and skopeo.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::podman_login::{PodmanLogin, unused_token_warning};
use super::{Address, HostRoute, Machine, Mode, broken, entries, read_toml, runner_login};

const FILE_NAME: &str = "registries.conf";
/// The file that `client-config install` writes, relative to the system's or the user's folder.
pub(crate) const DROP_IN: &str = "registries.conf.d/50-roadstead.conf";
/// The folder with a user's own configuration, relative to the home directory.
pub(crate) const USER_DIR: &str = ".config/containers";
/// The name of [`runner_login::PROGRAM`] in `credential-helpers`.
pub(crate) const RUNNER_HELPER: &str = "roadstead-runner";
/// The entry of `credential-helpers` that stands for podman's own login files. It is the default.
const LOGIN_FILES: &str = "containers-auth.json";

#[derive(Debug, Deserialize)]
struct RegistriesConf {
    #[serde(default, rename = "registry")]
    registries: Vec<PodmanRegistry>,
    #[serde(rename = "credential-helpers")]
    credential_helpers: Option<Vec<String>>,
    /// The lists of the file's first format, by names such as `block`.
    #[serde(default, rename = "registries")]
    lists: BTreeMap<String, HostList>,
}

#[derive(Debug, Deserialize)]
struct HostList {
    #[serde(default)]
    registries: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct PodmanRegistry {
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    location: String,
    #[serde(default, rename = "mirror")]
    mirrors: Vec<PodmanMirror>,
    #[serde(default)]
    insecure: bool,
    #[serde(default)]
    pub(crate) blocked: bool,
}

#[derive(Debug, Deserialize)]
struct PodmanMirror {
    #[serde(default)]
    location: String,
}

/// A `[[registry]]` table that no later one replaces.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The names that it applies to: a host, perhaps with a path, or a pattern such as `*.example.com`.
    pub(crate) prefix: String,
    pub(crate) registry: PodmanRegistry,
    pub(crate) file: PathBuf,
}

/// podman's configuration, merged from all of its files.
#[derive(Debug, Default)]
pub(crate) struct PodmanSettings {
    entries: BTreeMap<String, Entry>,
    /// Empty if no file sets them.
    pub(crate) credential_helpers: Vec<String>,
    /// The last file that sets them.
    pub(crate) helpers_file: Option<PathBuf>,
    /// The folders with drop-ins, in the order in which podman reads them.
    drop_in_folders: Vec<PathBuf>,
}

impl PodmanRegistry {
    /// To podman, an empty prefix is the same as none, and a final slash means nothing.
    fn effective_prefix(&self) -> &str {
        if self.prefix.is_empty() { &self.location } else { &self.prefix }.trim_end_matches('/')
    }
}

impl Entry {
    /// The settings that make this entry differ from having none. `None` if there are none.
    pub(crate) fn notable_settings(&self) -> Option<String> {
        let PodmanRegistry { location, mirrors, insecure, .. } = &self.registry;
        let is_moved = !location.is_empty() && location.trim_end_matches('/') != self.prefix;
        let settings = [(*insecure, "`insecure`"), (!mirrors.is_empty(), "a mirror"), (is_moved, "another location")];

        let names: Vec<_> = settings.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name).collect();
        (!names.is_empty()).then(|| names.join(" and "))
    }
}

impl PodmanSettings {
    /// Reads the settings that the machine would have without Roadstead's drop-ins.
    pub(crate) fn without_roadstead(machine: &Machine) -> io::Result<Self> {
        Self::read(machine, |path| !path.ends_with(DROP_IN))
    }

    fn read(machine: &Machine, is_included: impl Fn(&Path) -> bool) -> io::Result<Self> {
        let system = (!ignores_system_files(machine)).then(|| machine.etc.join("containers"));
        let user = machine.home.as_ref().map(|home| home.join(USER_DIR));
        let folders: Vec<_> = system.into_iter().chain(user).collect();
        let drop_in_folders: Vec<_> = folders.iter().map(|folder| folder.join("registries.conf.d")).collect();

        let main = machine.registries_conf.clone().or_else(|| Some(folders.first()?.join(FILE_NAME)));
        let mut files = Vec::from_iter(main);
        for folder in &drop_in_folders {
            files.extend(entries(folder)?.into_iter().filter(|path| path.extension().is_some_and(|end| end == "conf")));
        }

        let mut settings = Self { drop_in_folders, ..Self::default() };
        for file in files.into_iter().filter(|file| is_included(file)) {
            let Some(RegistriesConf { registries, credential_helpers, lists }) = read_toml(&file)? else { continue };
            let hosts = |list: &str| lists.get(list).into_iter().flat_map(|list| list.registries.clone());
            let insecure =
                hosts("insecure").map(|location| PodmanRegistry { location, insecure: true, ..Default::default() });
            let blocked =
                hosts("block").map(|location| PodmanRegistry { location, blocked: true, ..Default::default() });

            for registry in insecure.chain(blocked).chain(registries) {
                let prefix = registry.effective_prefix().to_owned();
                settings.entries.insert(prefix.clone(), Entry { prefix, registry, file: file.clone() });
            }
            if let Some(helpers) = credential_helpers {
                settings.credential_helpers = helpers;
                settings.helpers_file = Some(file);
            }
        }
        Ok(settings)
    }

    /// Whether `file` overrides the drop-in `other`.
    pub(crate) fn is_read_after(&self, file: &Path, other: &Path) -> bool {
        let folder = |path: &Path| self.drop_in_folders.iter().position(|folder| path.starts_with(folder));
        (folder(file), file) > (folder(other), other)
    }

    /// The entry that applies to `host` as a whole.
    pub(crate) fn entry_for(&self, host: &str) -> Option<&Entry> {
        host_patterns(host).find_map(|prefix| self.entries.get(&prefix))
    }

    /// The entries that send some of the images of `host` their own way.
    pub(crate) fn entries_below<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a Entry> {
        self.entries.values().filter(move |entry| is_below(&entry.prefix, host) && !entry.registry.blocked)
    }
}

/// The names by which podman's files can refer to all of `host`, from the most to the least specific.
pub(super) fn host_patterns(host: &str) -> impl Iterator<Item = String> {
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    [host.to_owned()].into_iter().chain(name.match_indices('.').map(move |(dot, _)| format!("*{}", &name[dot..])))
}

/// Whether `name` refers to some of the images of `host`.
pub(super) fn is_below(name: &str, host: &str) -> bool {
    name.strip_prefix(host).is_some_and(|path| path.starts_with('/'))
}

/// Whether the user has a `registries.conf`, which makes podman ignore everything in `/etc/containers`.
pub(crate) fn ignores_system_files(machine: &Machine) -> bool {
    let has_own_file = machine.home.as_ref().is_some_and(|home| home.join(USER_DIR).join(FILE_NAME).exists());
    has_own_file && machine.registries_conf.is_none()
}

/// Reads the routes to the server at `address`.
pub(super) fn routes(machine: &Machine, address: &Address) -> io::Result<Vec<HostRoute>> {
    let settings = PodmanSettings::read(machine, |_| true)?;
    let installed = runner_login(&settings, machine, address)?;
    let path_in = |location: &str| address.path_in(&format!("{}://{location}", address.scheme()));

    let mut routes = Vec::new();
    for (host, Entry { registry, .. }) in settings.entries {
        let mirrors = registry.mirrors.iter().map(|mirror| &mirror.location);
        let paths: Vec<_> = mirrors.chain([&registry.location]).map(|location| path_in(location)).collect();
        let is_roadstead_itself = path_in(&host).is_some();
        if !is_roadstead_itself && let Some(path) = paths.iter().flatten().next() {
            let mode = if paths.contains(&None) { Mode::Fallback } else { Mode::Enforce };
            // podman asks the helper if its login files have nothing or cannot be read.
            let login = match PodmanLogin::find(&machine.auth_files, &format!("{}/{path}", address.host)) {
                Ok(None) | Err(_) if installed.is_some() => installed.clone(),
                login => login?,
            };
            routes.push(HostRoute {
                host,
                path: path.clone(),
                mode,
                token: login.as_ref().and_then(PodmanLogin::token).cloned(),
                login,
                setting: FILE_NAME,
                sends_host: true,
                has_direct_entry: false,
            });
        }
    }
    Ok(routes)
}

/// The login that the runner's credential helper gives to the current user.
fn runner_login(settings: &PodmanSettings, machine: &Machine, address: &Address) -> io::Result<Option<PodmanLogin>> {
    let uses_helper = settings.credential_helpers.iter().any(|helper| helper == RUNNER_HELPER);
    let (Some(file), Some(home)) = (settings.helpers_file.as_ref().filter(|_| uses_helper), &machine.home) else {
        return Ok(None);
    };

    let program = runner_login::PROGRAM;
    if machine.program(program).is_none() && !machine.root.join("usr/bin").join(program).is_file() {
        return Err(broken(file, &format!("all pulls fail, because its credential helper {program} is not in PATH")));
    }
    runner_login::read(&home.join(USER_DIR).join(runner_login::FILE_NAME), &address.host)
}

/// Explains why podman would not use the token that `client-config install` has stored for the current user. `None` if
/// it would, or if there is no such token.
pub(crate) fn installed_token_warning(machine: &Machine, address: &Address) -> Option<String> {
    let file = machine.home.as_ref()?.join(USER_DIR).join(runner_login::FILE_NAME);
    let installed = runner_login::read(&file, &address.host).ok()??;
    unused_token_warning(&machine.auth_files, &address.prefix(), installed.token()?)
}

/// Generates the setting that adds the runner's helper to the `existing` ones. It comes last, because `podman login`
/// stores passwords with the first.
pub(crate) fn helpers_setting(existing: &[String]) -> String {
    let mut helpers: Vec<&str> =
        existing.iter().map(String::as_str).filter(|helper| *helper != RUNNER_HELPER).collect();
    if helpers.is_empty() {
        helpers.push(LOGIN_FILES);
    }
    helpers.push(RUNNER_HELPER);
    format!("credential-helpers = {}\n\n", toml::Value::from(helpers))
}

/// Generates a `registries.conf` that sends the pulls from `hosts` to the virtual registry at `address`.
pub(crate) fn registries_conf(address: &Address, hosts: &[&str], mode: Mode) -> String {
    let insecure = if address.is_plain_http { "insecure = true\n" } else { "" };
    let mut tables = Vec::new();
    if address.is_plain_http {
        tables.push(format!("[[registry]]\nlocation = \"{}\"\n{insecure}", address.host));
    }

    for host in hosts {
        let location = format!("location = \"{}\"\n", address.prefix_of(host));
        tables.push(match mode {
            Mode::Enforce => format!("[[registry]]\nprefix = \"{host}\"\n{location}"),
            Mode::Fallback => format!("[[registry]]\nlocation = \"{host}\"\n"),
        });
        // In the table above, `insecure` would also apply to pushes, which go to the origin.
        if mode == Mode::Fallback || address.is_plain_http {
            tables.push(format!("[[registry.mirror]]\n{location}{insecure}"));
        }
    }
    tables.join("\n")
}
