//! What can be set for an upstream, and which values are valid.
//!
//! A new setting needs a field of [`UpstreamSpec`], a step in [`UpstreamSpec::apply`], and a field of [`FullUpstream`] with the same
//! name. `docs/developers/contributing.md` lists the other files. See [`crate::spec`] for what is derived.

use std::sync::Arc;
use std::time::Duration;

use roadstead_https::Certificates;
use roadstead_proto::configuration::counterpart::CounterpartExceptions;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::OwnedImages;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{ApprovedSettings, Upstream, UpstreamSettings, UpstreamUrl};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{AuthFields, FullUpstream, GroupName, OnError, OnNotFound, Rule, UpstreamDefaults};
use crate::schema::LINE;
use crate::spec::{self, FieldError, Spec, invalid};

/// The longest time that a tag can stay fresh, in hours (some 245,000 years). It is the maximum of the corresponding
/// database column in GitLab.
const HOURS_MAX: u64 = i32::MAX as u64;
const HOUR: u64 = 3600;

/// The address of an upstream and the credentials for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionFields {
    /// The URL of the registry: http or https, at most 255 characters. A path prefix is kept. Changing the URL empties
    /// the upstream's cache, and the stored credentials are never sent to the new one.
    #[schemars(length(max = limits::UPSTREAM_URL_MAX))]
    pub url: Option<String>,
    /// The user name for the upstream registry, at most 16 KiB. Requires a password.
    #[schemars(length(max = limits::CREDENTIAL_MAX))]
    pub username: Option<String>,
    /// The password, at most 16 KiB. It may have several lines, and is never returned.
    #[serde(default, with = "crate::secret_field")]
    #[schemars(with = "Option<String>", length(max = limits::CREDENTIAL_MAX))]
    pub password: Option<Secret>,
}

/// The settings of an upstream that both APIs have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamFields {
    #[serde(flatten)]
    pub connection: ConnectionFields,
    /// The name of the upstream, at most 255 characters. A name such as `registry.example` is also a host of the
    /// upstream, so outside the group `default` only an admin can choose one that differs from the host of the URL.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub name: Option<String>,
    /// A free-text description of the upstream, at most 1024 characters.
    #[schemars(length(max = limits::DESCRIPTION_MAX))]
    pub description: Option<String>,
}

/// The settings of an upstream that the GitLab-compatible API (`/api/v4`) supports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "UpstreamFields")]
pub struct GitLabUpstreamFields {
    #[serde(flatten)]
    pub common: UpstreamFields,
    /// Hours that a tag stays fresh; 0 means forever. Default: 24.
    pub cache_validity_hours: Option<i64>,
}

impl TryFrom<GitLabUpstreamFields> for UpstreamSpec {
    type Error = FieldError;

    fn try_from(
        GitLabUpstreamFields { common, cache_validity_hours }: GitLabUpstreamFields,
    ) -> Result<Self, FieldError> {
        let ttl = cache_validity_hours.map(|hours| checked_duration(hours, HOUR));
        let ttl = ttl.transpose().map_err(invalid("cache_validity_hours"))?;
        Ok(Self { common, ttl_seconds: ttl.map(|ttl| ttl.as_secs().cast_signed()), ..Self::default() })
    }
}

