//! Parses the TOML file of `roadstead apply`.

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsString;
use std::path::Path;

use roadstead_api::schema::without_unknown_keys;
use roadstead_api::spec::{self, Spec as _};
use roadstead_api::{
    CleanupPolicySpec, ConnectionFields, FullRegistryFields, GitLabSpec, RegistryFields, RegistrySpec, Rule,
    ScheduledWarmUp, UpstreamSpec, WarmUpSpec,
};
use roadstead_cli_common::text_forms::shown;
use roadstead_cli_common::text_forms::toml_error;
use roadstead_cli_common::upstream_table::UpstreamTable;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_proto::text_file;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::tables::default_group;
use super::tables::sign_in::{GitLabTable, Provider, ProviderTable};
use super::tables::webhook::{Webhook, WebhookTable};
use crate::error::InputError;
use crate::password::{PasswordError, PasswordFlags};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default, rename = "group")]
    groups: Vec<Group>,
    #[serde(default, rename = "registry")]
    registries: Vec<RegistryTable>,
    #[serde(default, rename = "upstream")]
    upstreams: Vec<UpstreamTable>,
    #[serde(rename = "webhook")]
    webhooks: Option<Vec<WebhookTable>>,
    #[serde(rename = "identity_provider")]
    providers: Option<Vec<ProviderTable>>,
    gitlab: Option<GitLabTable>,
}

/// One `[[group]]` table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Group {
    pub(super) path: String,
    #[serde(default, deserialize_with = "rules_with_dates")]
    pub(super) rules: Option<Vec<Rule>>,
    pub(super) teams: Option<BTreeMap<String, Vec<String>>>,
    #[serde(default, deserialize_with = "without_unknown_keys")]
    pub(super) cleanup_policy: Option<CleanupPolicySpec>,
}

/// Deserializes rules, whose `from` and `until` may be dates of TOML instead of strings. An error gets the line on which
/// the list begins, so it also names the rule's position.
fn rules_with_dates<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Rule>>, D::Error> {
    let read = |(position, mut rule): (usize, toml::Table)| {
        for (_, value) in &mut rule {
            if let Some(date) = value.as_datetime() {
                *value = date.to_string().into();
            }
        }
        without_unknown_keys::<_, Rule>(toml::Value::from(rule))
            .map_err(|error| D::Error::custom(format_args!("{} (rule {position} of the list)", error.message())))
    };
    (1..).zip(Vec::<toml::Table>::deserialize(deserializer)?).map(read).collect::<Result<_, _>>().map(Some)
}

/// One `[[registry]]` table. It repeats the fields of [`RegistrySpec`] instead of using `#[serde(flatten)]`, with which
/// serde reports neither unknown keys nor line numbers.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RegistryTable {
    group: Option<String>,
    name: String,
    description: Option<String>,
    anonymous_pull: Option<bool>,
    prefix: Option<String>,
    official_images: Option<bool>,
    auto_upstreams: Option<bool>,
    upstreams: Option<Vec<UpstreamEntry>>,
    #[serde(default, deserialize_with = "without_unknown_keys")]
    warm_up: Option<WarmUpSpec>,
}

/// One item of the `upstreams` list in a `[[registry]]` table: a name, or a group and a name.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected the name of an upstream, or `{ group = \"…\", name = \"…\" }`")]
enum UpstreamEntry {
    /// The name of an upstream in the same group as the registry.
    Name(String),
    OfGroup(UpstreamName),
}

/// Identifies an upstream by the group that owns it and by its name in that group.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UpstreamName {
    /// The group that owns the object, as an ID or a path.
    pub(super) group: String,
    pub(super) name: String,
}

