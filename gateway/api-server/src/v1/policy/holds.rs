//! The handlers that list and end the holds of repositories.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use roadstead_api::{
    AcceptRepository, DecisionEffects, GroupName, HoldsQuery, NewImage, NewImages, RepositoryHold, v1,
};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::hold::Hold;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::MovedTagsQuery;
use roadstead_proto::time::Timestamp;

use crate::call::{Call, ReportCall};
use crate::confirmation::unconfirmed_gateways;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

/// The most images that a list of new images has.
const NEW_IMAGES_MAX: usize = 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_HOLDS, list), Route::new(v1::ACCEPT_REPOSITORY, accept)]
}

async fn list(call: Call, group_name: GroupName, query: HoldsQuery) -> Result<Reply<Vec<RepositoryHold>>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?.id;

    let is_listed = |hold: &&Hold| match &query.repository {
        Some(name) => hold.name.as_str() == name,
        None => is_visible(hold, call.is_admin()),
    };
    let mut holds = Vec::new();
    for hold in open_holds(&call, &configuration, group).filter(is_listed) {
        let mut waiting = None;
        if query.repository.is_some() {
            let mut search = NewImageSearch::new(&call, Some(hold.only_group().unwrap_or(group)));
            search.add(&hold.name, hold.since, |_| true).await?;
            waiting = Some(search.finish());
        }
        holds.push(RepositoryHold { waiting, ..shown(&configuration, hold) });
    }
    call.page_of(holds, |hold| hold)
}

async fn accept(
    call: ReportCall,
    group_name: GroupName,
    request: AcceptRepository,
) -> Result<DecisionEffects, ApiError> {
    let AcceptRepository { repository, all_groups } = request;
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?.id;
    if all_groups && !call.is_admin() {
        return Err(ApiError::Forbidden);
    }

    let holds: Vec<_> =
        open_holds(&call, &configuration, group).filter(|hold| hold.name.as_str() == repository).collect();
    let Some(first) = holds.first() else { return Err(ApiError::field("repository", "is not held")) };
    if !all_groups && holds.iter().any(|hold| hold.group.is_none()) {
        let reason = "is held in all groups, so only an admin can accept it, with --all-groups";
        return Err(ApiError::field("repository", reason));
    }

    let (_, configuration) =
        call.change(Command::AcceptRepository { group, name: first.name.clone(), all_groups }).await?;
    let unconfirmed_gateways = unconfirmed_gateways(&call, configuration.revision).await;
    Ok(DecisionEffects { unconfirmed_gateways, ..DecisionEffects::default() })
}

/// The holds that cover a group. An admin also gets those that a recall in all groups has limited to another one.
fn open_holds<'a>(
    call: &Call,
    configuration: &'a Configuration,
    group: GroupId,
) -> impl Iterator<Item = &'a Hold> + use<'a> {
    let is_admin = call.is_admin();
    let open = configuration.holds.iter().filter(|hold| hold.is_open());
    open.filter(move |hold| hold.covers(group) || (is_admin && hold.group.is_none()))
}

/// Whether a caller may learn the name of a hold that covers its group. A recall in all groups also holds repositories
/// that are private to other groups.
pub(crate) fn is_visible(hold: &Hold, is_admin: bool) -> bool {
    is_admin || hold.only_group().is_some()
}

pub(super) fn shown(configuration: &Configuration, hold: &Hold) -> RepositoryHold {
    let mut of_scope =
        configuration.decisions.iter().filter(|decision| decision.group == hold.group && decision.name.is_none());
    let earliest = of_scope.find(|recall| hold.recalls.first() == Some(&recall.digest));

    RepositoryHold {
        name: hold.name.to_string(),
        group_id: hold.group.map(|group| group.0),
        recalls: hold.recalls.iter().map(ToString::to_string).collect(),
        reason: earliest.and_then(|recall| recall.reason.as_ref()).map(ToString::to_string),
        since: hold.since.into(),
        waiting: None,
    }
}

/// Collects the images that have appeared in some repositories, and that nobody has recalled or released.
pub(super) struct NewImageSearch<'a> {
    call: &'a Call,
    /// `None` to search the upstreams of all groups.
    group: Option<GroupId>,
    found: BTreeSet<(Reverse<Timestamp>, String, String)>,
    /// Whether some images may have been left out.
    pub is_partial: bool,
}

impl<'a> NewImageSearch<'a> {
    pub(super) fn new(call: &'a Call, group: Option<GroupId>) -> Self {
        Self { call, group, found: BTreeSet::new(), is_partial: false }
    }

    /// Adds the `wanted` digests that tags of the repository `name` have got after the time `after`.
    pub(super) async fn add(
        &mut self,
        name: &FullName,
        after: Timestamp,
        wanted: impl Fn(&SeenDigest) -> bool,
    ) -> Result<(), ApiError> {
        let (call, snapshot) = (self.call, self.call.snapshot());

        let mut sources = BTreeMap::new();
        for registry in snapshot.registries.values() {
            if self.group.is_some_and(|group| group != registry.registry.group) {
                continue;
            }
            for view in &registry.upstreams {
                let path = name.strip_prefix(&*view.host).and_then(|rest| rest.strip_prefix('/'));
                let Some(repository) = path.and_then(|path| path.parse::<RepositoryName>().ok()) else { continue };

                // The cache of a shared upstream would reveal what other groups pull.
                if call.caller.can_see(view.upstream.group) {
                    sources.insert((view.upstream.id, repository), registry);
                } else {
                    self.is_partial = true;
                }
            }
        }

        for ((upstream, repository), registry) in sources {
            let rules = registry.rules_for(String::new, call.now()).of_image(name);
            for tag in call.common.newest_available(&MovedTagsQuery { upstream, repository, after }).await? {
                let is_new =
                    |seen: &&SeenDigest| seen.first_seen_at > after && rules.decision_on(seen.digest).is_none();
                for seen in tag.history.iter().filter(is_new).filter(|seen| wanted(seen)) {
                    let image = format!("{name}:{}", tag.entry.reference);
                    self.found.insert((Reverse(seen.first_seen_at), image, seen.digest.to_string()));
                }
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> NewImages {
        let has_more = self.is_partial || self.found.len() > NEW_IMAGES_MAX;
        let newest = self.found.into_iter().take(NEW_IMAGES_MAX);
        let images = newest.map(|(Reverse(at), image, digest)| NewImage { image, digest, first_seen_at: at.into() });
        NewImages { images: images.collect(), has_more }
    }
}
