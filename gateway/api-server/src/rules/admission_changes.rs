//! Finds the pulls that a proposed check would refuse or set back. A check applies to every image that it matches, but
//! changes what only some of them get.

use std::collections::HashSet;

use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::configuration::rule::Rule;
use roadstead_proto::policy::Policies;

use super::trial::RuleTrialReport;
use crate::adoption::weeks::PulledImage;
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::hazards::admission::{Shift, requests, shift};

/// Examines the images that `report` has found `rule` to match. Returns those that change, each with an account.
/// `proposed` are the policies with the rule.
pub(crate) async fn admission_changes(
    call: &ReportCall,
    snapshot: &Snapshot,
    proposed: &Policies,
    rule: &Rule,
    report: &RuleTrialReport<'_>,
) -> Result<HashSet<(PulledImage, String)>, ApiError> {
    let at = rule.from.map_or(call.now(), |from| from.max(call.now()));
    let applies_in = |view: &RegistryView, image: &PulledImage| {
        view.registry.group == image.group && rule.registry.as_ref().is_none_or(|only| *only == view.registry.name)
    };

    let _slot = call.services.usage_reports.take(&call.caller.group).await;
    let mut affected = HashSet::new();
    for (image, accounts) in report.matched() {
        let mut registries = snapshot.registries.values().filter(|view| applies_in(view, image));
        let Some((registry, view)) = registries.find_map(|at| Some((at, at.upstream(image.upstream)?))) else {
            continue;
        };
        let name = view.full_name(&image.repository);
        let requests = requests(&*call.common.meta, registry, view, image, call.now()).await?;

        for account in accounts {
            let [before, after] = [&registry.policy, &proposed.of(image.group)].map(|policy| {
                policy.for_client(&registry.registry.name, || account.to_owned().into(), at).of_image(&name)
            });

            for (reference, evidence) in &requests {
                if matches!(shift(&before, &after, reference, evidence), Some(Shift::Refused | Shift::SetBack)) {
                    affected.insert((image.clone(), account.to_owned()));
                }
            }
        }
    }
    Ok(affected)
}
