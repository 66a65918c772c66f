//! Decides whether a request at a runner's [direct entry](roadstead_proto::configuration::direct_entry) is redirected to
//! the origin. This is a pure function of the configuration, the client, the request and what is known about the origin.
//!
//! An engine tries that entry after every failure of the first one, so the failure itself proves nothing. Nothing is
//! remembered between requests either: each manifest and layer is decided like the tag before it, by any gateway.

use std::sync::Arc;

use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::cache::source::RepositorySource;
use roadstead_proto::configuration::rule::{Effect, GroupRule};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::namespace::{HUB, Namespace};
use roadstead_proto::policy::{ClientRules, DirectObstacle, ImageRules};
use roadstead_proto::time::Timestamp;
use url::Url;

use super::candidate::{Candidates, ImageRequest};
use super::denial::Denial;
use super::first_use::FirstUse;
use super::registry_access::RegistryAccess;
use super::routing::{NoCandidate, candidates};

/// A request for a manifest or a layer at a named origin.
#[derive(Debug, Clone)]
pub struct DirectRequest {
    host: Namespace,
    repository: RepositoryName,
    reference: Reference,
}

/// What Roadstead has found out by trying to get the image itself.
#[derive(Debug, Clone)]
pub enum Origin {
    /// It has refused access to a repository that it has never served, or Roadstead may not connect to it.
    Closed {
        /// Where the repository comes from if it is pulled without a host.
        source: Option<Arc<RepositorySource>>,
    },
    /// Anything else: it has served the repository, lacks the tag or has failed, or the answer is unknown.
    NotClosed,
}

/// How to find out whether the origin is closed.
#[derive(Debug)]
pub enum OriginQuestion {
    Upstreams(Box<Candidates>),
    FirstUse(Box<FirstUse>),
    /// No upstream is asked for the name, and none can be created, so the origin is closed.
    NoUpstream,
}

#[derive(Debug)]
pub enum DirectDecision {
    /// The caller has to get the [`Origin`], and then decide again.
    Ask(OriginQuestion),
    Redirect,
    Refuse(Arc<Denial>),
    /// The image is Roadstead's to serve, so the answer of the first entry stands.
    Decline,
}

impl DirectRequest {
    /// All spellings of a host are judged as one. `None` if `host` cannot be that of a URL.
    pub fn new(host: &Namespace, repository: &RepositoryName, reference: Reference) -> Option<Self> {
        let url = Url::parse(&format!("https://{}", host.normalised())).ok()?;
        let name: Namespace = url.host_str()?.parse().ok()?;
        if name.is_docker_hub() {
            let repository = repository.official().unwrap_or_else(|| repository.clone());
            return Some(Self { host: Namespace::docker_hub(), repository, reference });
        }

        let host = match url.port() {
            // A well-known registry may answer on further ports, but has no other images there.
            Some(port) if !name.is_public() => format!("{name}:{port}").parse().ok()?,
            _ => name,
        };
        Some(Self { host, repository: repository.clone(), reference })
    }

    pub fn repository(&self) -> &RepositoryName {
        &self.repository
    }

    pub fn reference(&self) -> &Reference {
        &self.reference
    }

    pub fn full_name(&self) -> FullName {
        FullName::new(self.host.as_str(), &self.repository)
    }

    fn image_request(&self) -> ImageRequest {
        let Self { host, repository, reference } = self.clone();
        ImageRequest { host: Some(host), is_to_mirror: true, repository, reference: Some(reference) }
    }

    /// The same request to the default port of its host. `None` if it names no other port.
    fn without_port(&self) -> Option<Self> {
        let host: Namespace = self.host.without_port().parse().ok()?;
        (host != self.host).then(|| Self { host, ..self.clone() })
    }

    /// Whether the request may be for a name that belongs to `host`. Engines send a name without a host as Docker Hub's.
    fn may_mean(&self, host: &str) -> bool {
        [host, HUB].contains(&self.host.as_str())
    }
}

