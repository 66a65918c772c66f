//! Finds the private names that a change newly displaces: their source would no longer be asked, or another host would be
//! asked first.
//!
//! Such a name keeps its source. It follows the new order only if the caller accepts the hazard, after which its source
//! is forgotten.

use roadstead_access::authorization::{Candidates, KnownSource, Restriction};
use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::cache::source::RepositorySource;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::RepositoryName;

use super::plans::{Asked, Plans, WrittenName};
use crate::adoption::work_limit::WorkLimit;
use crate::sources::{Sources, private_names};

/// Displaced private names of one registry, whose pulls would all have the same [`Fate`].
pub(crate) struct Displacement {
    pub(crate) registry: RegistryId,
    /// Sorted.
    pub(crate) repositories: Vec<RepositoryName>,
    pub(crate) hazard: Hazard,
}

/// What happens to the pulls of a displaced name once its source is forgotten.
#[derive(PartialEq, Eq)]
enum Fate {
    /// The public upstream with this name is asked before the source, or instead of it.
    Public(String),
    /// As above, but no such upstream is public.
    Elsewhere(String),
    Failure,
}

/// The names that there is no time to examine keep their sources.
pub(super) async fn find(plans: &Plans, sources: &Sources) -> Vec<Displacement> {
    let mut by_fate: Vec<(Fate, Vec<RepositoryName>)> = Vec::new();
    let mut work = WorkLimit::default();
    for (name, source) in sources.iter().filter(|(_, source)| source.is_private) {
        let Some(fate) = work.run(|| fate(plans, name, source)).await.flatten() else { continue };
        match by_fate.iter_mut().find(|(known, _)| *known == fate) {
            Some((_, names)) => names.push(name.clone()),
            None => by_fate.push((fate, vec![name.clone()])),
        }
    }

    let displacement = |(fate, repositories): (Fate, Vec<RepositoryName>)| Displacement {
        registry: plans.registry.id,
        hazard: hazard(plans, &fate, &repositories),
        repositories,
    };
    by_fate.into_iter().map(displacement).collect()
}

/// `None` unless the change newly displaces the name.
fn fate(plans: &Plans, name: &RepositoryName, source: &RepositorySource) -> Option<Fate> {
    let [before, after] = plans.candidates(&WrittenName::Searched(name.clone()), None);
    // An owner is asked whatever the source is.
    let is_owned = |candidates| Asked::all_of(candidates).iter().any(|asked| asked.view.policy.owns(name));
    if after.as_ref().is_some_and(|after| !after.displaces(source) || is_owned(after)) {
        return None;
    }

    // Hosts are compared, so that an upstream can be replaced by another one for the same host.
    let [before, after] = [before, after].map(|candidates| Search::new(candidates, source));
    let is_overtaken = after.ahead.iter().any(|new| !before.ahead.iter().any(|old| old.has_host_of(new)));
    let is_new = if after.reaches_source { is_overtaken } else { before.reaches_source };
    if !is_new {
        return None;
    }

    if let Some(public) = after.ahead.iter().find(|asked| asked.settings().is_public()) {
        return Some(Fate::Public(public.name().to_owned()));
    }
    Some(after.ahead.first().map_or(Fate::Failure, |other| Fate::Elsewhere(other.name().to_owned())))
}

/// The search for a name, if its source were forgotten.
#[derive(Default)]
struct Search {
    /// The upstreams that are asked before the source.
    ahead: Vec<Asked>,
    reaches_source: bool,
}

impl Search {
    fn new(candidates: Option<Candidates>, source: &RepositorySource) -> Self {
        let Some(candidates) = candidates else { return Self::default() };
        let mut ahead = Asked::all_of(&candidates);

        let plan = candidates.planned(KnownSource::Recorded(source));
        let reaches_source = !matches!(plan.restriction, Some(Restriction::SourceGone(_)));
        let is_source =
            |asked: &Asked| asked.view.host == source.current.host || asked.view.upstream.id == source.current.upstream;
        if reaches_source && let Some(position) = ahead.iter().position(is_source) {
            ahead.truncate(position);
        }
        Self { ahead, reaches_source }
    }
}

