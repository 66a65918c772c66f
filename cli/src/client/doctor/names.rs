//! Checks that the names of registries, in mirror requests and in patterns, lead to upstreams.

use roadstead_gateway::api::{FullRegistry, FullUpstream, Record, RecordBody, Time, UNKNOWN_NAMESPACE};
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::domain::namespace::Namespace;
use roadstead_proto::domain::upstream::UpstreamSettings;

use super::super::api::Api;
use super::super::find::Named as _;
use super::super::output::{cell, seconds};
use super::Check;

/// How far back refused mirror requests are reported.
const REFUSALS_OF: std::time::Duration = std::time::Duration::from_secs(24 * 3600);
/// Failed pulls that are read, newest first.
const FAILURES_READ: usize = 500;

/// The upstreams of a registry, in no order. Empty if they cannot be read, which another check reports.
pub(super) async fn upstreams(api: &Api, registry: &FullRegistry) -> Vec<UpstreamSettings> {
    let all = api.list::<FullUpstream>("list upstreams", FullUpstream::PATH, &[], usize::MAX).await;
    let is_linked =
        |upstream: &&FullUpstream| registry.registry_upstreams.iter().any(|link| link.upstream_id == upstream.id());
    all.iter().flat_map(|all| all.iter()).filter(is_linked).filter_map(FullUpstream::naming).collect()
}

/// Reports the registries for which clients were refused, at any gateway, and that still have no upstream. It needs a token that
/// may read the audit log.
pub(super) async fn refused_mirror_requests(api: &Api, registry: &FullRegistry) -> Vec<Check> {
    let from = Time::from(SystemClock.now().before(REFUSALS_OF)).to_string();
    let query = [("registry_id", &*registry.id().to_string()), ("failed", "true"), ("from", &from)];
    let records = match api.list::<Record>("read the audit log", "/api/v1/audit", &query, FAILURES_READ).await {
        Ok(records) => records,
        Err(error) if error.is_forbidden() || error.is_not_found() => return Vec::new(),
        Err(error) => return vec![Check::failed("mirror", &error)],
    };
    let mut known = registry.mirrors.clone();
    let mut checks = Vec::new();
    for record in records.iter() {
        let RecordBody::Pull(pull) = &record.body else { continue };
        let Some(name) = pull.error.as_ref().and_then(|error| error.strip_prefix(UNKNOWN_NAMESPACE)) else { continue };
        if known.iter().any(|known| known == name) {
            continue;
        }
        known.push(name.to_owned());
        let says = format!(
            "clients pull images of {name} past the cache, last {} at {}: no upstream stands for it; add one, or mark a mirror \
             with `roadstead upstream update NAME --stands-for {name}`",
            cell(&pull.image),
            seconds(&record.at),
        );
        // containerd can be configured to try the mirror for every registry.
        let is_hub = name.parse::<Namespace>().is_ok_and(|name| name.is_docker_hub());
        checks.push(Check::new("mirror", is_hub.then_some(false), says));
    }
    checks
}

/// Warns about patterns that begin with Docker Hub's name at another upstream. They do not match the images of Docker Hub there.
pub(super) fn patterns(upstreams: &[UpstreamSettings]) -> Vec<Check> {
    let warning = |upstream: &UpstreamSettings| {
        let of_rules = upstream.rules.as_slice().iter().map(|rule| &rule.image);
        let pattern =
            of_rules.chain(upstream.owns.patterns()).find(|pattern| pattern.as_str().starts_with("docker.io/"))?;
        let says = format!(
            "warning: the pattern `{}` of upstream `{}` matches only names that begin with docker.io/; if the upstream is a mirror \
             of Docker Hub, set `--stands-for docker.io`",
            pattern.as_str(),
            cell(&upstream.name)
        );
        Some(Check::new("patterns", None, says))
    };
    upstreams.iter().filter(|upstream| !upstream.is_docker_hub()).filter_map(warning).collect()
}
