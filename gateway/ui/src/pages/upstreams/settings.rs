//! Converts an upstream to the values of its form, and a submitted form to the fields of an API request. Does no I/O.

use std::borrow::Borrow;

use roadstead_api::spec::{Field, FieldKind, plain_upstream_settings};
use roadstead_api::{
    AuthFields, ConnectionFields, FullUpstream, KNOWN_REGISTRIES, KnownRegistry, UpstreamFields, UpstreamSpec,
};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{STALE_IF_ERROR_DEFAULT, UpstreamUrl};
use roadstead_proto::time::{DAY, HOUR};
use serde_json::{Map, Value, json};

use crate::components::Form;
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format;

pub const ON_ERROR: &[(&str, &str)] = &[
    ("stop", "Fail the pull – safest, because another upstream could have a different image with the same name"),
    ("next", "Try the next upstream – only if both upstreams have the same images"),
];
pub const ON_NOT_FOUND: &[(&str, &str)] = &[
    ("gone", "Stop serving it – the cached image may return while the upstream is down"),
    ("stale", "Serve it for 24 more hours – jobs keep running"),
];

/// The options of a setting that is on or off. A checkbox could not leave the choice to the server.
pub const SWITCH: &[(&str, &str)] = &[("true", "Yes"), ("false", "No")];

pub const AUTH: &[(&str, &str)] = &[
    ("password", "The username and password above"),
    ("file", "A file on each gateway"),
    ("aws", "AWS, for Amazon ECR"),
    ("google", "Google, for Artifact Registry"),
    ("azure", "Azure, for Container Registry"),
];

/// The upstream settings that the form always shows. The others are in the collapsed section "More settings".
const MAIN_SETTINGS: [&str; 3] = ["ttl_seconds", "owns", "on_error"];
/// The only list setting that is entered on one line with commas. Other lists have one item per line.
const OWNS: &str = "owns";

/// Whether a field in the form's collapsed section "More settings" has an error.
pub fn has_folded_error(form: &Form) -> bool {
    let mut folded =
        plain_upstream_settings().map(|field| field.name.as_str()).filter(|name| !MAIN_SETTINGS.contains(name));
    folded.any(|name| form.refuses_any(&[name]))
}

pub fn defaults() -> Fields {
    plain_upstream_settings()
        .fold(Fields::default(), |values, field| values.with(&field.name, text(field, &field.default)))
        .with("ttl_seconds", roadstead_proto::limits::TAG_TTL_DEFAULT.as_secs())
        .with("on_not_found", roadstead_api::OnNotFound::Gone)
}

/// The initial form values for a well-known upstream registry, such as Docker Hub.
pub fn defaults_of(known: &KnownRegistry) -> Fields {
    let url = if known.is_cloud() { "" } else { known.url };
    let values = defaults().with("kind", known.name).with("name", known.name).with("url", url);
    // Choosing a cloud's registry is choosing its sign-in, and the form then asks for that cloud's keys.
    if known.is_cloud() { values.with("auth", known.auth) } else { values }
}

/// The options of a setting whose default depends on others. For a new upstream, the first one leaves it to the server.
pub fn or_automatic(options: &[(impl ToString, impl ToString)], is_new: impl Borrow<bool>) -> Vec<(String, String)> {
    let automatic = is_new.borrow().then(|| (String::new(), "Automatic".to_owned()));
    let options = options.iter().map(|(value, label)| (value.to_string(), label.to_string()));
    automatic.into_iter().chain(options).collect()
}

/// The well-known upstream registry, such as Docker Hub or Amazon ECR, that the form was filled in for.
pub fn known(form: &Form) -> Option<&'static KnownRegistry> {
    let of_cloud =
        KNOWN_REGISTRIES.iter().find(|known| known.is_cloud() && known.auth.name() == form.values.text("auth"));
    of_cloud.or_else(|| KnownRegistry::find(form.values.text("kind")).filter(|known| !known.is_cloud()))
}

pub fn is_cloud(form: &Form) -> bool {
    known(form).is_some_and(KnownRegistry::is_cloud)
}

pub fn auth(form: &Fields) -> AuthFields {
    AuthFields {
        auth: form.parsed("auth"),
        auth_as: Some(form.text("auth_as").to_owned()),
        auth_file: Some(form.text("auth_file").to_owned()),
    }
}

/// The sign-in that the server would store if a caller with the role `by` created the upstream in the form.
pub fn auth_of_new(form: &Fields, by: Role) -> AuthFields {
    let name = form.optional("name");
    let common = UpstreamFields { connection: connection(form, None), name, ..UpstreamFields::default() };
    UpstreamSpec { common, auth: auth(form), ..UpstreamSpec::default() }.with_defaults(by).auth
}

pub fn values(upstream: &FullUpstream) -> Fields {
    let reported = json!(upstream);
    let values = Fields::of("name", &upstream.common.name)
        .with("url", &upstream.common.url)
        .with("username", upstream.common.username.as_deref().unwrap_or_default());
    plain_upstream_settings()
        .fold(values, |values, field| values.with(&field.name, text(field, &reported[&field.name])))
}

fn text(field: &Field, value: &Value) -> String {
    match field.requested(value) {
        Value::Null => String::new(),
        Value::String(text) => text,
        Value::Array(texts) => {
            let separator = if field.name == OWNS { ", " } else { "\n" };
            texts.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(separator)
        }
        other => other.to_string(),
    }
}

pub fn password_hint(is_stored: bool) -> &'static str {
    if is_stored {
        "Leave empty to keep the stored password. You must enter it again if you change the URL or the token host."
    } else {
        "Stored encrypted and never shown again."
    }
}