/// The configuration that the file declares. If the file omits a setting, an existing object keeps its
/// value, and a new object gets the server's default.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DesiredState {
    pub(super) rules: Vec<Group>,
    pub(super) registries: Vec<Registry>,
    pub(super) upstreams: Vec<Upstream>,
    /// `None` if the file has no key `webhook`.
    pub(super) webhooks: Option<Vec<Webhook>>,
    /// `None` if the file has no key `identity_provider`.
    pub(super) providers: Option<Vec<Provider>>,
    pub(super) gitlab: Option<GitLabSpec>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Registry {
    /// The group that owns the object, as an ID or a path.
    pub(super) group: String,
    pub(super) name: String,
    pub(super) settings: RegistrySpec,
    /// The upstreams in the order in which a pull tries them. `None` leaves the list on the server unchanged.
    pub(super) upstreams: Option<Vec<UpstreamName>>,
    /// The warm-up as the server would report it. `None` leaves the one on the server unchanged.
    pub(super) warm_up: Option<ScheduledWarmUp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Upstream {
    /// The group that owns the object, as an ID or a path.
    pub(super) group: String,
    pub(super) name: String,
    pub(super) url: String,
    /// An empty user name removes the stored credentials.
    pub(super) username: Option<String>,
    pub(super) password: Password,
    /// Where the password comes from, such as `the environment variable HUB_PASSWORD`.
    pub(super) password_source: Option<String>,
    /// The upstream's settings other than its name, URL and credentials.
    pub(super) settings: UpstreamSpec,
}

impl Upstream {
    /// The user name and password to send in a request for this upstream. Two empty strings mean anonymous access.
    pub(super) fn credentials(&self) -> ConnectionFields {
        let password = match (&self.username, &self.password) {
            (Some(_), Password::Known(password)) => password.clone(),
            (Some(username), _) if username.is_empty() => Secret::new(""),
            _ => return ConnectionFields::default(),
        };
        ConnectionFields { url: None, username: self.username.clone(), password: Some(password) }
    }

    /// Adds this upstream's user name and password to an update.
    pub(super) fn with_credentials(&self, update: &UpstreamSpec) -> UpstreamSpec {
        let mut fields = update.clone();
        fields.common.connection = ConnectionFields { url: update.common.connection.url.clone(), ..self.credentials() };
        fields
    }

    /// The fields of the request that creates this upstream.
    pub(super) fn all_fields(&self) -> UpstreamSpec {
        let mut fields = self.settings.clone();
        fields.common.name = Some(self.name.clone());
        fields.common.connection = ConnectionFields { url: Some(self.url.clone()), ..self.credentials() };
        fields
    }
}

impl DesiredState {
    /// The `group` value of every registry and upstream in the file, as it is written there: an ID or a path.
    pub(super) fn groups(&self) -> impl Iterator<Item = &str> {
        let registries = self.registries.iter().map(|registry| registry.group.as_str());
        registries.chain(self.upstreams.iter().map(|upstream| upstream.group.as_str()))
    }

    /// Like [`Self::groups`], but also with the groups of the `[[group]]` and `[[webhook]]` tables.
    pub(super) fn all_groups(&self) -> impl Iterator<Item = &str> {
        let tables = self.rules.iter().map(|group| group.path.as_str());
        let webhooks = self.webhooks.iter().flatten().map(|webhook| webhook.group.as_str());
        self.groups().chain(tables).chain(webhooks)
    }
}

/// The password of an upstream. An unreadable password is an error only if the plan has to send it to the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Password {
    /// The upstream's table has neither `password_file` nor `password_env`.
    Unnamed,
    /// The file or variable that should hold the password cannot be read. The string is the reason.
    Missing(String),
    Known(Secret),
}

pub(crate) fn read(path: &Path, variable: &impl Fn(&str) -> Option<OsString>) -> Result<DesiredState, InputError> {
    let text = text_file::DOCUMENT.open_argument(path);
    let text = text.map_err(|source| InputError::Read { path: path.to_owned(), source })?;
    parse(&text, variable).map_err(|reason| InputError::Invalid(format!("{}: {reason}", path.display())))
}

pub(super) fn parse(text: &str, variable: &impl Fn(&str) -> Option<OsString>) -> Result<DesiredState, String> {
    let file: File = toml::from_str(text).map_err(|error| {
        let (line, message) = toml_error(text, &error);
        format!("line {line}: {}", shown(&message))
    })?;

    let registries = file.registries.into_iter().map(parse_registry).collect::<Result<_, _>>()?;
    let upstreams =
        file.upstreams.into_iter().map(|table| parse_upstream(table, variable)).collect::<Result<_, _>>()?;
    let webhooks = file
        .webhooks
        .map(|tables| tables.into_iter().map(|table| table.parse(variable)).collect::<Result<Vec<_>, _>>());
    let providers =
        file.providers.map(|tables| tables.into_iter().map(ProviderTable::parse).collect::<Result<Vec<_>, _>>());

    Ok(DesiredState {
        rules: file.groups.into_iter().map(parse_group).collect::<Result<_, _>>()?,
        registries,
        upstreams,
        webhooks: webhooks.transpose()?,
        providers: providers.transpose()?,
        gitlab: file.gitlab.map(GitLabTable::parse).transpose()?,
    })
}

