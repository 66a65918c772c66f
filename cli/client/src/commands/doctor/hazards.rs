//! The checks of `roadstead doctor` for settings that work, but that an operator may regret. They fail no check,
//! because each may be intended.

use roadstead_api::{Effect, FullUpstream, GroupName, Region, v1};
use roadstead_cli_common::api::Api;

use super::Check;
use super::Outcome::Info;
use super::clients::ClientState;
use crate::find::Named as _;
use crate::output::{cell, image, joined};
use crate::runtimes::docker::DockerEngine;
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

    let text = format!("these tags get no security updates until you run `roadstead image unpin`: {}", joined(&names));
    Some(warning("pins", text))
}

pub(super) fn unlimited_store(region: &Region) -> Option<Check> {
    let text = "the bucket has no size limit; set `storage_budget` so that unused images are evicted";
    region.limit_bytes.is_none().then(|| warning("storage", text.to_owned()))
}

/// Unpacking takes most of the time of a warm pull. containerd uses `igzip` or `unpigz` if it finds one, and Docker's
/// classic store only the latter. For an image of 45 MB, `igzip` cut the CPU time of a pull from 3.75 s to 2.85 s on
/// amd64. `unpigz` saves little CPU time, but spreads the work over several cores.
pub(super) fn slow_unpacking(machine: &Machine, clients: &[ClientState]) -> Option<Check> {
    let has = |runtime| clients.iter().any(|state| state.client.runtime == runtime);
    let engine = clients.iter().find_map(|state| state.client.engine.as_ref());
    let uses_containerd = engine.map_or(has(Runtime::Containerd), DockerEngine::has_containerd_store);

    if cfg!(target_arch = "x86_64") && uses_containerd {
        let says = "install igzip (often in the package isal) and restart containerd to save about a quarter of the CPU \
                    time of a pull";
        return machine.program("igzip").is_none().then(|| Check::new("igzip", Info, says));
    }

    let has_engine = has(Runtime::Docker) || has(Runtime::Containerd);
    let says = "install pigz and restart the container engine to unpack layers about 25% faster";
    (has_engine && machine.program("unpigz").is_none()).then(|| Check::new("pigz", Info, says))
}
