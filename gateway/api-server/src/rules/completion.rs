//! Completes the short names of a new rule as a pull would, and looks for signs of a mistake in it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, ImageRequest, NoCandidate};
use roadstead_api::DeniedImage;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::rule::{Effect, ImagePattern, Rule, at_hub};
use roadstead_proto::image::name::{Reference, RepositoryName, Tag, split_host, split_tag};
use roadstead_proto::image_reference::ImageReference;
use roadstead_proto::limits;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::{list_requests, manifest_requests};

use crate::adoption::work_limit::WorkLimit;
use crate::call::ReportCall;
use crate::error::ApiError;

/// A replacement is looked up for this many of the images that were pulled most.
const TRIED_MAX: usize = 10;
const HAS_PREFIX: &str = "has the prefix of a registry; leave it out, and narrow the rule with `in REGISTRY`";

/// Checks a rule against the registries in which it would hold.
pub(crate) struct RuleCheck<'a> {
    pub(crate) call: &'a ReportCall,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) registries: Vec<&'a Arc<RegistryView>>,
}

/// What a name means with a prefix, and else what it means to a client that uses Roadstead as a mirror.
fn meanings(registry: &Arc<RegistryView>, request: &ImageRequest) -> Vec<(Arc<UpstreamView>, RepositoryName)> {
    let with_prefix = authorization::before_rules(registry, request);
    if with_prefix.is_empty() {
        return authorization::before_rules(registry, &ImageRequest { is_to_mirror: true, ..request.clone() });
    }
    with_prefix
}

