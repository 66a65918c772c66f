//! The filters that reports have in common, and which of their values a caller may use.

use roadstead_api::iso8601;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::day::Day;
use roadstead_proto::image::filter::ImageFilter;
use roadstead_proto::image_reference::{without_command, without_registry};
use roadstead_proto::time::Timestamp;

use crate::call::ReportCall;
use crate::error::ApiError;

/// The number of days that a report covers if the request has no `from` parameter.
const DAYS: u32 = 30;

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
    let from = time("from", from, false)?.unwrap_or_else(|| Day::of(to).before(DAYS).start());
    Ok((from, to))
}

/// Parses the parameter `image`. The host of an upstream may include a path, as in `harbor.example/proxy`. A host that
/// no upstream stands for is ignored, because it may be that of Roadstead.
pub(super) fn image(call: &ReportCall, text: Option<&str>) -> Result<Option<ImageFilter>, ApiError> {
    let text = without_command(text.unwrap_or_default());
    let snapshot = call.snapshot();
    let visible =
        snapshot.upstreams().filter(|view| call.covers_all_groups() || call.caller.can_see(view.pulling_group()));
    let splits = visible.filter_map(|view| {
        let rest = text.strip_prefix(&*view.host)?;
        let path = if ["", "/"].contains(&rest) { "**" } else { rest.strip_prefix('/')? };
        Some((view.host.to_string(), path))
    });
    let (host, path) = splits.max_by_key(|(host, _)| host.len()).unzip();

    let path = path.unwrap_or(without_registry(text));
    if path.is_empty() {
        return Ok(None);
    }

    let filter: ImageFilter = path.parse().map_err(|_| ApiError::invalid("image"))?;
    Ok(Some(filter.at_host(host)))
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
