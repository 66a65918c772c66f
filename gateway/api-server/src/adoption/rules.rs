//! Completes the report on the use of hardened (security-minimised) images. For each pulled image, it adds the registry
//! rules that already apply, and the image name to put into a new `replace` rule.

use roadstead_api::{Adoption, AppliedRule, Counterpart};
use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, ImageRules};
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::time::Timestamp;

use super::work_limit::WorkLimit;

pub async fn add(adoption: &mut Adoption, snapshot: &Snapshot, now: Timestamp) {
    let mut work = WorkLimit::default();
    for image in &mut adoption.images {
        let Some(view) = snapshot.registries.get(&RegistryId(image.registry_id)) else { continue };
        image.replacement = name_in(view, &image.counterpart);
        let Ok(repository) = image.image.parse() else { continue };
        let tag = image.tag.as_ref().and_then(|tag| tag.parse().ok());
        for one in &mut image.principals {
            let find_rule = || {
                let rules = ImageRules::of_client(&view.registry.rules, || one.principal.clone(), now);
                one.rule = applied(&rules.with_name(&repository), &repository, tag.as_ref());
            };
            adoption.is_complete &= work.run(find_rule).await.is_some();
        }
    }
}

fn applied(rules: &ImageRules, repository: &RepositoryName, tag: Option<&Tag>) -> Option<AppliedRule> {
    let found = rules.verdict(tag).or_else(|| Some(rules.warning(tag)?.0))?;
    let rule = &found.rule;
    let replacement = found.replacement(repository).zip(found.replacement_tag().or(tag));
    matches!(rule.effect, Effect::Deny | Effect::Replace | Effect::Warn).then(|| AppliedRule {
        effect: rule.effect.into(),
        from: rule.from.filter(|from| *from > rules.now()).map(Into::into),
        instead: replacement
            .map(|(name, tag)| format!("{name}:{tag}"))
            .or(rule.instead.as_ref().map(ToString::to_string)),
    })
}

/// Returns the name by which clients can pull a hardened image through this virtual registry, or `None` if there is no
/// such name. The name normally begins with the host of the image's upstream. Without the host, an earlier upstream in
/// the lookup order could serve a different image of that name.
fn name_in(view: &RegistryView, Counterpart { upstream_id, image, tag, .. }: &Counterpart) -> Option<String> {
    let id = UpstreamId(*upstream_id);
    let needs_host = view.upstream(id)?.upstream.settings.needs_host();
    let is_first = view
        .upstreams
        .iter()
        .find(|view| !view.upstream.settings.needs_host())
        .is_some_and(|first| first.upstream.id == id);
    let hosts = view.namespaces.iter().filter(|(_, named)| named.upstream(id).is_some()).map(|(host, _)| host.as_str());
    match hosts.filter(|host| !is_first && host.contains('.') && !host.contains(':')).min() {
        Some(host) => Some(format!("{host}/{image}:{tag}")),
        None => (!needs_host).then(|| format!("{image}:{tag}")),
    }
}