impl RuleCheck<'_> {
    pub(crate) async fn complete(&self, mut rule: Rule) -> Result<Rule, ApiError> {
        let image = self.full_name("image", rule.image.as_str()).await?;
        rule.image = image.parse().map_err(|_| ApiError::invalid("image"))?;

        if let (Some(short), Some(instead)) = (rule.replacement_name(), &rule.instead) {
            let full = self.full_name("instead", short).await? + &instead.as_str()[short.len()..];
            rule.instead = Some(full.parse().map_err(|_| ApiError::invalid("instead"))?);
        }
        Ok(rule)
    }

    /// The one full name that a pull of `pattern` can mean. A name with an unknown host stays as it is.
    async fn full_name(&self, field: &'static str, pattern: &str) -> Result<String, ApiError> {
        if self.registries.iter().any(|registry| registry.hosts.contains_key(pattern)) {
            return Ok(format!("{pattern}/**"));
        }

        let pattern = self.without_prefix(field, pattern)?;
        let host = split_host(pattern);
        let example = pattern.replace('*', "a").parse::<ImageReference>().ok();
        let is_any_host = pattern.starts_with("**") || host.is_some_and(|(host, _)| host.contains('*'));
        let Some(example) = example else { return Ok(pattern.to_owned()) };
        if is_any_host {
            return Ok(pattern.to_owned());
        }

        let mut names = BTreeSet::new();
        let mut work = WorkLimit::default();
        for registry in &self.registries {
            let (selected, request) = authorization::request_for(self.snapshot, registry, example.clone());
            if selected.is_some() && pattern.contains('*') {
                return Err(ApiError::field(field, HAS_PREFIX));
            }

            // The path is what remains of the pattern without Roadstead's address, a prefix and a host.
            let is_completed = request.repository.as_str().starts_with("library/") && !pattern.contains("library/");
            let segments = request.repository.as_str().split('/').count() - usize::from(is_completed);
            let path = pattern.rmatch_indices('/').nth(segments - 1).map_or(pattern, |(at, _)| &pattern[at + 1..]);
            for (view, repository) in work.run(|| meanings(registry, &request)).await.unwrap_or_default() {
                let name = if view.is_hub() {
                    at_hub(path)
                } else if repository == request.repository {
                    format!("{}/{path}", view.host)
                } else {
                    // The upstream's address has a path, which the pattern already contains.
                    pattern.to_owned()
                };
                names.insert(name);
            }
        }

        let mut names = Vec::from_iter(names);
        if names.len() == 1 {
            return Ok(names.remove(0));
        }
        if names.is_empty() || names.iter().any(|name| name == pattern) {
            return Ok(pattern.to_owned());
        }
        Err(ApiError::field(field, format_args!("`{pattern}` can mean several images; write {}", names.join(" or "))))
    }

    /// Removes the prefix of one of the rule's registries from a pasted name, unless an upstream owns the name. A pattern
    /// is refused, because `ci/**` would become a rule for all images in all registries.
    fn without_prefix<'a>(&self, field: &'static str, pattern: &'a str) -> Result<&'a str, ApiError> {
        let Some((first, rest)) = pattern.split_once('/') else { return Ok(pattern) };
        let id = self.snapshot.prefixes.get(first);
        let example = pattern.replace('*', "a").parse();
        let is_owner = |view: &Arc<UpstreamView>| example.as_ref().is_ok_and(|name| view.policy.owns(name));
        let is_owned = self.registries.iter().flat_map(|view| &view.upstreams).any(is_owner);
        let is_prefix = self.registries.iter().any(|view| Some(&view.registry.id) == id);
        if is_owned || !is_prefix {
            return Ok(pattern);
        }

        if rest.contains('*') { Err(ApiError::field(field, HAS_PREFIX)) } else { Ok(rest) }
    }

    /// Questions a host without an upstream, and a replacement or a pinned digest that cannot be pulled. A replacement
    /// is tried for the first images of `pulled`, those that the rule would have applied to.
    pub(crate) async fn doubts(&self, rule: &Rule, pulled: &[DeniedImage]) -> Vec<String> {
        let serves = |registry: &RegistryView, name: &ImagePattern| {
            registry.upstreams.iter().any(|view| name.may_be_at(&view.host))
        };

        let affected: Vec<_> = self.registries.iter().filter(|registry| serves(registry, &rule.image)).collect();
        if affected.is_empty() {
            return vec![format!(
                "No upstream stands for the host of {}, so the rule matches no pull.",
                rule.image.as_str()
            )];
        }

        if let Some(digest) = rule.digest
            && rule.effect == Effect::Pin
        {
            let reason = self.why_missing(affected[0], rule.image.as_str(), Some(Reference::Digest(digest))).await;
            return Vec::from_iter(reason.map(|reason| format!("The digest {digest} {reason}.")));
        }

        let Some(target) = rule.replacement_name() else { return Vec::new() };
        if let Some(lacking) =
            affected.iter().find(|registry| target.parse().is_ok_and(|target| !serves(registry, &target)))
        {
            let name = &lacking.registry.name;
            return vec![format!(
                "Registry `{name}` has no upstream for {target}, so it would refuse these pulls. Add the upstream there, or narrow \
                 the rule to another registry."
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

        let registry = affected[0];
        let doubts = targets.into_iter().map(|(target, tag)| async move {
            let reason = self.why_missing(registry, &target, tag.clone().map(Reference::Tag)).await?;
            let tag = tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
            Some(format!("The replacement {target}{tag} {reason}."))
        });
        join_all(doubts).await.into_iter().flatten().collect()
    }

    /// Asks the upstreams for a manifest of an image, or for its list of tags. `None` if it exists or has a wildcard.
    async fn why_missing(&self, registry: &RegistryView, name: &str, reference: Option<Reference>) -> Option<String> {
        let caller = Principal::Authenticated(self.call.caller.clone());
        let access = authorization::registry_access(self.snapshot, &caller, registry.registry.id, false).ok()?;
        let (_, request) = authorization::request_for(self.snapshot, registry, name.parse().ok()?);
        let request = ImageRequest { reference, ..request };
        let candidates = match authorization::candidates(&access, request, self.call.now()) {
            Ok(candidates) => candidates,
            Err(NoCandidate::Denied(denial)) => return Some(format!("is denied: {denial}")),
            Err(NoCandidate::UnknownHost(_)) => return None,
        };

        let candidate = &candidates.all()[0];
        let client = &self.call.services.client;
        let repository = candidate.permit.repository();
        let deadline = Deadline::of_one(candidate.permit.requester(), limits::LIST_TIMEOUT);

        let mut reason = "does not exist".to_owned();
        for view in &candidate.permit.registry().upstreams {
            let answer = match &candidate.reference {
                Some(reference) => manifest_requests::head(client, view, repository, reference, &deadline)
                    .await
                    .map(|found| found.map(drop)),
                None => list_requests::tags(client, view, repository, &deadline).await.map(|found| found.map(drop)),
            };
            match answer {
                Ok(UpstreamAnswer::Here(())) => return None,
                Ok(UpstreamAnswer::NotHere(_)) => {}
                Err(fault) => reason = format!("could not be looked up: {fault}"),
            }
        }
        Some(reason)
    }
}
