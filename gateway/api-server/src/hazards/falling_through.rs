//! Finds the private names that a public registry would be asked for once their source has `fall_through`.

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::cache::source::RepositorySource;
use roadstead_proto::image::name::RepositoryName;

use super::plans::{Asked, Plans, WrittenName};
use crate::adoption::work_limit::WorkLimit;
use crate::sources::{Sources, private_names};

pub(super) async fn hazard(plans: &Plans, sources: &Sources) -> Option<Hazard> {
    let mut public = None;
    let mut names = Vec::new();
    let mut work = WorkLimit::default();
    for (name, source) in sources.iter().filter(|(_, source)| source.is_private) {
        if let Some(asked) = work.run(|| newly_asked(plans, name, source)).await.flatten() {
            public.get_or_insert(asked);
            names.push(name.clone());
        }
    }

    let change = format!(
        "missing tags of the images with {} would be looked up at `{}`, where anyone can publish them",
        private_names(&names),
        public?.name()
    );
    Some(plans.hazard(HazardKind::OwnershipLost, &change))
}

fn newly_asked(plans: &Plans, name: &RepositoryName, source: &RepositorySource) -> Option<Asked> {
    let [Some(former), Some(kept)] = plans.upstream(source.current.upstream) else { return None };
    if former.upstream.settings.fall_through || !kept.upstream.settings.fall_through {
        return None;
    }

    let [before, after] = plans.asked(&WrittenName::Searched(name.clone()), None, [Some(source); 2]);
    after.into_iter().find(|asked| asked.view.is_public && !before.contains(asked))
}