/// Validates the rules, and writes them as the server does.
fn parse_group(Group { path, rules, teams, cleanup_policy }: Group) -> Result<Group, String> {
    if let Some(policy) = &cleanup_policy {
        policy.settings().map_err(|error| format!("group `{}`: cleanup_policy.{error}", shown(&path)))?;
    }

    let rules = rules.as_deref().map(Rule::parse_for_group).transpose();
    let rules = rules.map_err(|error| format!("group `{}`: rules {error}", shown(&path)))?;
    Ok(Group { path, rules: rules.as_ref().map(Rule::of_group), teams, cleanup_policy })
}

fn parse_registry(table: RegistryTable) -> Result<Registry, String> {
    let RegistryTable {
        group,
        name,
        description,
        anonymous_pull,
        prefix,
        official_images,
        auto_upstreams,
        upstreams,
        warm_up,
    } = table;
    let settings = RegistrySpec {
        common: RegistryFields { name: Some(name.clone()), description },
        access: FullRegistryFields {
            anonymous_pull,
            prefix,
            official_images,
            auto_upstreams,
            open_shared_upstreams: None,
        },
    };
    settings.stored().map_err(|error| format!("registry `{}`: {error}", shown(&name)))?;

    let warm_up = warm_up.as_ref().map(WarmUpSpec::scheduled).transpose();
    let warm_up = warm_up.map_err(|error| format!("registry `{}`: warm_up.{error}", shown(&name)))?;

    let group = group.unwrap_or_else(default_group);
    let named = |entry| match entry {
        UpstreamEntry::Name(name) => UpstreamName { group: group.clone(), name },
        UpstreamEntry::OfGroup(upstream) => upstream,
    };
    let upstreams = upstreams.map(|entries| entries.into_iter().map(named).collect::<Vec<_>>());
    let mut listed = HashSet::new();
    for upstream in upstreams.iter().flatten() {
        if !listed.insert((&upstream.group, &upstream.name)) {
            return Err(format!("registry `{}` lists upstream `{}` twice", shown(&name), shown(&upstream.name)));
        }
    }

    Ok(Registry { group, name, settings, upstreams, warm_up: warm_up.as_ref().map(ScheduledWarmUp::from) })
}

fn parse_upstream(table: UpstreamTable, variable: &impl Fn(&str) -> Option<OsString>) -> Result<Upstream, String> {
    let object = format!("upstream `{}`", shown(&table.name));
    let settings = table.settings().map_err(|error| error.to_string())?;
    let account = ConnectionFields { username: table.username.clone(), ..ConnectionFields::default() };
    spec::name(&table.name).and_then(|_| account.check_credentials()).map_err(|error| format!("{object}: {error}"))?;
    if table.has_password {
        return Err(format!(
            "the password of {object} must not be written in the file; store it elsewhere and set `password_file` or \
             `password_env`"
        ));
    }

    let flags =
        PasswordFlags { password_stdin: false, password_file: table.password_file, password_env: table.password_env };
    if flags.password_file.is_some() && flags.password_env.is_some() {
        return Err(format!("{object} has both `password_file` and `password_env`"));
    }

    let password = match flags.read(variable) {
        Ok(password) => password.map_or(Password::Unnamed, Password::Known),
        Err(error @ (PasswordError::Invalid(_) | PasswordError::Own(_))) => return Err(format!("{object}: {error}")),
        Err(error) if error.is_about_content() => return Err(format!("{object}: {:#}", anyhow::Error::new(error))),
        Err(error) => Password::Missing(error.to_string()),
    };
    if table.username.as_ref().is_none_or(String::is_empty) && password != Password::Unnamed {
        return Err(format!("{object} has a password but no `username`"));
    }

    // The error omits the URL, which may contain a password.
    let url: UpstreamUrl = table.url.parse().map_err(|error| format!("`url` of {object} is invalid: {error}"))?;

    Ok(Upstream {
        group: table.group.unwrap_or_else(default_group),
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
