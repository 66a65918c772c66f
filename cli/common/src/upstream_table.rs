//! The `[[upstream]]` TOML table. It appears in the file of `roadstead apply`, and in the server's configuration file,
//! where it defines the upstreams that a new server starts with.
//!
//! The table has keys for the name, the address and the credentials. Its other keys are those of [`upstream_settings`].

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use roadstead_api::schema::without_unknown_keys;
use roadstead_api::spec::{Field, FieldKind, upstream_settings};
use roadstead_api::{KnownRegistry, Rule, UpstreamSpec};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use roadstead_proto::text_file;
use serde::de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};

use crate::arguments::seconds;
use crate::text_forms::{DurationText, shown};

/// An upstream as the user wrote it: in an `[[upstream]]` table, or in the server's `--upstream NAME=URL` flag.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct UpstreamTable {
    /// The group (tenant) that owns the upstream, as an ID or a path.
    pub group: Option<String>,
    pub name: String,
    pub url: String,
    pub username: Option<String>,
    /// File that contains the password.
    pub password_file: Option<PathBuf>,
    /// Environment variable that contains the password.
    pub password_env: Option<String>,
    /// Whether the table has a `password` key. The key is parsed only to reject it with a better message than "unknown
    /// field".
    #[serde(skip)]
    pub has_password: bool,
    /// The remaining keys of the table, which are the upstream's settings. They are not yet fully validated.
    #[serde(flatten)]
    settings: toml::Table,
}

const OWN_KEYS: [&str; 7] = ["group", "name", "url", "username", "password_file", "password_env", "password"];

/// A key of an `[[upstream]]` table has an invalid value.
#[derive(Debug, thiserror::Error)]
#[error("`{key}` of upstream `{}`: {reason}", shown(upstream))]
pub struct InvalidSetting {
    key: &'static str,
    upstream: String,
    reason: String,
}

impl UpstreamTable {
    /// Validates the upstream's settings, and converts them to the fields of the API. If the `ca` key names a
    /// certificate file, reads that file.
    pub fn settings(&self) -> Result<UpstreamSpec, InvalidSetting> {
        let mut values = Map::new();
        for field in upstream_settings() {
            let Some(written) = self.settings.get(field.key()) else { continue };
            let value = match written.as_str() {
                Some(path) if field.name == "ca" && !path.is_empty() && !path.contains("-----BEGIN") => {
                    text_file::COMMENTED
                        .open(path)
                        .map(Value::from)
                        .map_err(|error| format!("cannot read {path}: {error}"))
                }
                _ => api_value(field, written),
            };

            let invalid = |reason| InvalidSetting { key: field.key(), upstream: self.name.clone(), reason };
            let stored = value.and_then(|value| field.stored(&value)).map_err(invalid)?;
            values.insert(field.name.clone(), field.requested(&stored));
        }

        Ok(UpstreamSpec::from_values(values).expect("each value has been validated"))
    }
}

/// Converts a TOML value to the JSON value of its API field. A duration such as `24h` becomes a number of seconds.
fn api_value(field: &Field, written: &toml::Value) -> Result<Value, String> {
    match field.kind {
        FieldKind::Seconds => whole_seconds(&written.as_str().map_or_else(|| written.to_string(), str::to_owned)),
        _ => Ok(json!(written)),
    }
}

/// Parses a duration such as `24h` for a field of the kind [`FieldKind::Seconds`].
pub fn whole_seconds(text: &str) -> Result<Value, String> {
    let span: DurationText = text.parse()?;
    if span.0.subsec_nanos() != 0 {
        return Err(format!("`{text}` is not a whole number of seconds"));
    }
    Ok(seconds(span).into())
}

/// Converts the JSON value of an API field to the form in the TOML file. A number of seconds becomes a duration such as
/// `24h`.
pub fn written_value(field: &Field, value: &Value) -> Value {
    match (&field.kind, value.as_u64()) {
        (FieldKind::Seconds, Some(seconds)) => DurationText(Duration::from_secs(seconds)).to_string().into(),
        _ => field.requested(value),
    }
}

// Written by hand, because with `#[serde(flatten)]` errors report the line of the table instead of the line of the key.
impl<'de> Deserialize<'de> for UpstreamTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(TableVisitor)
    }
}

struct TableVisitor;

impl<'de> Visitor<'de> for TableVisitor {
    type Value = UpstreamTable;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table with `name` and `url`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<UpstreamTable, A::Error> {
        let mut table = UpstreamTable::default();
        let mut name = None;
        let mut url = None;
        while let Some(key) = map.next_key()? {
            match key {
                Key::Own("group") => table.group = map.next_value()?,
                Key::Own("name") => name = map.next_value()?,
                Key::Own("url") => url = map.next_value()?,
                Key::Own("username") => table.username = map.next_value()?,
                Key::Own("password_file") => table.password_file = map.next_value()?,
                Key::Own("password_env") => table.password_env = map.next_value()?,
                Key::Own(_) => table.has_password = map.next_value().map(|IgnoredAny| true)?,
                Key::Setting(field) => {
                    if table.settings.insert(field.key().to_owned(), map.next_value_seed(ValueOf(field))?).is_some() {
                        return Err(A::Error::duplicate_field(field.key()));
                    }
                }
            }
        }

        table.name = name.ok_or_else(|| A::Error::missing_field("name"))?;
        table.url = url.ok_or_else(|| A::Error::missing_field("url"))?;
        Ok(table)
    }
}

