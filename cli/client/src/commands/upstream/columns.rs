//! The table columns with which the commands print an upstream.

use std::time::Duration;

use roadstead_api::{FullUpstream, OnNotFound};
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::limits::TAG_TTL_DEFAULT;
use roadstead_proto::text::counted;
use roadstead_proto::time::DAY;

use super::flags;
use crate::names::{GROUP, NamedColumn, Names};
use crate::output::{cell, joined, optional, rough_duration, yes_or_no};

pub(super) const COLUMNS: [NamedColumn<FullUpstream>; 15] = [
    ("ID", |upstream, _| cell(upstream.common.id)),
    (GROUP, |upstream, names| names.group(upstream.common.group_id)),
    ("NAME", |upstream, _| cell(&upstream.common.name)),
    ("FAILING", |upstream, _| yes_or_no(upstream.failure.is_some())),
    ("URL", |upstream, _| cell(&upstream.common.url)),
    ("STANDS FOR", |upstream, _| optional(upstream.stands_for.as_ref())),
    ("USER", |upstream, _| flags::account(upstream)),
    ("REGISTRIES", registries),
    ("TTL", |upstream, _| ttl(upstream)),
    ("ON ERROR", |upstream, _| cell(upstream.on_error)),
    ("ON 404", |upstream, _| cell(upstream.on_not_found)),
    ("FALL THROUGH", |upstream, _| yes_or_no(upstream.fall_through)),
    ("HARDENED", |upstream, _| yes_or_no(upstream.hardened)),
    ("OWNS", |upstream, _| if needs_host(upstream) { "(by host)".to_owned() } else { joined(&upstream.owns) }),
    ("FILTERS", |upstream, _| upstream.filters.len().to_string()),
];

pub(super) const LIST_COLUMNS: [NamedColumn<FullUpstream>; 5] = [
    ("ID", |upstream, _| cell(upstream.common.id)),
    (GROUP, |upstream, names| names.group(upstream.common.group_id)),
    ("NAME", |upstream, _| cell(&upstream.common.name)),
    ("URL", |upstream, _| cell(&upstream.common.url)),
    ("NOTES", notes),
];

fn registries(upstream: &FullUpstream, names: &Names) -> String {
    let name = |id| names.known_registry(id).unwrap_or_else(|| "(of another group)".to_owned());
    joined(upstream.registry_ids().map(name))
}

fn ttl(upstream: &FullUpstream) -> String {
    let ttl = Duration::from_secs(upstream.ttl_seconds);
    match ttl {
        Duration::ZERO => "forever".to_owned(),
        // Version 0.1 read `30M` as 30 months, which nobody recognises in `1315008m`.
        _ if ttl > 2 * DAY => format!("{} ({})", DurationText(ttl), rough_duration(ttl.as_secs())),
        _ => DurationText(ttl).to_string(),
    }
}

/// `host_only` has no effect on an upstream that owns names.
fn needs_host(upstream: &FullUpstream) -> bool {
    upstream.host_only && upstream.owns.is_empty()
}

fn notes(upstream: &FullUpstream, _: &Names) -> String {
    let notes = [
        upstream.failure.as_ref().map(|_| "FAILS".to_owned()),
        upstream.automatic.as_ref().map(|_| "automatic".to_owned()),
        upstream.hardened.then(|| "hardened".to_owned()),
        upstream.account().map(|_| format!("logs in as {}", flags::account(upstream))),
        (upstream.ttl_seconds != TAG_TTL_DEFAULT.as_secs()).then(|| format!("TTL {}", ttl(upstream))),
        (upstream.on_not_found == OnNotFound::Stale).then(|| "stale on 404".to_owned()),
        needs_host(upstream).then(|| "host only".to_owned()),
        (!upstream.owns.is_empty()).then(|| format!("owns {}", upstream.owns.join(" "))),
        (!upstream.filters.is_empty()).then(|| counted(upstream.filters.len() as u64, "filter")),
    ];
    joined(notes.into_iter().flatten())
}
