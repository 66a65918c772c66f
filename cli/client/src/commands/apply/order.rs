//! Orders the steps that change who gets which images, so that an interrupted `apply` is never more open than both the
//! old and the new file.
//!
//! A plan restricts first and loosens last. The steps in between do both, such as replacing a registry's upstreams. They
//! keep the order in which they were planned, except that a step's prerequisites are moved before it.

use std::collections::{HashMap, VecDeque};

use roadstead_api::{Effect, FullUpstream, UpstreamSpec};

use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, ObjectRef, Step};

/// Whether an update may let an upstream serve more images or other ones, or pass its names on to later upstreams.
pub(super) fn may_loosen(update: &Step, actual: &ServerState) -> bool {
    let Action::UpdateUpstream { id, fields, credentials_of } = &update.action else { return false };
    let Some(current) = actual.upstream(*id) else { return true };

    let changes_source = credentials_of.is_some()
        || fields.common.connection.url.is_some()
        || fields.auth != UpstreamSpec::default().auth
        || fields.stands_for.is_some()
        || fields.host_only.is_some()
        || fields.fall_through.is_some()
        || fields.on_error.is_some();
    let changes_ownership = fields.owns.is_some() && !current.owns.is_empty();
    changes_source || changes_ownership || !only_adds_denials(fields, current)
}

fn only_adds_denials(fields: &UpstreamSpec, current: &FullUpstream) -> bool {
    let Some(filters) = &fields.filters else { return true };
    current.filters.iter().all(|filter| filters.contains(filter))
        && filters.iter().all(|filter| filter.effect == Effect::Deny || current.filters.contains(filter))
}

pub(super) fn with_prerequisites_first(steps: Vec<Step>, desired: &DesiredState, actual: &ServerState) -> Vec<Step> {
    let mut links = HashMap::new();
    for registry in &actual.registries {
        for (from_end, link) in registry.registry_upstreams.iter().rev().enumerate() {
            let place = LinkPlace { registry: registry.common.id, upstream: link.upstream_id, is_last: from_end == 0 };
            links.insert(link.id, place);
        }
    }

    let mut order = Order { desired, actual, links, by_effect: HashMap::new(), pending: Vec::new(), done: Vec::new() };
    for (index, step) in steps.into_iter().enumerate() {
        for effect in order.effects(&step.action) {
            order.by_effect.entry(effect).or_default().push_back(index);
        }
        order.pending.push(Some(step));
    }

    for index in 0..order.pending.len() {
        order.take(index);
    }
    order.done
}

/// Something that a step does, and that other steps may have to wait for.
#[derive(PartialEq, Eq, Hash)]
enum StepEffect {
    /// Clients that a change admits must not get what the new file takes away.
    RemovesImages,
    /// Without its replacement, the names of a removed upstream would be looked up at the next one.
    ArrangesRegistry(u64),
    /// An upstream's new settings are not for its old registries.
    UnlinksUpstream(u64),
    /// An upstream's old settings are not for its new registries.
    UpdatesUpstream(u64),
    /// The server refuses two upstreams with the same URL.
    MayFreeUrl(String),
}

struct LinkPlace {
    registry: u64,
    upstream: u64,
    /// Whether the upstream is the last in the registry's lookup order.
    is_last: bool,
}

struct Order<'a> {
    desired: &'a DesiredState,
    actual: &'a ServerState,
    /// The existing links, by their IDs.
    links: HashMap<u64, LinkPlace>,
    /// The indexes of the steps that have each effect, in ascending order.
    by_effect: HashMap<StepEffect, VecDeque<usize>>,
    /// `None` stands for a step that has been taken.
    pending: Vec<Option<Step>>,
    done: Vec<Step>,
}

impl Order<'_> {
    /// Schedules a pending step after its prerequisites. If upstreams swap their URLs, no order works, and the server
    /// reports the conflict.
    fn take(&mut self, index: usize) {
        let Some(step) = self.pending[index].take() else { return };
        let prerequisites = self.prerequisites(&step.action);
        while let Some(earlier) = prerequisites.iter().filter_map(|effect| self.first_pending(effect)).min() {
            self.take(earlier);
        }
        self.done.push(step);
    }

    fn first_pending(&mut self, effect: &StepEffect) -> Option<usize> {
        let indexes = self.by_effect.get_mut(effect)?;
        while self.pending[*indexes.front()?].is_none() {
            indexes.pop_front();
        }
        indexes.front().copied()
    }

    fn effects(&self, action: &Action) -> Vec<StepEffect> {
        match action {
            Action::DeleteRegistry { .. } => vec![StepEffect::RemovesImages],
            Action::Unlink { link } => {
                let of_upstream = self.links.get(link).map(|place| StepEffect::UnlinksUpstream(place.upstream));
                of_upstream.into_iter().chain([StepEffect::RemovesImages]).collect()
            }
            Action::CreateUpstream { registry: ObjectRef::Known(id), .. }
            | Action::Link { registry: ObjectRef::Known(id), .. }
            | Action::Move { registry: ObjectRef::Known(id), .. } => vec![StepEffect::ArrangesRegistry(*id)],
            Action::UpdateUpstream { id, .. } => {
                let of_url =
                    self.actual.upstream(*id).map(|current| StepEffect::MayFreeUrl(current.common.url.clone()));
                of_url.into_iter().chain([StepEffect::UpdatesUpstream(*id)]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The effects of the steps that must precede `action`.
    fn prerequisites(&self, action: &Action) -> Vec<StepEffect> {
        match action {
            _ if changes_clients(action) => vec![StepEffect::RemovesImages],
            Action::Unlink { link } => match self.links.get(link) {
                Some(place) if !place.is_last => vec![StepEffect::ArrangesRegistry(place.registry)],
                _ => Vec::new(),
            },
            Action::UpdateUpstream { id, fields, .. } => {
                let of_url = fields.common.connection.url.clone().map(StepEffect::MayFreeUrl);
                of_url.into_iter().chain([StepEffect::UnlinksUpstream(*id)]).collect()
            }
            Action::Link { upstream: ObjectRef::Known(id), .. } => vec![StepEffect::UpdatesUpstream(*id)],
            Action::CreateUpstream { index, .. } | Action::CreateUnlinkedUpstream { index } => {
                vec![StepEffect::MayFreeUrl(self.desired.upstreams[*index].url.clone())]
            }
            _ => Vec::new(),
        }
    }
}

/// Whether an action may let more clients sign in, or changes which rules apply to whom.
fn changes_clients(action: &Action) -> bool {
    matches!(
        action,
        Action::ChangeTeams { .. }
            | Action::ReplaceIdentityProvider { .. }
            | Action::CreateSignInRule { .. }
            | Action::ReplaceSignInRule { .. }
            | Action::ReplaceGitLab { .. }
    )
}
