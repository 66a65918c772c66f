//! Completes the report on the use of hardened (security-minimised) images. For each pulled image, it adds the
//! full name, the rules that already apply, and the image name to put into a new `replace` rule.

use roadstead_api::{Adoption, AppliedRule};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::Effect;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::Tag;
use roadstead_proto::policy::ImageRules;
use roadstead_proto::time::Timestamp;

use super::work_limit::WorkLimit;

pub async fn add(adoption: &mut Adoption, snapshot: &Snapshot, now: Timestamp) {
    let mut work = WorkLimit::default();
    for image in &mut adoption.images {
        let Some(view) = snapshot.registries.get(&RegistryId(image.registry_id)) else { continue };
        let has_counterpart_upstream = view.upstream(UpstreamId(image.counterpart.upstream_id)).is_some();
        image.replacement = has_counterpart_upstream.then(|| image.counterpart.tagged());

        let Some(upstream) = view.upstream(UpstreamId(image.upstream_id)) else { continue };
        image.name = format!("{}/{}", upstream.host, image.image);

        let tag = image.tag.as_ref().and_then(|tag| tag.parse().ok());
        for puller in &mut image.pullers {
            let find_rule = || {
                let rules = view.rules_for(|| puller.who.clone(), now);
                puller.rule = applied_rule(&rules.of_image(&FullName::from_stored(image.name.as_str())), tag.as_ref());
            };
            adoption.is_complete &= work.run(find_rule).await.is_some();
        }
    }
}

fn applied_rule(rules: &ImageRules, tag: Option<&Tag>) -> Option<AppliedRule> {
    let found = rules.denying_or_replacing(tag).or_else(|| Some(rules.warning(tag)?.0))?;
    let rule = &found.rule;
    if !matches!(rule.effect, Effect::Deny | Effect::Replace | Effect::Warn) {
        return None;
    }

    let instead = match (rules.replacement(found), found.replacement_tag().or(tag)) {
        (Some(name), Some(tag)) => Some(format!("{name}:{tag}")),
        _ => rule.instead.as_ref().map(ToString::to_string),
    };
    let from = rule.from.filter(|from| *from > rules.now());
    Some(AppliedRule { effect: rule.effect.into(), from: from.map(Into::into), instead })
}