/// The options of `stale_if_error`, beginning with its default.
pub fn stale_limits(form: &Form) -> Vec<(u64, String)> {
    let unlimited = STALE_IF_ERROR_DEFAULT.as_secs();
    let mut options = durations(form, "stale_if_error_seconds", "Do not serve them");
    options.retain(|(seconds, _)| *seconds != unlimited);
    options.insert(0, (unlimited, "As long as it lasts".to_owned()));
    options
}

/// The options of the duration field `name`: common durations, the field's current value, and 0 seconds. The argument
/// `zero` is the label for 0 seconds.
pub fn durations(form: &Form, name: &str, zero: &str) -> Vec<(u64, String)> {
    let mut seconds: Vec<u64> = [HOUR, DAY, 7 * DAY, 30 * DAY].iter().map(|span| span.as_secs()).collect();
    seconds.extend(form.values.parsed::<u64>(name).filter(|own| *own > 0));
    seconds.extend([1, 60, 300]);
    seconds.sort_unstable();
    seconds.dedup();
    seconds.into_iter().map(|seconds| (seconds, format::span(seconds))).chain([(0, zero.to_owned())]).collect()
}

/// Whether the server takes both URLs for the same address, as it does if one ends with `/` or `/v2`.
fn is_same_address(stored: &str, typed: &str) -> bool {
    match (stored.parse::<UpstreamUrl>(), typed.parse()) {
        (Ok(stored), Ok(typed)) => stored.is_same_address(&typed),
        _ => false,
    }
}

/// Extracts the URL and credentials from the form. The result is empty if they are unchanged. An empty password field
/// keeps the stored password, and an empty user name removes the credentials.
pub fn connection(form: &Fields, stored: Option<&FullUpstream>) -> ConnectionFields {
    let url = match form.text("url") {
        url if url.is_empty() || url.contains("://") => url.to_owned(),
        host => format!("https://{host}"),
    };

    let token_host = form.optional("token_host");
    let has_moved = stored.is_none_or(|stored| {
        !is_same_address(&stored.common.url, &url) || (token_host.is_some() && token_host != stored.token_host)
    });
    // A new password is always sent to the API together with the form's URL. Otherwise, if someone else had changed the
    // URL in the meantime, the password would be stored for the wrong server.
    let url = (form.has("password") || has_moved).then_some(url);

    let username = form.optional("username");
    let stored_username = stored.and_then(|stored| Some(stored.common.username.as_ref()?.trim().replace("\r\n", "\n")));
    // The stored password is never sent to a new URL, so a change of the URL needs both user name and password again.
    let keeps_password = !form.has("password") && url.is_none() && username.is_some() && stored_username.is_some();
    if !form.has("password") && url.is_none() && username == stored_username {
        return ConnectionFields::default();
    }

    let password = (!keeps_password).then(|| Secret::new(form.text("password")));
    ConnectionFields { url, username: Some(username.unwrap_or_default()), password }
}

/// Converts a submitted form to an API request. For an existing upstream, only the changed settings are sent. Otherwise
/// an admin could approve settings by accident: when an admin sends `stands_for` or `hardened`, the API also applies
/// them to the other groups that use the upstream.
pub fn fields(form: &Fields, stored: Option<&FullUpstream>) -> Result<UpstreamSpec> {
    let reported = json!(stored);
    let mut changes = Map::new();
    for field in plain_upstream_settings() {
        let name = &field.name;
        if stored.is_none() && field.has_dependent_default && !form.has(name) {
            continue;
        }

        let value = match &field.kind {
            FieldKind::Bool => json!(form.text(name) == "true"),
            FieldKind::Number | FieldKind::Seconds => {
                json!(form.parsed::<i64>(name).ok_or_else(|| PageError::field(name, "is not a number"))?)
            }
            FieldKind::OneOf(names) => json!(names.iter().find(|option| *option == form.text(name))),
            FieldKind::Texts => json!(if name == OWNS { form.words(name) } else { form.lines(name) }),
            FieldKind::Text | FieldKind::TextsByName | FieldKind::Objects(_) => json!(form.text(name)),
        };
        if stored.is_none() || value != field.requested(&reported[name]) {
            changes.insert(name.clone(), value);
        }
    }

    let mut spec = UpstreamSpec::from_values(changes).map_err(PageError::internal)?;
    spec.common.connection = connection(form, stored);
    if spec.auth.auth.is_some() {
        // The API resets the fields of the authentication method when the method changes, so all of them are sent.
        spec.auth = auth(form);
    }
    spec.common.name = Some(form.text("name").to_owned());
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Saving the form would reset a setting that it lacks.
    #[test]
    fn the_form_has_a_control_for_every_setting() {
        let template = concat!(
            include_str!("../../../templates/upstreams/fields.html"),
            include_str!("../../../templates/upstreams/main_fields.html")
        );
        for field in plain_upstream_settings() {
            assert!(template.contains(&format!("(\"{}\", ", field.name)), "fields.html lacks {}", field.name);
        }
    }

    #[test]
    fn a_typed_password_is_sent_with_the_address_of_its_form() {
        let mut stored = FullUpstream::default();
        stored.common.url = "https://a.example".to_owned();
        stored.common.username = Some("me".to_owned());

        assert_eq!(connection(&values(&stored), Some(&stored)), ConnectionFields::default());
        let typed = connection(&values(&stored).with("password", "new"), Some(&stored));
        assert_eq!(typed.url.as_deref(), Some("https://a.example"));
    }
}
