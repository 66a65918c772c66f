//! The checks of `roadstead doctor` that concern public registry hosts such as `docker.io`. They report a host that no
//! upstream mirrors, although clients request its images or an upstream's image patterns refer to it.

use roadstead_api::{AuditQuery, FullRegistry, FullUpstream, GroupName, RecordBody, Time, v1};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::rule::ImagePattern;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use roadstead_proto::text::shell_word;

use super::Check;
use super::Outcome::{Failed, Info};
use crate::find::Named as _;
use crate::output::{cell, seconds};
use crate::runtimes::HUB;

/// Maximum number of refused requests to read from the audit log, newest first.
const REFUSALS_READ: usize = 100;
/// The value of the filter `unknown_host` that selects every host.
const ANY_HOST: &str = "";

/// Searches the audit log for recent mirror requests that were refused because no upstream serves the requested host,
/// such as `quay.io`. Reports each host that still has no upstream. Reports nothing if the caller may not read the
/// audit log.
pub(super) async fn refused_mirror_requests(api: &Api, registry: &FullRegistry) -> Vec<Check> {
    let from = Time::from(SystemClock.now().before(limits::FAILURES_SHOWN_FOR)).to_string();
    let mut records = Vec::new();
    // Docker Hub is queried separately. Only a limited number of audit records is read, and refusals for other hosts
    // could otherwise crowd out those for Docker Hub.
    for host in [HUB, ANY_HOST] {
        let query = AuditQuery {
            registry_id: Some(registry.id()),
            unknown_host: Some(host.to_owned()),
            from: Some(from.clone()),
            ..AuditQuery::default()
        };
        match api.list_first(REFUSALS_READ, "read the audit log", v1::LIST_AUDIT_RECORDS.fields(&query)).await {
            Ok(found) => records.extend(found.into_value()),
            Err(ApiError::Forbidden { .. } | ApiError::NotFound { .. }) => return Vec::new(),
            // After a long time without a quorum, the server refuses to show the audit log. Other checks fail for that.
            Err(error @ ApiError::Failed { .. }) => {
                return vec![Check::new("mirror", Info, format!("not checked: {error}"))];
            }
            Err(error) => return vec![Check::failed("mirror", &error)],
        }
    }

    let mut known = registry.mirrors.clone();
    let mut checks = Vec::new();
    for record in &records {
        let RecordBody::Pull(pull) = &record.body else { continue };
        let Some(Ok(name)) = pull.unknown_host.as_deref().map(str::parse::<Namespace>) else { continue };
        if known.iter().any(|known| known == name.as_str()) {
            continue;
        }
        known.push(name.to_string());

        let says = format!(
            "pulls from {name} bypass the cache, because no upstream serves that host (most recently {} at {}); add \
             an upstream, or mark an existing mirror with `roadstead upstream update NAME --stands-for {}`",
            cell(&pull.image),
            seconds(&record.at),
            shell_word(&name),
        );
        // Only a refusal for Docker Hub fails the check. Refusals for other hosts are normal if containerd is
        // configured to try the mirror for every registry.
        checks.push(Check::new("mirror", if name.is_docker_hub() { Failed } else { Info }, says));
    }
    checks
}

/// Warns if an upstream has image patterns that look like Docker Hub names, such as `docker.io/alpine`, but is not
/// marked as a mirror of Docker Hub. Only for such a mirror does that pattern match the real repository name,
/// `library/alpine`.
pub(super) fn patterns(upstreams: &[UpstreamSettings]) -> Vec<Check> {
    let is_meant_for_hub = |pattern: &&ImagePattern| {
        let is_short = upstreams.len() == 1 && pattern.at(&[Namespace::docker_hub()]).is_some();
        is_short || pattern.as_str().starts_with("docker.io/")
    };
    let warning = |upstream: &UpstreamSettings| {
        let of_rules = upstream.rules.as_slice().iter().map(|rule| &rule.image);
        let pattern = of_rules.chain(upstream.owns.patterns()).find(is_meant_for_hub)?;
        let says = format!(
            "warning: the pattern `{}` of upstream `{}` matches no official image; if the upstream is a mirror of Docker Hub, set \
             `--stands-for docker.io`",
            pattern.as_str(),
            cell(&upstream.name)
        );
        Some(Check::new("patterns", Info, says))
    };

    upstreams.iter().filter(|upstream| !upstream.is_docker_hub()).filter_map(warning).collect()
}

/// Warns of rules that match no pull, as happens when an upstream is renamed or gets another `stands_for`.
pub(super) async fn rules_without_upstream(api: &Api, group: u64, upstreams: &[FullUpstream]) -> Vec<Check> {
    let rules = api.call("list the rules", v1::LIST_GROUP_RULES.id(GroupName::Id(group))).await;
    let Ok(rules) = rules else { return Vec::new() };

    let hosts: Vec<_> = upstreams.iter().filter_map(|upstream| Some(upstream.naming()?.host())).collect();
    let rules = rules.iter().filter_map(|rule| rule.to_domain().ok());
    let unmatched = rules.filter(|rule| !hosts.iter().any(|host| rule.image.may_be_at(host)));
    unmatched
        .map(|rule| {
            Check::new(
                "rules",
                Info,
                format!("warning: `{}` never applies, because no upstream serves its host", cell(rule)),
            )
        })
        .collect()
}