/// All settings of an upstream, to create or change it in one step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamSpec {
    #[serde(flatten)]
    pub common: UpstreamFields,
    #[serde(flatten)]
    pub auth: AuthFields,
    /// The TTL: how long a cached tag is served without asking the upstream; 0 means forever. Default for a new
    /// upstream: 1 second.
    pub ttl_seconds: Option<i64>,
    /// How much longer a tag is served while the upstream fails. Default: 100 years, which is no limit.
    pub stale_if_error_seconds: Option<i64>,
    /// Whether an upstream failure fails the pull (`stop`) or the next upstream is tried (`next`). Default: `stop`.
    pub on_error: Option<OnError>,
    /// Whether a cached tag is served for 24 more hours (`stale`) or no longer served (`gone`) when the upstream
    /// responds with 404. Default for a new upstream: `gone`.
    pub on_not_found: Option<OnNotFound>,
    /// Whether later upstreams are asked for the tags that are missing from a repository that this upstream serves. They
    /// then learn its name, and may serve their own images under it. Default for a new upstream: true if it is
    /// `hardened`.
    pub fall_through: Option<bool>,
    /// The registry that this upstream mirrors, such as `docker.io`. An empty string removes it. Outside the group
    /// `default`, only an admin can set another host than that of the URL.
    #[schemars(length(max = limits::NAME_MAX))]
    pub stands_for: Option<String>,
    /// Whether the upstream is used only for pulls that include its host, such as `PREFIX/ghcr.io/org/app`.
    /// Default for a new upstream: true, unless it is Docker Hub, stands for it, or owns names.
    pub host_only: Option<bool>,
    /// A token endpoint host on another domain that may receive the credentials. An empty string removes it. Unless an
    /// admin makes the change, a new host clears the stored credentials, as a new URL does.
    #[schemars(length(max = limits::NAME_MAX))]
    pub token_host: Option<String>,
    /// Patterns of the images that only this upstream may serve, such as `platform/**`; at most 50. If there are any,
    /// the upstream serves no other images.
    pub owns: Option<Vec<String>>,
    /// Whether the upstream's images count as hardened in the adoption report. Default for a new upstream: true at
    /// `dhi.io`.
    pub hardened: Option<bool>,
    /// Manual mappings from images to their hardened equivalents at this upstream, such as `golang:* = golang:1.25-dev`
    /// or `library/foo = none`; at most 200. The first match wins.
    pub counterparts: Option<Vec<String>>,
    /// CA certificates (PEM) to trust for this upstream, in addition to the system's. An empty string removes them.
    #[schemars(length(max = limits::UPSTREAM_CA_MAX))]
    pub ca: Option<String>,
    /// At most 50 filters that allow or deny images. The most specific match wins. If there is any `allow` filter,
    /// images that match no filter are denied.
    pub filters: Option<Vec<Rule>>,
}

/// Creates an upstream that no virtual registry uses yet.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UnlinkedUpstreamFields {
    /// The group that the upstream belongs to.
    pub group_id: GroupName,
    #[serde(flatten)]
    pub settings: UpstreamSpec,
}

