//! Orders the steps that change who gets which images, so that an interrupted `apply` is never more open than both the
//! old and the new file.
//!
//! A plan restricts first and loosens last. The steps in between do both, such as replacing a registry's upstreams. They
//! keep the order in which they were planned, except that a step's prerequisites are moved before it.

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
    let mut order = Order { desired, actual, pending: steps, done: Vec::new() };
    while !order.pending.is_empty() {
        order.take(0);
    }
    order.done
}

struct Order<'a> {
    desired: &'a DesiredState,
    actual: &'a ServerState,
    pending: Vec<Step>,
    done: Vec<Step>,
}

impl Order<'_> {
    /// Schedules a pending step after its prerequisites. If upstreams swap their URLs, no order works, and the server
    /// reports the conflict.
    fn take(&mut self, index: usize) {
        let step = self.pending.remove(index);
        while let Some(earlier) = self.pending.iter().position(|other| self.must_precede(&other.action, &step.action)) {
            self.take(earlier);
        }
        self.done.push(step);
    }

    fn must_precede(&self, earlier: &Action, later: &Action) -> bool {
        match (earlier, later) {
            // Clients that a change admits must not get what the new file takes away.
            (Action::Unlink { .. } | Action::DeleteRegistry { .. }, _) if changes_clients(later) => true,
            // Without its replacement, the names of a removed upstream would be looked up at the next one.
            (
                Action::CreateUpstream { registry, .. } | Action::Link { registry, .. } | Action::Move { registry, .. },
                Action::Unlink { link },
            ) => self.has_later_upstream(*registry, *link),
            // An upstream's old settings are only for its old registries, and its new settings only for its new ones.
            (Action::Unlink { link }, Action::UpdateUpstream { id, .. }) => self.upstream_of(*link) == Some(*id),
            (Action::UpdateUpstream { id, .. }, Action::Link { upstream, .. }) => *upstream == ObjectRef::Known(*id),
            // The server refuses two upstreams with the same URL.
            (Action::UpdateUpstream { id, .. }, _) => self
                .actual
                .upstream(*id)
                .is_some_and(|current| self.new_url(later) == Some(current.common.url.as_str())),
            _ => false,
        }
    }

    /// Whether `link` belongs to `registry`, and is not the last in its lookup order.
    fn has_later_upstream(&self, registry: ObjectRef, link: u64) -> bool {
        let current = self.actual.registries.iter().find(|other| ObjectRef::Known(other.common.id) == registry);
        current.is_some_and(|current| current.registry_upstreams.iter().rev().skip(1).any(|other| other.id == link))
    }

    fn upstream_of(&self, link: u64) -> Option<u64> {
        let mut links = self.actual.registries.iter().flat_map(|registry| &registry.registry_upstreams);
        links.find(|other| other.id == link).map(|link| link.upstream_id)
    }

    fn new_url<'a>(&'a self, action: &'a Action) -> Option<&'a str> {
        match action {
            Action::CreateUpstream { index, .. } | Action::CreateUnlinkedUpstream { index } => {
                Some(&self.desired.upstreams[*index].url)
            }
            Action::UpdateUpstream { fields, .. } => fields.common.connection.url.as_deref(),
            _ => None,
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
