//! The open pulls of all clients of a gateway, in bounded memory.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::time::Timestamp;

use super::open_pulls::{OpenPulls, PULL_SPAN, Step};
use super::request::{Content, Outcome, Request};

/// The most pulls in one generation, at most some 900 bytes each.
const GENERATION_MAX: usize = 8192;

/// A client that has sent nothing during a whole generation is forgotten.
pub(crate) struct Clients<T> {
    current: HashMap<u64, OpenPulls<T>, SeededHasher>,
    previous: HashMap<u64, OpenPulls<T>, SeededHasher>,
    /// When the current generation began, and how many pulls it has.
    began_at: Timestamp,
    pulls: usize,
}

impl<T> Default for Clients<T> {
    fn default() -> Self {
        Self { current: HashMap::default(), previous: HashMap::default(), began_at: Timestamp(0), pulls: 0 }
    }
}

impl<T: Clone + Default> Clients<T> {
    /// Like [`OpenPulls::add`]. `client` is a [`client_key`](super::request::client_key).
    pub(crate) fn add(&mut self, client: u64, request: &Request, report: impl FnMut(&mut T, Step)) {
        if self.pulls >= GENERATION_MAX || request.last_at.distance(self.began_at) > PULL_SPAN {
            self.previous = std::mem::take(&mut self.current);
            self.began_at = request.last_at;
            self.pulls = 0;
        }

        let is_served_layer = request.content == Content::Blob && request.outcome == Outcome::Served;
        let open = match self.current.entry(client) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if is_served_layer && !self.previous.contains_key(&client) => return,
            Entry::Vacant(entry) => {
                let open = entry.insert(self.previous.remove(&client).unwrap_or_default());
                // The client counts too, because it may have no pull.
                self.pulls += 1 + open.len();
                open
            }
        };

        let before = open.len();
        open.add(request, T::default, report);
        self.pulls += open.len().saturating_sub(before);
    }
}
