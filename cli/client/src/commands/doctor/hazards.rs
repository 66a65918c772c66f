//! The checks of `roadstead doctor` for settings that work, but that an operator may regret. They fail no check,
//! because each may be intended.

use roadstead_api::{Effect, FullUpstream, GroupName, Region, v1};
use roadstead_cli_common::api::Api;

use super::Check;
use super::Outcome::Info;
use crate::find::Named as _;
use crate::output::{cell, image, joined};
use crate::runtimes::{Machine, Runtime};

fn warning(what: &str, text: String) -> Check {
    Check::new(what, Info, format!("warning: {text}"))
}

/// Names the upstreams whose account is open to clients without a token or of another group, through any registry that
/// the caller sees.
pub(super) async fn published_accounts(api: &Api, upstreams: &[FullUpstream]) -> Vec<Check> {
    let Ok(registries) = api.list("list registries", v1::LIST_REGISTRIES.unfiltered()).await else { return Vec::new() };

    let mut checks = Vec::new();
    for registry in registries.iter() {
        let linked = upstreams
            .iter()
            .filter(|upstream| upstream.account().is_some() && registry.link_to(upstream.id()).is_some());
        let open = linked.filter(|upstream| registry.is_public || upstream.group() != registry.group());
        let names: Vec<_> = open.map(|upstream| format!("`{}`", upstream.name())).collect();
        if names.is_empty() {
            continue;
        }

        let exposure = if registry.is_public { "allows anonymous pulls" } else { "uses another group's upstream" };
        let text = format!(
            "registry `{}` {exposure}, so its clients can pull any image that the credentials of {} can access",
            registry.name(),
            joined(&names)
        );
        checks.push(warning("access", text));
    }
    checks
}

/// Names the failing upstreams that are in no registry. They affect no pulls, so the server's list of what needs
/// attention leaves them out.
pub(super) fn failing_unused_upstreams(upstreams: &[FullUpstream]) -> Vec<Check> {
    let check = |upstream: &FullUpstream| {
        let cause = cell(&upstream.failure.as_ref()?.cause);
        let (name, id) = (cell(upstream.name()), upstream.id());
        let text = format!("upstream `{name}` (ID {id}) is in none of your registries, and is failing: {cause}");
        Some(warning("upstream", text))
    };
    upstreams.iter().filter(|upstream| upstream.registry_upstreams.is_empty()).filter_map(check).collect()
}

pub(super) async fn endless_pins(api: &Api, group: u64) -> Option<Check> {
    let rules = api.call("list the rules", v1::LIST_GROUP_RULES.id(GroupName::Id(group))).await.ok()?;
    let pins = rules.iter().filter(|rule| rule.effect == Effect::Pin && rule.until.is_none());
    let names: Vec<_> = pins.map(|rule| image(&rule.image, rule.tag.as_deref())).collect();
    if names.is_empty() {
        return None;
    }

    let text = format!("these tags get no security updates until you run `roadstead tag unpin`: {}", joined(&names));
    Some(warning("pins", text))
}

pub(super) fn unlimited_store(region: &Region) -> Option<Check> {
    let text = "the bucket has no size limit; set `storage_budget` so that unused images are evicted";
    region.limit_bytes.is_none().then(|| warning("storage", text.to_owned()))
}

/// Unpacking takes most of the time of a warm pull. Docker and containerd use `unpigz` if they find it: a layer of 112 MB
/// then took 5.5 s in place of 7.8 s, on two cores.
pub(super) fn slow_unpacking(machine: &Machine) -> Option<Check> {
    let has_engine = [Runtime::Docker, Runtime::Containerd].iter().any(|engine| engine.find(machine).is_some());
    let has_pigz = machine.search.iter().any(|folder| folder.join("unpigz").exists());
    let says = "install pigz and restart the container engine to unpack layers about 25% faster";
    (has_engine && !has_pigz).then(|| Check::new("pigz", Info, says))
}
