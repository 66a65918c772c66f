//! Collects the images that have to be reviewed, from the changes that the metadata announces.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Weak};

use indexmap::IndexSet;
use parking_lot::Mutex;
use roadstead_metadata::snapshot::{RegistryView, Snapshot};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::namespace::HUB;
use roadstead_proto::metadata::outcome::Changed;
use tokio::sync::Notify;

/// Beyond this many changed names, all images of a group are reviewed instead.
const NAMES_MAX: usize = 10_000;
/// The most changed names that one review covers. Changes come in bursts, because gateways report a minute of pulls at
/// once, and a burst is spread over the following reviews so that it does not compete with pulls.
const NAMES_PER_REVIEW: usize = 50;

/// Passes changes on to the groups that this gateway watches.
#[derive(Default)]
pub struct ImageChanges {
    groups: Mutex<BTreeMap<GroupId, Weak<GroupSignals>>>,
}

/// Connects the tasks of one group.
#[derive(Default)]
pub(super) struct GroupSignals {
    scope: Mutex<Scope>,
    outboxes: Mutex<BTreeMap<String, Arc<Notify>>>,
}

/// What the next review covers.
pub(super) enum Scope {
    /// The full names of the repositories that have changed, in the order of their first change.
    Names(IndexSet<FullName>),
    All,
}

impl Default for Scope {
    fn default() -> Self {
        Self::Names(IndexSet::new())
    }
}

impl ImageChanges {
    /// Notes a change of the metadata. `None` means that changes were missed.
    pub fn observe(&self, snapshot: &Snapshot, changed: Option<&Changed>) {
        let mut groups = self.groups.lock();
        groups.retain(|_, signals| signals.strong_count() > 0);

        for (id, signals) in groups.iter().filter_map(|(id, signals)| Some((*id, signals.upgrade()?))) {
            match changed {
                None => signals.review_all(),
                Some(Changed::Image { group, name }) if *group == id => signals.review(name.clone()),
                Some(Changed::Tag(entry, _)) => {
                    for registry in snapshot.registries.values().filter(|view| view.registry.group == id) {
                        for name in affected_names(registry, entry) {
                            signals.review(name);
                        }
                    }
                }
                Some(_) => {}
            }
        }
    }

    /// Collects the changes of a group until the result is dropped.
    pub(super) fn subscribe(&self, group: GroupId) -> Arc<GroupSignals> {
        let signals = Arc::default();
        self.groups.lock().insert(group, Arc::downgrade(&signals));
        signals
    }
}

/// The full name of a tag that has changed. Under a cooldown, also the names that the tag may be taking over.
fn affected_names(registry: &RegistryView, entry: &EntryRef) -> Vec<FullName> {
    let Some(own) = registry.upstream(entry.upstream) else { return Vec::new() };
    let mut names = vec![own.full_name(&entry.repository)];

    if registry.policy.has_cooldown() {
        names.extend(registry.upstreams.iter().map(|view| view.full_name(&entry.repository)));
        let official = registry.for_host(HUB, &entry.repository).filter(|_| entry.repository.has_one_segment());
        names.extend(official.map(|(_, repository)| FullName::new(HUB, &repository)));
    }
    names
}

impl GroupSignals {
    fn review(&self, name: FullName) {
        let mut scope = self.scope.lock();
        match &mut *scope {
            Scope::Names(names) if names.len() < NAMES_MAX => drop(names.insert(name)),
            _ => *scope = Scope::All,
        }
    }

    pub(super) fn review_all(&self) {
        *self.scope.lock() = Scope::All;
    }

    /// Takes the work for the next review. Any names that do not fit stay queued.
    pub(super) fn take_scope(&self) -> Scope {
        let mut scope = self.scope.lock();
        match &mut *scope {
            Scope::Names(names) if names.len() > NAMES_PER_REVIEW => {
                Scope::Names(names.drain(..NAMES_PER_REVIEW).collect())
            }
            _ => mem::take(&mut *scope),
        }
    }

    /// Is notified when the outbox of a webhook may have changed.
    pub(super) fn outbox(&self, webhook: &str) -> Arc<Notify> {
        Arc::clone(self.outboxes.lock().entry(webhook.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_names(signals: &GroupSignals) -> Vec<FullName> {
        match signals.take_scope() {
            Scope::Names(names) => Vec::from_iter(names),
            Scope::All => panic!("all images would be reviewed"),
        }
    }

    #[test]
    fn a_burst_of_changes_is_spread_over_several_reviews_in_the_order_of_arrival() {
        let signals = GroupSignals::default();
        let names: Vec<_> =
            (0..=NAMES_PER_REVIEW).rev().map(|number| FullName::from_stored(format!("a.io/app-{number:03}"))).collect();
        for name in names.iter().chain(&names) {
            signals.review(name.clone());
        }

        assert_eq!(take_names(&signals), names[..NAMES_PER_REVIEW]);
        assert_eq!(take_names(&signals), names[NAMES_PER_REVIEW..]);
        assert!(take_names(&signals).is_empty());
    }

    #[test]
    fn a_review_of_all_images_does_not_wait_behind_a_burst() {
        let signals = GroupSignals::default();
        for number in 0..2 * NAMES_PER_REVIEW {
            signals.review(FullName::from_stored(format!("a.io/app-{number}")));
        }
        signals.review_all();

        assert!(matches!(signals.take_scope(), Scope::All));
        assert!(take_names(&signals).is_empty());
    }
}