fn hazard(plans: &Plans, fate: &Fate, names: &[RepositoryName]) -> Hazard {
    let (kind, consequence) = match fate {
        Fate::Public(upstream) => (
            HazardKind::OwnershipLost,
            format!("They would be looked up at `{upstream}`, where anyone can publish images under such a name"),
        ),
        Fate::Elsewhere(upstream) => (
            HazardKind::SourceChanged,
            format!(
                "They would be looked up at `{upstream}` first, which could serve different images under the same names"
            ),
        ),
        Fate::Failure => (HazardKind::PullsRefused, "No upstream would be asked for them".to_owned()),
    };
    let names = private_names(names);
    plans.hazard(kind, &format!("Roadstead would forget where the images with {names} come from. {consequence}"))
}

#[cfg(test)]
mod tests {
    use roadstead_proto::cache::source::SourceHost;
    use roadstead_proto::configuration::registry::UpstreamId;
    use roadstead_proto::day::Day;
    use roadstead_proto::time::Timestamp;

    use super::super::sample::plans;
    use super::*;

    /// The source `a.example`, which served its name through upstream 1 after upstream 9 had not.
    fn source(is_private: bool) -> RepositorySource {
        RepositorySource {
            current: SourceHost { host: "a.example".into(), upstream: UpstreamId(1) },
            former: Vec::new(),
            passed: vec![UpstreamId(9)],
            is_private,
            used_on: Day::of(Timestamp(0)),
        }
    }

    #[tokio::test]
    async fn only_a_private_name_that_newly_goes_to_another_host_is_displaced() {
        use HazardKind::{OwnershipLost, PullsRefused, SourceChanged};
        let sources =
            Sources::from([("corp/app".parse().unwrap(), source(true)), ("open/app".parse().unwrap(), source(false))]);

        for (before, after, expected) in [
            ("1 a.example, 2 docker.io", "2 docker.io, 1 a.example", Some(OwnershipLost)),
            ("1 a.example, 2 docker.io", "2 docker.io", Some(OwnershipLost)),
            ("1 a.example, 2 docker.io", "1 a.example !corp/**, 2 docker.io", Some(OwnershipLost)),
            ("1 a.example, 2 docker.io", "1 a.example other/**, 2 docker.io", Some(OwnershipLost)),
            ("1 a.example, 2 b.example", "2 b.example, 1 a.example", Some(SourceChanged)),
            ("1 a.example", "", Some(PullsRefused)),
            ("1 a.example", "1 a.example !corp/**", Some(PullsRefused)),
            // Forgetting the source would show the name to the upstream that it had passed.
            ("9 quay.io, 1 a.example, 2 b.example", "9 quay.io, 2 b.example, 1 a.example", Some(OwnershipLost)),
            // The same hosts in the same order.
            ("1 a.example, 2 docker.io", "3 a.example, 2 docker.io", None),
            ("9 quay.io, 1 a.example", "3 quay.io, 1 a.example", None),
            ("1 a.example, 2 docker.io", "1 renamed.example, 2 docker.io", None),
            // The earlier upstream is not asked for the name.
            ("1 a.example, 2 docker.io", "2 docker.io !corp/**, 1 a.example", None),
            ("1 a.example, 2 docker.io", "2 docker.io, 1 a.example corp/**", None),
            ("1 a.example", "1 a.example, 2 b.example corp/**", None),
            // The name was already displaced.
            ("2 docker.io, 1 a.example", "2 docker.io, 1 a.example, 3 quay.io", None),
            ("2 docker.io", "2 docker.io, 1 a.example", None),
            ("2 docker.io, 3 quay.io", "3 quay.io, 2 docker.io", None),
            ("2 docker.io, 1 a.example", "2 docker.io", Some(OwnershipLost)),
        ] {
            let found = find(&plans(before, after), &sources).await;

            assert_eq!(found.first().map(|names| names.hazard.kind), expected, "{before} to {after}");
            assert!(found.iter().flat_map(|names| &names.repositories).all(|name| name.as_str() == "corp/app"));
        }
    }
}
