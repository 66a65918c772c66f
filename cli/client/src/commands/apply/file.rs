//! The declaration file: `[[registry]]` and `[[upstream]]` tables, and nothing else.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use roadstead_api::schema::without_unknown_keys;
use roadstead_api::spec::{self, Spec as _};
use roadstead_api::{ConnectionFields, FullRegistryFields, RegistryFields, RegistrySpec, Rule, UpstreamSpec};
use roadstead_cli_common::text_forms::shown;
use roadstead_cli_common::upstream_table::UpstreamTable;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use serde::Deserialize;

use crate::error::PlanError;
use crate::password::{PasswordError, PasswordFlags};

/// Group of tables that name none.
const GROUP: &str = "default";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default, rename = "registry")]
    registries: Vec<RegistryTable>,
    #[serde(default, rename = "upstream")]
    upstreams: Vec<UpstreamTable>,
}

/// The keys of [`RegistrySpec`] are listed, because serde reports no unknown key, and no line, with `flatten`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RegistryTable {
    group: Option<String>,
    name: String,
    description: Option<String>,
    anonymous_pull: Option<bool>,
    prefix: Option<String>,
    official_images: Option<bool>,
    #[serde(default, deserialize_with = "without_unknown_keys")]
    rules: Option<Vec<Rule>>,
    upstreams: Option<Vec<UpstreamEntry>>,
}

/// An upstream in the list of a registry.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected the name of an upstream, or `{ group = \"…\", name = \"…\" }`")]
enum UpstreamEntry {
    /// Of the registry's group.
    Name(String),
    OfGroup(UpstreamName),
}

/// Identifies an upstream.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UpstreamName {
    /// Number or path.
    pub(super) group: String,
    pub(super) name: String,
}

/// The declared state. An omitted setting keeps its value, or takes the server's default when the object is created.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Desired {
    pub(super) registries: Vec<Registry>,
    pub(super) upstreams: Vec<Upstream>,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Registry {
    /// Number or path.
    pub(super) group: String,
    pub(super) name: String,
    pub(super) settings: RegistrySpec,
    /// In lookup order.
    pub(super) upstreams: Option<Vec<UpstreamName>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Upstream {
    /// Number or path.
    pub(super) group: String,
    pub(super) name: String,
    pub(super) url: String,
    /// Empty: no credentials.
    pub(super) username: Option<String>,
    pub(super) password: Password,
    /// Where the password comes from, such as `the environment variable HUB_PASSWORD`.
    pub(super) password_source: Option<String>,
    /// All other settings.
    pub(super) settings: UpstreamSpec,
}

impl Desired {
    /// All groups of the file, as written there.
    pub(super) fn groups(&self) -> impl Iterator<Item = &str> {
        let registries = self.registries.iter().map(|one| one.group.as_str());
        registries.chain(self.upstreams.iter().map(|one| one.group.as_str()))
    }
}

/// Password of an upstream. A missing one is an error only if it has to be sent.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) enum Password {
    /// The file names no password.
    #[default]
    Unnamed,
    /// The named password cannot be read, for this reason.
    Missing(String),
    Known(Secret),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DeclarationError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    /// The content is invalid.
    #[error("{}: {reason}", path.display())]
    Content { path: PathBuf, reason: String },
}

impl From<DeclarationError> for PlanError {
    fn from(error: DeclarationError) -> Self {
        Self::Command(error.into())
    }
}

pub(crate) fn read(path: &Path, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Desired, DeclarationError> {
    let text =
        if path == Path::new("-") { std::io::read_to_string(std::io::stdin()) } else { std::fs::read_to_string(path) };
    let text = text.map_err(|source| DeclarationError::Read { path: path.to_owned(), source })?;
    parse(&text, variable).map_err(|reason| DeclarationError::Content { path: path.to_owned(), reason })
}

pub(super) fn parse(text: &str, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Desired, String> {
    let file: File = toml::from_str(text).map_err(|error| {
        // The line number only: the line may contain a misplaced password.
        let line = error.span().map_or(1, |span| text[..span.start.min(text.len())].matches('\n').count() + 1);
        format!("line {line}: {}", shown(error.message()))
    })?;
    let registries = file.registries.into_iter().map(registry).collect::<Result<_, _>>()?;
    let upstreams = file.upstreams.into_iter().map(|one| upstream(one, variable)).collect::<Result<_, _>>()?;
    Ok(Desired { registries, upstreams })
}

fn registry(table: RegistryTable) -> Result<Registry, String> {
    let RegistryTable { group, name, description, anonymous_pull, prefix, official_images, rules, upstreams } = table;
    let mut settings = RegistrySpec {
        common: RegistryFields { name: Some(name.clone()), description },
        access: FullRegistryFields { anonymous_pull, prefix, official_images, rules, open_shared_upstreams: None },
    };
    settings.stored().map_err(|error| format!("registry `{}`: {error}", shown(&name)))?;
    settings.access.rules = settings.access.parsed_rules().ok().flatten().as_ref().map(Rule::of_registry);
    let group = group.unwrap_or_else(|| GROUP.to_owned());
    let named = |entry| match entry {
        UpstreamEntry::Name(name) => UpstreamName { group: group.clone(), name },
        UpstreamEntry::OfGroup(upstream) => upstream,
    };
    let upstreams = upstreams.map(|entries| entries.into_iter().map(named).collect::<Vec<_>>());
    for (at, upstream) in upstreams.iter().flatten().enumerate() {
        if upstreams.iter().flatten().take(at).any(|other| other == upstream) {
            return Err(format!("registry `{}` lists upstream `{}` twice", shown(&name), shown(&upstream.name)));
        }
    }
    Ok(Registry { group, name, settings, upstreams })
}

fn upstream(table: UpstreamTable, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Upstream, String> {
    let object = format!("upstream `{}`", shown(&table.name));
    let settings = table.settings().map_err(|error| error.to_string())?;
    let account = ConnectionFields { username: table.username.clone(), ..ConnectionFields::default() };
    spec::name(&table.name).and_then(|_| account.check_credentials()).map_err(|error| format!("{object}: {error}"))?;
    if table.has_password {
        return Err(format!(
            "{object} has its password in the file; store it elsewhere and set `password_file` or `password_env`"
        ));
    }
    let flags =
        PasswordFlags { password_stdin: false, password_file: table.password_file, password_env: table.password_env };
    let password = match (&flags.password_file, &flags.password_env) {
        (Some(_), Some(_)) => return Err(format!("{object} has both `password_file` and `password_env`")),
        (None, None) => Password::Unnamed,
        _ => match flags.read(variable) {
            Ok(Some(password)) => Password::Known(password),
            Ok(None) => Password::Unnamed,
            Err(error @ (PasswordError::Invalid(_) | PasswordError::Own(_))) => {
                return Err(format!("{object}: {error}"));
            }
            Err(error) => Password::Missing(error.to_string()),
        },
    };
    if table.username.as_ref().is_none_or(String::is_empty) && password != Password::Unnamed {
        return Err(format!("{object} has a password but no `username`"));
    }
    // The error omits the URL, which may contain a password.
    let url: UpstreamUrl = table.url.parse().map_err(|error| format!("`url` of {object} is invalid: {error}"))?;

    Ok(Upstream {
        group: table.group.unwrap_or_else(|| GROUP.to_owned()),
        name: table.name,
        url: url.as_str().to_owned(),
        username: table.username,
        password,
        password_source: flags.source(),
        settings,
    })
}

#[cfg(test)]
#[path = "file_tests.rs"]
mod tests;
