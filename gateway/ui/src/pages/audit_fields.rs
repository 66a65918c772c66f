//! Rewords the changed fields of an audit record for the audit log page. The CSV export keeps the API's names and
//! values, because programs read it.

use roadstead_api::{FieldChange, Time};
use roadstead_proto::configuration::upstream::STALE_IF_ERROR_DEFAULT;

use crate::format::{self, LocalClock, counted};

/// Replaces the name of a field with a label, and formats its values.
pub fn reworded(change: &FieldChange, clock: &LocalClock) -> FieldChange {
    let shown = |text: &str| value(&change.field, text, clock).unwrap_or_else(|| text.to_owned());
    FieldChange {
        field: label(&change.field),
        old: change.old.as_deref().map(shown),
        new: change.new.as_deref().map(shown),
    }
}

/// A field that is not listed here is labelled with its own name, such as "Anonymous pull" for `anonymous_pull`.
fn label(field: &str) -> String {
    let label = match field {
        "auth" => "Source of credentials",
        "auth_as" => "Authenticates as",
        "auth_file" => "Password file",
        "ca" => "CA certificates",
        "ttl_seconds" => "TTL",
        "cadence" => "Time between runs",
        "auto_upstreams" => "Create upstreams on first use",
        "expires_at" => "Expiry",
        "fall_through" => "Ask later upstreams for missing tags",
        "host_only" => "Only for names that include its host",
        "jwks_url" => "JWKS URL",
        "keep_n_days_after_download" => "Keep images for",
        "kind" => "Type",
        "notify_on_failure" => "Record failed runs",
        "notify_on_success" => "Record each run",
        "official_images" => "Also try Docker Official Images",
        "on_error" => "If the upstream is down",
        "on_not_found" => "If a cached tag is deleted",
        "owns" => "Reserved names",
        "previous_expires_at" => "Expiry of the previous secret",
        "stale_if_error_seconds" => "During an outage, serve cached tags for",
        "stands_for" => "Mirror of",
        "url" => "URL",
        "warm_up_every_hours" => "Warm-up interval",
        "warm_up_images" => "Warm-up images",
        "warm_up_platforms" => "Warm-up platforms",
        "warm_up_pulled_days" => "Warm up tags pulled within",
        _ => {
            let mut words = field.chars().map(|letter| if letter == '_' { ' ' } else { letter });
            let first = words.next().map(|letter| letter.to_ascii_uppercase());
            return first.into_iter().chain(words).collect();
        }
    };
    label.to_owned()
}

/// Formats a time, a duration or a choice. `None` for any other value, which is shown as it was recorded.
fn value(field: &str, text: &str, clock: &LocalClock) -> Option<String> {
    let number = || text.parse::<u64>().ok();
    let is_switch =
        ["anonymous_pull", "auto_upstreams", "enabled", "fall_through", "hardened", "host_only", "official_images"]
            .contains(&field)
            || field.starts_with("notify_on_");

    Some(match (field, text) {
        (_, "true") if is_switch => "yes".to_owned(),
        (_, "false") if is_switch => "no".to_owned(),
        ("on_error", "stop") => "fail the pull".to_owned(),
        ("on_error", "next") => "try the next upstream".to_owned(),
        ("on_not_found", "stale") => "keep serving it".to_owned(),
        ("on_not_found", "gone") => "stop serving it".to_owned(),
        ("ttl_seconds", "0") => "no expiry".to_owned(),
        ("stale_if_error_seconds", "0") => "not at all".to_owned(),
        ("stale_if_error_seconds", _) if number()? == STALE_IF_ERROR_DEFAULT.as_secs() => "no limit".to_owned(),
        ("ttl_seconds" | "stale_if_error_seconds", _) => format::span(number()?),
        ("warm_up_every_hours", _) => counted(number()?, "hour"),
        ("cadence" | "keep_n_days_after_download" | "warm_up_pulled_days", _) => counted(number()?, "day"),
        ("expires_at" | "previous_expires_at", _) => clock.format(Time::parse(text)?, "%-d %B %Y at %H:%M"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;
    use crate::zone::Zone;

    #[test]
    fn fields_get_labels_and_readable_values() {
        let clock = LocalClock::new(Timestamp(0), Zone::parse("60").unwrap());
        for (field, recorded, expected) in [
            ("expires_at", "2027-04-01T21:38:00.000Z", "Expiry: 1 April 2027 at 22:38"),
            ("ttl_seconds", "3600", "TTL: 1 hour"),
            ("on_error", "next", "If the upstream is down: try the next upstream"),
            ("anonymous_pull", "true", "Anonymous pull: yes"),
            ("description", "true", "Description: true"),
            ("cadence", "often", "Time between runs: often"),
        ] {
            let change = FieldChange { field: field.to_owned(), old: None, new: Some(recorded.to_owned()) };
            let shown = reworded(&change, &clock);
            assert_eq!(format!("{}: {}", shown.field, shown.new.unwrap()).replace('\u{a0}', " "), expected);
        }
    }
}