enum Key {
    Own(&'static str),
    Setting(&'static Field),
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let key = String::deserialize(deserializer)?;
        if let Some(own) = OWN_KEYS.into_iter().find(|own| *own == key) {
            return Ok(Self::Own(own));
        }
        if let Some(field) = upstream_settings().find(|field| field.key() == key) {
            return Ok(Self::Setting(field));
        }

        let keys: Vec<&str> = OWN_KEYS.into_iter().chain(upstream_settings().map(Field::key)).collect();
        Err(D::Error::custom(format!("unknown field `{key}`, expected one of `{}`", keys.join("`, `"))))
    }
}

/// Deserialises the value of one upstream setting, and checks that it has the type that this field requires.
struct ValueOf(&'static Field);

impl<'de> DeserializeSeed<'de> for ValueOf {
    type Value = toml::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<toml::Value, D::Error> {
        let written = toml::Value::deserialize(deserializer)?;
        let value = api_value(self.0, &written).map_err(D::Error::custom)?;
        if self.0.name == "filters" {
            without_unknown_keys::<_, Vec<Rule>>(&value).map_err(D::Error::custom)?;
        }
        UpstreamSpec::from_values(Map::from_iter([(self.0.name.clone(), value)])).map_err(D::Error::custom)?;
        Ok(written)
    }
}

impl From<&KnownRegistry> for UpstreamTable {
    fn from(known: &KnownRegistry) -> Self {
        let is_docker_hub = known.url.parse::<UpstreamUrl>().is_ok_and(|url| url.is_docker_hub());
        let settings = toml::Table::from_iter([("host_only".to_owned(), (!is_docker_hub).into())]);
        Self { name: known.name.to_owned(), url: known.url.to_owned(), settings, ..Self::default() }
    }
}

impl FromStr for UpstreamTable {
    type Err = !;

    /// Parses `NAME=URL`, or [a short form](name_and_url). Any other text gives an upstream with an empty name, and
    /// validation rejects that later. No error is returned here, because clap would print the text with the error, and the
    /// URL may contain a password.
    fn from_str(text: &str) -> Result<Self, !> {
        // In `https://host/?a=b`, the `=` belongs to the URL, and the name is missing.
        let (name, url) = match text.split_once('=').filter(|(name, _)| !name.contains("://")) {
            Some((name, url)) => (name.to_owned(), url.to_owned()),
            None => name_and_url(text).unwrap_or_default(),
        };
        Ok(Self { name, url, ..Self::default() })
    }
}

/// The name and the URL of an upstream that is given by one word: a known registry such as `quay`, a host, or a URL. A URL
/// without a path is named after its host.
pub fn name_and_url(text: &str) -> Option<(String, String)> {
    if text.contains("://") {
        let host = text.parse::<UpstreamUrl>().ok()?.normalised_host();
        return Namespace::host(&host).is_ok().then(|| (host, text.to_owned()));
    }

    let url = match KnownRegistry::find(text) {
        Some(known) if known.is_cloud() => return None,
        Some(known) => known.url.to_owned(),
        None => format!("https://{}", Namespace::host(text).ok()?),
    };
    // `user:password` looks like a host with a port, and must not become a name that errors repeat.
    url.parse::<UpstreamUrl>().is_ok().then(|| (text.to_owned(), url))
}

/// A file or variable holds no password.
#[derive(Debug, thiserror::Error)]
#[error("{0} does not contain a valid password: it must be text of 1 to {max} bytes", max = limits::CREDENTIAL_MAX)]
pub struct InvalidPassword(String);

/// Checks the password that was read from `source`, which names a file or a variable.
pub fn valid_password(password: Secret, source: String) -> Result<Secret, InvalidPassword> {
    let text = password.expose();
    let is_binary = text.contains(|char: char| char.is_control() && !char.is_ascii_whitespace());
    let is_valid = (1..=limits::CREDENTIAL_MAX).contains(&text.len()) && !is_binary;
    if is_valid { Ok(password) } else { Err(InvalidPassword(source)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_word_can_give_the_name_and_the_url() {
        for (text, expected) in [
            ("gcr.io", Some(("gcr.io", "https://gcr.io"))),
            ("quay", Some(("quay", "https://quay.io"))),
            ("https://nvcr.io/", Some(("nvcr.io", "https://nvcr.io/"))),
            ("https://registry-1.docker.io", Some(("docker.io", "https://registry-1.docker.io"))),
            ("http://registry.example:5000", Some(("registry.example:5000", "http://registry.example:5000"))),
            ("https://harbor.example/v2/proxy", None),
            ("https://user:hunter2@registry.example", None),
            ("user:hunter2", None),
            ("http://=hunter2", None),
            ("ecr", None),
            ("mine", None),
        ] {
            let expected = expected.map(|(name, url)| (name.to_owned(), url.to_owned()));
            assert_eq!(name_and_url(text), expected, "{text}");
        }
    }

    /// Helm refuses keys that the schema of the chart does not list.
    #[test]
    fn the_chart_accepts_every_setting() {
        let chart = include_str!("../../../deploy/helm/values.schema.json");
        let (_, upstream) = chart.rsplit_once(r#""upstream": {"#).unwrap();
        // The chart has no authorities for a single upstream.
        for key in upstream_settings().map(Field::key).filter(|key| *key != "ca") {
            assert!(upstream.contains(&format!("\"{key}\":")), "values.schema.json lacks {key}");
        }
    }
}
