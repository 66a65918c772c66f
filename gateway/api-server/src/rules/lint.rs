//! Looks for signs of a mistake in a new rule.

use std::collections::BTreeSet;

use futures::future::join_all;
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, ImageRequest, NoCandidate};
use roadstead_api::DeniedImage;
use roadstead_base::config::AnonymousPull;
use roadstead_cache::first_use::is_behind_proxy;
use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::rule::{Effect, ImagePattern, Rule};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, Tag, split_tag};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::{list_requests, manifest_requests};

use super::completion::RuleCheck;

/// A replacement is looked up for this many of the images that were pulled most.
const TRIED_MAX: usize = 10;

/// Whether a registry has an upstream for a host that `name` can match, or is sure to get one on first use.
pub(super) fn serves(registry: &RegistryView, name: &ImagePattern) -> bool {
    registry.upstreams.iter().any(|view| name.may_be_at(&view.host)) || is_at_known_new_host(registry, name.as_str())
}

/// Whether a registry may create an upstream for a host that a full name or a pattern can have.
pub(crate) fn may_create_upstream(registry: &RegistryView, name: &str) -> bool {
    let host = name.split('/').next().unwrap_or_default();
    let is_eligible = || host.parse().is_ok_and(|host| registry.registry.automatic_host(&host).is_ok());
    registry.registry.auto_upstreams && !is_behind_proxy() && (host.contains('*') || is_eligible())
}

/// Whether `host` differs from the rule's host only by its port, and perhaps by a path.
pub(crate) fn leaves_out_port(rule: &Rule, host: &str) -> bool {
    let name = rule.image.as_str().split_once('/').map(|(name, _)| name);
    name.and_then(|name| host.strip_prefix(name)).is_some_and(|rest| rest.starts_with(':'))
}

/// Like [`may_create_upstream`], but only for a well-known host. Any other one may be a typo.
pub(crate) fn is_at_known_new_host(registry: &RegistryView, name: &str) -> bool {
    let host = name.split('/').next().and_then(|host| host.parse::<Namespace>().ok());
    host.is_some_and(|host| host.is_public()) && may_create_upstream(registry, name)
}

