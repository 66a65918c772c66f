//! Completes the short names of a new rule as a pull would.

use std::collections::BTreeSet;
use std::sync::Arc;

use roadstead_access::authorization::{self, ImageRequest};
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::rule::{CheckName, Effect, Rule, at_hub};
use roadstead_proto::image::name::{RepositoryName, split_host};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image_reference::ImageReference;

use super::lint::may_create_upstream;
use crate::adoption::work_limit::WorkLimit;
use crate::call::ReportCall;
use crate::error::ApiError;

const HAS_PREFIX: &str =
    "starts with a registry prefix; remove it, and use `in REGISTRY` to limit the rule to that registry";

/// Checks a rule against the registries in which it would hold.
pub(crate) struct RuleCheck<'a> {
    pub(crate) call: &'a ReportCall,
    pub(crate) snapshot: &'a Snapshot,
    /// Those of the rule's own group, in which its short names are completed.
    pub(crate) registries: Vec<&'a Arc<RegistryView>>,
    /// Those of the groups that inherit the rule, as far as the caller can see them.
    pub(crate) inheriting: Vec<&'a Arc<RegistryView>>,
}

/// What a name means with a prefix, and else what it means to a client that uses Roadstead as a mirror.
fn meanings(registry: &Arc<RegistryView>, request: &ImageRequest) -> Vec<(Arc<UpstreamView>, RepositoryName)> {
    let with_prefix = authorization::before_rules(registry, request);
    if with_prefix.is_empty() {
        return authorization::before_rules(registry, &ImageRequest { is_to_mirror: true, ..request.clone() });
    }
    with_prefix
}

/// The reason to refuse a `pattern` that leaves out the port of `host`, if mirror requests can also reach that host on
/// port 443. A rule has only one host, so it would miss the pulls from the other port.
fn missing_port(registry: &RegistryView, host: &Namespace, pattern: &str, path: &str) -> Option<String> {
    let name = host.without_port();
    if name == host.as_str() || pattern.to_ascii_lowercase().contains(host.as_str()) {
        return None;
    }

    if registry.hosts.contains_key(name) {
        return Some(format!("`{pattern}` is ambiguous; write {host}/{path} or {name}:443/{path}"));
    }
    let reason = "needs the upstream's port, because port 443 could get an automatic upstream";
    may_create_upstream(registry, name).then(|| format!("`{pattern}` {reason}; write {host}/{path}"))
}

/// The pattern for a lone `*`, which is meant for every image and not only for Docker Hub's official ones. That is not
/// assumed for a rule that lets images through.
fn all_images(rule: &Rule) -> Result<String, ApiError> {
    let is_exemption =
        rule.check.as_ref().is_some_and(CheckName::is_nothing) || rule.delay.is_some_and(|delay| delay.is_zero());
    if is_exemption || matches!(rule.effect, Effect::Allow | Effect::Replace) {
        return Err(ApiError::field("image", format_args!("`*` is ambiguous; write ** or {}", at_hub("*"))));
    }
    Ok("**".to_owned())
}

impl RuleCheck<'_> {
    pub(crate) async fn complete(&self, mut rule: Rule) -> Result<Rule, ApiError> {
        let image = match rule.image.as_str() {
            "*" => all_images(&rule)?,
            pattern => self.full_name("image", pattern).await?,
        };
        rule.image = image.parse().map_err(|_| ApiError::invalid("image"))?;

        if let (Some(short), Some(instead)) = (rule.replacement_name(), &rule.instead) {
            let full = self.full_name("instead", short).await? + &instead.as_str()[short.len()..];
            rule.instead = Some(full.parse().map_err(|_| ApiError::invalid("instead"))?);
        }
        Ok(rule)
    }

    /// The one full name that a pull of `pattern` can mean. A name with an unknown host keeps that host.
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
                if let Some(host) = &request.host
                    && !view.policy.owns(&repository)
                    && let Some(reason) = missing_port(registry, host, pattern, path)
                {
                    return Err(ApiError::field(field, reason));
                }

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
        // An automatic upstream will have the normalised host.
        if names.is_empty()
            && let Some((host, path)) = host
            && let Ok(host) = host.parse::<Namespace>()
        {
            return Ok(format!("{}/{path}", host.normalised()));
        }
        if names.is_empty() || names.iter().any(|name| name == pattern) {
            return Ok(pattern.to_owned());
        }
        Err(ApiError::field(field, format_args!("`{pattern}` is ambiguous; write {}", names.join(" or "))))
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
}
