//! The filters that reports have in common, and which of their values a caller may use.

use roadstead_api::iso8601;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::day::Day;
use roadstead_proto::image::filter::ImageFilter;
use roadstead_proto::image_reference::without_command;
use roadstead_proto::time::Timestamp;

use super::image_filter::KnownNames;
use crate::call::ReportCall;
use crate::error::ApiError;

/// The number of days that a report covers if the request has no `from` parameter.
const DAYS: u32 = 30;

pub(super) const INVALID_DIGEST: &str = "is not a valid digest. Enter the full digest, or at least its first 12 digits";

/// Parses a time or a day. A day means its start, or its end if `is_end`.
pub(super) fn time(name: &'static str, text: Option<&str>, is_end: bool) -> Result<Option<Timestamp>, ApiError> {
    let Some(text) = text else { return Ok(None) };
    if let Ok(day) = text.parse::<Day>() {
        return Ok(Some(day.after(is_end.into()).start()));
    }
    iso8601::parse(text).map(Some).ok_or_else(|| ApiError::invalid(name))
}

/// The requested time span. The end is exclusive.
pub(super) fn span(
    call: &ReportCall,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Timestamp, Timestamp), ApiError> {
    // The end is exclusive, so 1 ms is added to include the records of the current millisecond.
    let now = Timestamp(call.now().0.saturating_add(1));
    let to = time("to", to, true)?.unwrap_or(now);
    let from = time("from", from, false)?.unwrap_or_else(|| Day::of(to.min(now)).before(DAYS).start());
    Ok((from, to))
}

/// Like [`span`], but refuses a start and an end that are swapped, because the empty answer would look like an all-clear.
pub(super) fn ordered_span(
    call: &ReportCall,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(Timestamp, Timestamp), ApiError> {
    let (start, end) = span(call, from, to)?;
    if from.is_some() && to.is_some() && end <= start {
        return Err(ApiError::field("to", "must be after the start of the period"));
    }
    Ok((start, end))
}

/// Parses the parameter `image`. The address of Roadstead is ignored, with the path that selects a registry. Any other host
/// selects the images of that host, whether or not it has an upstream.
pub(super) fn image(call: &ReportCall, text: Option<&str>) -> Result<Option<ImageFilter>, ApiError> {
    let snapshot = call.snapshot();
    let visible =
        snapshot.upstreams().filter(|view| call.covers_all_groups() || call.caller.can_see(view.pulling_group()));
    let names = KnownNames {
        own_host: call.base.split('/').nth(2).unwrap_or_default(),
        upstream_hosts: visible.map(|view| &*view.host).collect(),
        is_prefix: &|text| snapshot.prefixes.contains_key(text),
    };
    names.filter(without_command(text.unwrap_or_default())).map_err(|_| ApiError::invalid("image"))
}

/// Checks that the caller can see the registry and the upstream. Whoever sees all groups may also ask about deleted ones.
pub(super) fn authorise(
    call: &ReportCall,
    configuration: &Configuration,
    registry: Option<u64>,
    upstream: Option<u64>,
) -> Result<(), ApiError> {
    if call.covers_all_groups() {
        return Ok(());
    }

    if let Some(id) = registry {
        call.registry(configuration, id)?;
    }
    if let Some(id) = upstream {
        call.upstream(configuration, id)?;
    }
    Ok(())
}