/// Decides a request. `origin` is `None` at first, so that no origin hears of a name that is denied.
pub fn decide(
    snapshot: &Snapshot,
    access: &RegistryAccess<'_>,
    request: &DirectRequest,
    origin: Option<&Origin>,
    now: Timestamp,
) -> DirectDecision {
    let refuse = |denial| DirectDecision::Refuse(Arc::new(denial));
    if access.check().is_some() {
        return refuse(Denial::of_worker());
    }

    let registry = access.registry;
    let upstreams = upstreams_of(registry, request);
    let client_rules = registry.policy.for_client(&registry.registry.name, || access.client(), now);
    let rules: Vec<(ImageRules, FullName)> =
        names_of(request, &upstreams).map(|name| (client_rules.of_image(&name), name)).collect();
    let whole_host = if upstreams.is_empty() { WholeHost::of(registry, &client_rules, request) } else { None };

    let mut all_rules = rules.iter().map(|(rules, _)| rules).chain(whole_host.iter().flat_map(|host| &host.rules));
    if let Some(digest) = request.reference.digest()
        && let Some(recall) = all_rules.find_map(|rules| rules.recall(*digest))
    {
        return refuse(Denial::of_recall(recall));
    }

    let question = match candidates(access, request.image_request(), now) {
        Ok(found) if found.all().iter().all(|candidate| candidate.permit.registry().upstreams.is_empty()) => {
            OriginQuestion::NoUpstream
        }
        Ok(found) => OriginQuestion::Upstreams(Box::new(found)),
        Err(NoCandidate::FirstUse(wanted)) => OriginQuestion::FirstUse(wanted),
        Err(NoCandidate::UnknownHost(_)) => {
            match client_rules.of_image(&request.full_name()).denial(request.reference.tag()) {
                Some(rule) => return refuse(Denial::of_group(rule, None)),
                None => OriginQuestion::NoUpstream,
            }
        }
        Err(NoCandidate::Denied(denial)) => return DirectDecision::Refuse(denial),
        Err(NoCandidate::NeedsToken) => return DirectDecision::Decline,
    };

    let source = match origin {
        None => return DirectDecision::Ask(question),
        Some(Origin::NotClosed) => return DirectDecision::Decline,
        Some(Origin::Closed { source }) => source.as_deref(),
    };

    let is_unasked = matches!(question, OriginQuestion::NoUpstream);
    let obstacle = rules
        .iter()
        .find_map(|(rules, name)| obstacle_of_rules(rules, |rule| exception_to(rule, name)))
        .or_else(|| obstacle_of_filters(&upstreams))
        .or_else(|| obstacle_of_owners(registry, request, &upstreams, is_unasked))
        .or_else(|| obstacle_of_source(snapshot, registry, request, source?))
        .or_else(|| obstacle_of_claims(snapshot, registry, request, &upstreams))
        .or_else(|| whole_host.as_ref()?.obstacle(snapshot, registry, request, source));
    obstacle.map_or(DirectDecision::Redirect, refuse)
}

/// An upstream, and the name that the requested repository has there.
type Place = (Arc<UpstreamView>, RepositoryName);

/// All upstreams that stand for the request's host, including those that are not asked for the name.
fn upstreams_of(registry: &RegistryView, request: &DirectRequest) -> Vec<Place> {
    let Some((of_host, repository)) = registry.for_host(request.host.as_str(), &request.repository) else {
        return Vec::new();
    };
    of_host.upstreams.iter().map(|view| (Arc::clone(view), repository.clone())).collect()
}

/// The client is sent to the host that it has named, whose images an upstream may know under another.
fn names_of(request: &DirectRequest, upstreams: &[Place]) -> impl Iterator<Item = FullName> {
    upstreams.iter().map(|(view, repository)| view.full_name(repository)).chain([request.full_name()])
}

/// What restricts the host of a request for another port than 443, which no upstream has. The same registry may answer
/// there, so the port would otherwise be a way around all of it.
struct WholeHost {
    request: DirectRequest,
    upstreams: Vec<Place>,
    rules: Vec<ImageRules>,
    /// Whether a rule names the port. The settings of the host's upstreams then do not apply to it.
    is_port_named: bool,
}

impl WholeHost {
    fn of(registry: &RegistryView, client_rules: &ClientRules, at_port: &DirectRequest) -> Option<Self> {
        let request = at_port.without_port()?;
        let upstreams = upstreams_of(registry, &request);

        let rules_at_port = client_rules.of_image(&at_port.full_name());
        let naming_port = rules_at_port.naming_port(&request.full_name());
        let rules: Vec<_> = names_of(&request, &upstreams)
            .map(|name| client_rules.of_image(&name).at_other_port(&naming_port))
            .collect();
        Some(Self { request, upstreams, rules, is_port_named: !naming_port.is_empty() })
    }

    fn obstacle(
        &self,
        snapshot: &Snapshot,
        registry: &RegistryView,
        at_port: &DirectRequest,
        source: Option<&RepositorySource>,
    ) -> Option<Denial> {
        let Self { request, upstreams, rules, is_port_named } = self;
        let exception = |rule: &GroupRule| format!("{} add `allow {}`", who_can_lift(rule), at_port.full_name());
        let obstacle = rules
            .iter()
            .find_map(|rules| obstacle_of_rules(rules, exception))
            .or_else(|| obstacle_of_claims(snapshot, registry, request, upstreams));
        if *is_port_named {
            return obstacle;
        }

        obstacle
            .or_else(|| obstacle_of_filters(upstreams))
            .or_else(|| obstacle_of_owners(registry, request, upstreams, false))
            .or_else(|| obstacle_of_source(snapshot, registry, request, source?))
    }
}

