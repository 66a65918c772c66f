//! For each name, the final configuration contains the last acknowledged change, or a later one whose answer was lost.
//!
//! A restore may lose what the old cluster has acknowledged. Once a client has reached the restored cluster, none of its
//! acknowledged changes may be lost, even if the old nodes return.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, EventKind};

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut acknowledged: BTreeMap<&str, u64> = BTreeMap::new();
    let mut unknown: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    let mut last = None;
    // After a restore, the clients that have reached the restored cluster.
    let mut moved: Option<BTreeSet<&str>> = None;
    for event in events {
        match &event.kind {
            EventKind::Restored => {
                acknowledged.clear();
                moved = Some(BTreeSet::new());
            }
            EventKind::RestoreReached => {
                moved.get_or_insert_default().insert(&event.host);
            }
            EventKind::Acknowledged { .. } if moved.as_ref().is_some_and(|moved| !moved.contains(&*event.host)) => {}
            EventKind::Acknowledged { name, value } => {
                acknowledged.insert(name, *value);
            }
            EventKind::Unacknowledged { name, value, .. } => {
                unknown.entry(name).or_default().insert(*value);
            }
            EventKind::FinalConfiguration { values } => last = Some(values),
            _ => {}
        }
    }
    // If the configuration could not be read, another event has recorded that.
    let Some(last) = last else { return Vec::new() };
    if moved.is_some() && acknowledged.is_empty() {
        return vec!["the restored cluster has not acknowledged any change".to_owned()];
    }

    let actual: BTreeMap<&str, u64> = last.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    let is_preserved = |name: &str, value: u64| {
        actual.get(name).is_some_and(|actual| {
            // A change whose answer was lost may take effect at any time.
            *actual == value || unknown.get(name).is_some_and(|unknown| unknown.contains(actual))
        })
    };
    let lost = acknowledged.into_iter().filter(|(name, value)| !is_preserved(name, *value));
    lost.map(|(name, value)| {
        format!("{name} was acknowledged with the value {value}, but has the value {:?}", actual.get(name))
    })
    .collect()
}