impl UpstreamSpec {
    /// Validates the given fields and writes them to `settings`, on behalf of a caller with the role `by`. The
    /// credentials are validated but not written, because only a gateway has the key to encrypt them.
    pub fn apply(&self, settings: &mut UpstreamSettings, by: Role) -> Result<(), FieldError> {
        self.common.connection.check_credentials()?;

        // An approval is for one name at one address. Forms and scripts send both again with any change, so only a new
        // value counts as an admin's approval.
        if let Some(url) = self.common.connection.parsed_url()? {
            let has_moved = !settings.url.is_same_address(&url);
            settings.url = url;
            if has_moved && by == Role::Admin {
                settings.approve_hosts();
            } else if has_moved {
                settings.approved = ApprovedSettings::default();
            }
        }
        if let Some(text) = &self.common.name {
            let name = spec::name(text)?;
            if name.as_str() != settings.name {
                settings.approved.name = by == Role::Admin && Namespace::host(name.as_str()).is_ok();
                name.as_str().clone_into(&mut settings.name);
            }
        }
        if let Some(text) = &self.common.description {
            settings.description = spec::description(text)?.map(|text| text.as_str().to_owned());
        }

        if let Some(seconds) = self.ttl_seconds {
            settings.ttl = checked_duration(seconds, 1).map_err(invalid("ttl_seconds"))?;
        }
        if let Some(seconds) = self.stale_if_error_seconds {
            settings.stale_if_error = checked_duration(seconds, 1).map_err(invalid("stale_if_error_seconds"))?;
        }
        if let Some(on_error) = self.on_error {
            settings.on_error = on_error.into();
        }
        if let Some(on_not_found) = self.on_not_found {
            settings.on_not_found = on_not_found.into();
        }
        settings.fall_through = self.fall_through.unwrap_or(settings.fall_through);

        if let Some(name) = &self.stands_for {
            let namespace =
                if name.is_empty() { None } else { Some(Namespace::host(name).map_err(invalid("stands_for"))?) };
            let stays_approved = settings.approved.stands_for && settings.stands_for == namespace;
            settings.approved.stands_for = namespace.is_some() && (stays_approved || by == Role::Admin);
            settings.stands_for = namespace;
        }

        settings.host_only = self.host_only.unwrap_or(settings.host_only);
        self.auth.apply(&mut settings.auth)?;
        if let Some(host) = &self.token_host {
            settings.token_host = Namespace::optional(host).map_err(invalid("token_host"))?;
        }

        if let Some(owns) = &self.owns {
            settings.owns = OwnedImages::parse(owns).map_err(invalid("owns"))?;
        }
        if let Some(hardened) = self.hardened {
            settings.approved.hardened = hardened && (settings.approved.hardened || by == Role::Admin);
            settings.hardened = hardened;
        }
        if let Some(texts) = &self.counterparts {
            settings.counterparts = CounterpartExceptions::parse(texts).map_err(invalid("counterparts"))?;
        }
        if let Some(pem) = &self.ca {
            settings.ca = parse_authorities(pem).map_err(invalid("ca"))?;
        }
        if let Some(filters) = &self.filters {
            settings.rules = Rule::parse(filters)?;
        }

        Ok(())
    }

    /// Validates the fields, and returns the settings of a new upstream with exactly these, without credentials. See
    /// [`Self::with_defaults`] for the defaults that depend on other settings.
    pub fn new_settings(&self, by: Role) -> Result<UpstreamSettings, FieldError> {
        let url = self.common.connection.parsed_url()?.ok_or_else(|| invalid("url")("is missing"))?;
        let mut settings = UpstreamSettings::new("", url);
        self.apply(&mut settings, by)?;
        Ok(settings)
    }

    /// Finds an upstream of `group` with the same address, account and owned names. If there is one, the server refuses
    /// to create this upstream for a caller with the role `by`.
    pub fn duplicate_in<'a>(&self, all: &'a [FullUpstream], group: u64, by: Role) -> Option<&'a FullUpstream> {
        let Ok(Some(url)) = self.common.connection.parsed_url() else { return None };
        let new = self.clone().with_defaults(by).stored().ok()?;

        all.iter().filter(|existing| existing.common.group_id == group && existing.automatic.is_none()).find(
            |existing| {
                let reported = json!(existing);
                existing.common.url.parse().is_ok_and(|existing_url| url.is_same_address(&existing_url))
                    && ["username", "auth", "auth_as", "auth_file", "owns"]
                        .iter()
                        .all(|name| reported[name] == new[name])
            },
        )
    }

    /// Explains why this change of `stored` was refused as a duplicate, and what to do instead. Passwords are not
    /// reported, so several of `all` upstreams may be the one.
    pub fn duplicate_advice(&self, stored: &FullUpstream, all: &[FullUpstream]) -> String {
        let connection = &self.common.connection;
        let url = connection.parsed_url().ok().flatten().or_else(|| stored.common.url.parse().ok());
        let username = connection.username.as_deref().or(stored.common.username.as_deref()).unwrap_or_default();
        let is_same = |other: &&FullUpstream| {
            other.common.id != stored.common.id
                && other.automatic.is_none()
                && other.common.group_id == stored.common.group_id
                && other.common.username.as_deref().unwrap_or_default() == username
                && url.as_ref().is_some_and(|url| other.common.url.parse().is_ok_and(|own| url.is_same_address(&own)))
        };

        let names: Vec<_> = all.iter().filter(is_same).map(|other| format!("`{}`", other.common.name)).collect();
        let other =
            if names.is_empty() { "another upstream".to_owned() } else { format!("upstream {}", names.join(" or ")) };
        format!(
            "{other} already has the same URL and credentials. Add that upstream to this one's registries and delete \
             this one, or use another account"
        )
    }

    /// The names of the settings that would be lost if the upstream `existing` were reused instead of creating this
    /// one. A setting is listed if its value here is neither a default nor the value in `existing`.
    pub fn differences(&self, existing: &FullUpstream) -> Vec<&'static str> {
        let new = self.stored().unwrap_or_default();
        let given = json!(self);
        let reported = json!(existing);

        let mut lost = Vec::new();
        for field in spec::upstream_settings() {
            let value = &new[&field.name];
            let is_default =
                if field.has_dependent_default { given[&field.name].is_null() } else { *value == field.default };
            if !is_default && *value != reported[&field.name] {
                lost.push(field.key());
            }
        }
        lost
    }

    /// Builds the settings from a map of field names to values. The fields are those of [`spec::upstream_settings`].
    ///
    /// # Errors
    /// If a value does not have the type of its field.
    pub fn from_values(values: Map<String, Value>) -> Result<Self, serde_json::Error> {
        serde_json::from_value(values.into())
    }
}