fn obstacle_of_rules(rules: &ImageRules, remedy: impl Fn(&GroupRule) -> String) -> Option<Denial> {
    Some(match rules.obstacle_of_direct_pull()? {
        DirectObstacle::Rule(rule) => Denial::of_rule_against_direct_pull(rule, remedy(rule)),
        DirectObstacle::Hold(hold) => Denial::of_direct_pull(
            "a hold after a recall".to_owned(),
            format!("it lasts until {}", hold.way_out(rules.binds_others(hold))),
        ),
    })
}

fn who_can_lift(rule: &GroupRule) -> &'static str {
    if rule.is_inherited { "an admin can" } else { "a maintainer can" }
}

/// What would keep `rule` from forbidding direct pulls of `name`.
fn exception_to(entry @ GroupRule { rule, .. }: &GroupRule, name: &FullName) -> String {
    let who = who_can_lift(entry);
    // Nothing without a tag is more specific than a rule for the very repository.
    if rule.effect == Effect::Pin || !rule.image.as_str().contains('*') {
        return format!("{who} delete it");
    }

    let exception = match rule.effect {
        Effect::Cooldown => format!("cooldown {name} 0s"),
        Effect::Require => format!("exempt {name} from checks"),
        _ => format!("allow {name}"),
    };
    format!("{who} add `{exception}`")
}

fn obstacle_of_filters(upstreams: &[Place]) -> Option<Denial> {
    let (view, _) = upstreams
        .iter()
        .find(|(view, repository)| !view.policy.excludes(repository) && !view.policy.allows_all_tags(repository))?;
    Some(Denial::of_direct_pull(
        format!("the filters of upstream `{}`", view.upstream.settings.name),
        "they must allow the repository without naming a tag".to_owned(),
    ))
}

/// A name is reserved for its owner. If the host has upstreams and none is asked for the name (`is_unasked`), their `owns`
/// limits the host to other names.
fn obstacle_of_owners(
    registry: &RegistryView,
    request: &DirectRequest,
    upstreams: &[Place],
    is_unasked: bool,
) -> Option<Denial> {
    let at_host = upstreams.iter().find(|(view, repository)| view.policy.owns(repository)).map(|(view, _)| view);
    let owner = at_host.or_else(|| registry.owners(&request.repository).find(|view| request.may_mean(&view.host)));
    let (view, remedy) = match (owner, upstreams.first()) {
        (Some(owner), _) => (owner, "let its account read the image, or take the name out of `owns`"),
        (None, Some((first, _))) if is_unasked => (first, "add an upstream without `owns` for the host"),
        (None, _) => return None,
    };
    let cause = format!("the setting `owns` of upstream `{}`", view.upstream.settings.name);
    Some(Denial::of_direct_pull(cause, remedy.to_owned()))
}

fn obstacle_of_source(
    snapshot: &Snapshot,
    registry: &RegistryView,
    request: &DirectRequest,
    source: &RepositorySource,
) -> Option<Denial> {
    (source.is_private && request.may_mean(&source.current.host)).then(|| {
        let remedy = format!(
            "if it has moved, run `roadstead image forget-source {} --registry {}`",
            request.repository,
            snapshot.registry_argument(registry.registry.id)
        );
        Denial::of_direct_pull("the name's private source".to_owned(), remedy)
    })
}

/// The company's rules judge an upstream that has claimed a host without approval by its real address. They would then
/// not have judged the host that the client is sent to.
fn obstacle_of_claims(
    snapshot: &Snapshot,
    registry: &RegistryView,
    request: &DirectRequest,
    upstreams: &[Place],
) -> Option<Denial> {
    let group = registry.registry.group;
    let of_group = snapshot.upstreams_at(group, request.host.as_str()).iter();
    let mut all = of_group.filter_map(|id| snapshot.owned_upstream(*id)).chain(upstreams.iter().map(|(view, _)| view));
    let claimant = all.find(|view| {
        let mut claims = view.upstream.unapproved_hosts().into_iter();
        view.upstream.group == group && claims.any(|host| host.is_same_registry(&request.host))
    })?;
    Some(Denial::of_direct_pull(
        format!("the unapproved host of upstream `{}`", claimant.upstream.settings.name),
        "`roadstead status` shows an admin how to approve it".to_owned(),
    ))
}