impl RuleCheck<'_> {
    /// Questions a host without an upstream, and a replacement or a pinned digest that cannot be pulled. A replacement
    /// is tried for the first images of `pulled`, those that the rule would have applied to.
    pub(crate) async fn doubts(&self, rule: &Rule, pulled: &[DeniedImage]) -> Vec<String> {
        let affected: Vec<_> = self.registries.iter().filter(|registry| serves(registry, &rule.image)).collect();
        let inheriting = || self.inheriting.iter().find(|registry| serves(registry, &rule.image));
        let Some(registry) = affected.first().copied().or_else(inheriting) else {
            // Direct pulls need no upstream.
            if !pulled.is_empty() {
                return Vec::new();
            }

            let name = rule.image.as_str();
            let mut all = self.registries.iter().chain(&self.inheriting);
            if !all.any(|registry| may_create_upstream(registry, name)) {
                return vec![format!("No upstream serves the host of {name}, so the rule matches no pulls.")];
            }

            // An allowlist has to name a host before anything can be pulled from it.
            let doubt = format!("No upstream serves the host of {name} yet, so check its spelling.");
            return Vec::from_iter((rule.effect != Effect::Allow).then_some(doubt));
        };

        if let Some(digest) = rule.digest
            && rule.effect == Effect::Pin
        {
            let reason = self.why_missing(registry, rule.image.as_str(), Some(Reference::Digest(digest))).await;
            return Vec::from_iter(reason.map(|reason| format!("The digest {digest} {reason}.")));
        }

        let Some(target) = rule.replacement_name() else { return Vec::new() };
        if let Some(lacking) =
            affected.iter().find(|registry| target.parse().is_ok_and(|target| !serves(registry, &target)))
        {
            let name = &lacking.registry.name;
            if may_create_upstream(lacking, target) {
                return vec![format!(
                    "Registry `{name}` has no upstream for {target} yet, and refuses these pulls unless that is a public \
                     image. Try it with `roadstead image warm`."
                )];
            }
            return vec![format!(
                "Registry `{name}` has no upstream for {target}, so it would refuse these pulls. Add the upstream \
                 there, or limit the rule to another registry."
            )];
        }

        let new_tag = rule.instead.as_ref().and_then(|instead| split_tag(instead.as_str()).1);
        let of_pulled = |denied: &DeniedImage| {
            Some((rule.replacement_of(&denied.image)?, new_tag.or(denied.tag.as_deref())?.parse().ok()))
        };
        let mut seen = BTreeSet::new();
        let mut targets: Vec<(String, Option<Tag>)> = pulled
            .iter()
            .filter_map(of_pulled)
            .filter(|replacement| seen.insert(replacement.clone()))
            .take(TRIED_MAX)
            .collect();
        if targets.is_empty() {
            let tag = new_tag.or(rule.tag.as_ref().map(|tag| tag.as_str()));
            targets.push((target.to_owned(), tag.and_then(|tag| tag.parse().ok())));
        }

        let doubts = targets.into_iter().map(|(target, tag)| async move {
            let reason = self.why_missing(registry, &target, tag.clone().map(Reference::Tag)).await?;
            let tag = tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
            Some(format!("The replacement {target}{tag} {reason}."))
        });
        join_all(doubts).await.into_iter().flatten().collect()
    }

    /// Warns of a pin that would have no effect for now, because a rule denies or replaces its tag.
    pub(crate) fn dormant_pin(&self, rule: &Rule) -> Option<String> {
        let tag: Tag = rule.tag.as_ref().filter(|_| rule.effect == Effect::Pin)?.as_str().parse().ok()?;
        let name = FullName::from_stored(rule.image.as_str());

        self.registries.iter().find_map(|registry| {
            let rules = registry.rules_for(String::new, self.call.now()).of_image(&name);
            let entry = rules.denying_or_replacing(Some(&tag))?;
            let verb = if entry.rule.effect == Effect::Deny { "denies" } else { "replaces" };
            Some(format!("The {entry} {verb} this tag. The pin takes effect only when that rule no longer applies."))
        })
    }

    /// Asks the upstreams for a manifest of an image, or for its list of tags. `None` if it exists, is a cached digest
    /// or has a wildcard, and also if an upstream fails or is slow, because an outage must not block a change.
    async fn why_missing(&self, registry: &RegistryView, name: &str, reference: Option<Reference>) -> Option<String> {
        let caller = Principal::Authenticated(self.call.caller.clone());
        let access =
            authorization::registry_access(self.snapshot, &caller, registry.registry.id, AnonymousPull::Off).ok()?;
        let (_, request) = authorization::request_for(self.snapshot, registry, name.parse().ok()?);
        let request = ImageRequest { reference, ..request };
        let candidates = match authorization::candidates(&access, request, self.call.now()) {
            Ok(candidates) => candidates,
            Err(NoCandidate::Denied(denial)) => return Some(format!("is denied: {denial}")),
            Err(NoCandidate::UnknownHost(_) | NoCandidate::FirstUse(_) | NoCandidate::NeedsToken) => return None,
        };

        let candidate = &candidates.all()[0];
        let client = &self.call.services.client;
        let repository = candidate.permit.repository();
        let deadline = Deadline::of_one(candidate.permit.requester(), limits::LIST_TIMEOUT);

        let is_missing = async {
            for view in &candidate.permit.registry().upstreams {
                if let Some(Reference::Digest(digest)) = &candidate.reference
                    && self.call.services.resolver.cached_manifest(&candidate.permit, view, digest).await.is_some()
                {
                    return false;
                }

                let answer = match &candidate.reference {
                    Some(reference) => manifest_requests::head(client, view, repository, reference, &deadline)
                        .await
                        .map(|found| found.map(drop)),
                    None => list_requests::tags(client, view, repository, &deadline).await.map(|found| found.map(drop)),
                };
                if !matches!(answer, Ok(UpstreamAnswer::NotHere(_))) {
                    return false;
                }
            }
            true
        };
        let is_missing = tokio::time::timeout(limits::SMALL_REQUEST_TIMEOUT, is_missing).await.unwrap_or(false);
        let reason = match candidate.reference {
            Some(Reference::Digest(_)) => "does not exist, so pulls of the tag would fail",
            _ => "does not exist",
        };
        is_missing.then(|| reason.to_owned())
    }
}