impl Spec for UpstreamSpec {
    const DEPENDENT_DEFAULTS: &[&str] = UpstreamDefaults::FIELDS;

    fn example() -> Value {
        json!({ "name": "example", "url": "https://registry.example" })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        let upstream = Upstream::unsaved(GroupId(0), self.new_settings(Role::Admin)?);
        let mut stored = FullUpstream::from(&upstream);
        stored.common.username = self.common.connection.username.clone().filter(|username| !username.is_empty());
        Ok(json!(stored))
    }
}

impl ConnectionFields {
    pub fn parsed_url(&self) -> Result<Option<UpstreamUrl>, FieldError> {
        self.url.as_deref().map(str::parse).transpose().map_err(invalid("url"))
    }

    pub fn check_credentials(&self) -> Result<(), FieldError> {
        let password = self.password.as_ref().map(Secret::expose);
        for (field, text) in [("username", self.username.as_deref()), ("password", password)] {
            if text.is_some_and(|text| text.len() > limits::CREDENTIAL_MAX) {
                return Err(invalid(field)(format!("is too long (maximum is {} bytes)", limits::CREDENTIAL_MAX)));
            }
        }

        // In Basic credentials the user name ends at the first colon (RFC 7617 section 2).
        if self.username.as_ref().is_some_and(|username| username.contains(':')) {
            return Err(invalid("username")("must not contain a colon"));
        }

        Ok(())
    }
}

/// Converts `count` units of `unit` seconds each to a duration. Fails if `count` is negative or too large.
fn checked_duration(count: i64, unit: u64) -> Result<Duration, String> {
    let most = HOURS_MAX * HOUR / unit;
    match u64::try_from(count) {
        Ok(count) if count <= most => Ok(Duration::from_secs(count * unit)),
        _ => Err(format!("must be 0 to {most}")),
    }
}

fn parse_authorities(pem: &str) -> Result<Option<Arc<str>>, String> {
    if pem.trim().is_empty() {
        return Ok(None);
    }
    if pem.len() > limits::UPSTREAM_CA_MAX {
        return Err(format!("is too long (maximum is {} characters)", limits::UPSTREAM_CA_MAX));
    }

    let certificates = Certificates::from_pem(pem.as_bytes()).map_err(|error| error.to_string())?;
    Ok(Some(certificates.to_pem().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_sent_and_not_printed() {
        let fields = ConnectionFields { password: Some(Secret::new("hunter2")), ..ConnectionFields::default() };
        assert!(!format!("{fields:?}").contains("hunter2"));
        let json = serde_json::to_value(&fields).unwrap();
        assert_eq!(json["password"], "hunter2");
        assert_eq!(serde_json::from_value::<ConnectionFields>(json).unwrap(), fields);
    }
}
