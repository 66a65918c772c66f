//! The form's values from an upstream, and the fields of the API from the form (pure).

use roadstead_gateway::api::{ConnectionFields, FullUpstream, FullUpstreamFields, OnError, OnNotFound, UpstreamFields};
use roadstead_proto::domain::limits;
use roadstead_proto::domain::secret::Secret;

use crate::components::Form;
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, DAY, HOUR};

pub const ON_ERROR: &[(&str, &str)] = &[
    ("stop", "The pull fails – safe: another upstream could have a different image of the same name"),
    ("next", "Ask the next upstream – only for mirrors with the same images"),
];
pub const ON_NOT_FOUND: &[(&str, &str)] = &[
    ("stale", "Serve it for 24 more hours – jobs keep running"),
    ("gone", "Stop serving it – deletions apply at once"),
];

/// The fields that are folded away.
pub const MORE_SETTINGS: &[&str] =
    &["description", "stale_if_error_seconds", "stands_for", "token_host", "ca", "counterparts"];

pub fn defaults() -> Fields {
    Fields::default()
        .with("validity_seconds", limits::TAG_VALIDITY_DEFAULT.as_secs())
        .with("stale_if_error_seconds", limits::STALE_IF_ERROR_DEFAULT.as_secs())
}

pub fn values(upstream: &FullUpstream) -> Fields {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    Fields::default()
        .with("name", &upstream.common.name)
        .with("url", &upstream.common.url)
        .with("username", text(&upstream.common.username))
        .with("description", text(&upstream.common.description))
        .with("validity_seconds", upstream.validity_seconds)
        .with("stale_if_error_seconds", upstream.stale_if_error_seconds)
        .with("owns", upstream.owns.join(", "))
        .with("on_error", upstream.on_error)
        .with("on_not_found", upstream.on_not_found)
        .with("stands_for", text(&upstream.stands_for))
        .with("token_host", text(&upstream.token_host))
        .with("ca", text(&upstream.ca))
        .with("hardened", upstream.hardened)
        .with("counterparts", upstream.counterparts.join("\n"))
}

pub fn password_hint(is_stored: bool) -> &'static str {
    if is_stored {
        "Empty: the stored one stays, unless the address or the token host changes."
    } else {
        "Stored encrypted and never shown again."
    }
}

/// The usual durations, and the one that the form has.
pub fn durations(form: &Form, name: &str, zero: &str) -> Vec<(u64, String)> {
    let mut seconds: Vec<u64> = [HOUR, DAY, 7 * DAY, 30 * DAY].iter().map(|span| span.as_secs()).collect();
    seconds.extend(form.values.parsed::<u64>(name).filter(|own| *own > 0));
    seconds.extend([60, 300]);
    seconds.sort_unstable();
    seconds.dedup();
    seconds.into_iter().map(|seconds| (seconds, format::span(seconds))).chain([(0, zero.to_owned())]).collect()
}

/// What differs from the stored connection. An empty password keeps the stored one, and an empty user name removes both.
pub fn connection(form: &Fields, stored: Option<&FullUpstream>) -> ConnectionFields {
    let url = match form.text("url") {
        url if url.is_empty() || url.contains("://") => url.to_owned(),
        host => format!("https://{host}"),
    };
    let token_host = form.optional("token_host");
    let has_moved = stored
        .is_none_or(|stored| stored.common.url != url || (token_host.is_some() && token_host != stored.token_host));
    // A typed password is sent with the address of its form, because the stored address may change meanwhile.
    let url = Some(url).filter(|_| form.has("password") || has_moved);
    let username = form.optional("username");
    let stored_username = stored.and_then(|stored| Some(stored.common.username.as_ref()?.trim().replace("\r\n", "\n")));
    // Stored credentials are not sent to a new address, so both parts are needed then.
    let keeps_password = !form.has("password") && url.is_none() && username.is_some() && stored_username.is_some();
    if !form.has("password") && url.is_none() && username == stored_username {
        return ConnectionFields::default();
    }
    let password = (!keeps_password).then(|| Secret::new(form.text("password")));
    ConnectionFields { url, username: Some(username.unwrap_or_default()), password }
}

pub fn fields(form: &Fields, stored: Option<&FullUpstream>) -> Result<FullUpstreamFields> {
    let text = |name| Some(form.text(name).to_owned());
    let seconds = |name| form.parsed(name).map(Some).ok_or_else(|| PageError::field(name, "is not a number"));
    Ok(FullUpstreamFields {
        common: UpstreamFields {
            connection: connection(form, stored),
            name: text("name"),
            description: text("description"),
            cache_validity_hours: None,
        },
        validity_seconds: seconds("validity_seconds")?,
        stale_if_error_seconds: seconds("stale_if_error_seconds")?,
        on_not_found: OnNotFound::ALL.iter().copied().find(|value| value.name() == form.text("on_not_found")),
        on_error: OnError::ALL.iter().copied().find(|value| value.name() == form.text("on_error")),
        rules: None,
        owns: Some(form.words("owns")),
        ca: text("ca"),
        token_host: text("token_host"),
        // Only changes are sent, because an admin who sends these approves them for other groups.
        stands_for: text("stands_for")
            .filter(|_| stored.is_none_or(|old| old.stands_for != form.optional("stands_for"))),
        hardened: Some(form.has("hardened")).filter(|new| stored.is_none_or(|old| old.hardened != *new)),
        counterparts: Some(form.lines("counterparts")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
