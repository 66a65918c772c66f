//! Concurrency limits that are shared fairly between keys, such as upstreams, groups or clients. A slot is the
//! equivalent of a semaphore permit.
//!
//! A key may hold at most twice as many slots as are still free. With 90 slots, one busy key gets 60, and two busy keys
//! that start together get 36 each. This leaves slots for new keys. Released slots go to the waiting keys in turn.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::SourceId;
use tokio::sync::{oneshot, watch};

/// Identifies a client for concurrency limits. Machines behind one address count separately if they sign in with
/// different tokens.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ClientKey {
    /// Work that no client waits for.
    Background,
    /// The group, the kind of principal (`token`, `job` or `person`), and the name of its account.
    Account(GroupId, &'static str, Arc<str>),
    /// The address of an anonymous client. All addresses of an IPv6 client's network count as one.
    Address(IpAddr),
}

/// A client, and the group of the registry that it pulls from.
#[derive(Debug, Clone)]
pub struct Requester {
    pub group: GroupId,
    pub client: ClientKey,
    /// The virtual registry to which the statistics attribute this work. It has no effect on limits.
    pub registry: Option<RegistryId>,
    /// The concurrency slots (like semaphore permits) of the client's request. If the work continues after the client
    /// has disconnected, it keeps these slots occupied.
    pub slots: Option<RequestSlots>,
}

impl PartialEq for Requester {
    fn eq(&self, other: &Self) -> bool {
        (self.group, &self.client) == (other.group, &other.client)
    }
}

impl Eq for Requester {}

impl Hash for Requester {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.group, &self.client).hash(state);
    }
}

impl Requester {
    /// Creates the requester for background work of `group`, which no client is waiting for.
    pub fn background(group: GroupId) -> Self {
        Self { group, client: ClientKey::Background, registry: None, slots: None }
    }

    /// Returns a copy without the request's concurrency slots, for use as a key in a queue. A queue may keep a key
    /// after the request has ended, and would then keep the slots from being released.
    pub fn key(&self) -> Self {
        Self { slots: None, ..self.clone() }
    }
}

/// The clients that wait for one shared piece of work, such as a download. The work begins as soon as the concurrency
/// limit admits any one of them. So a client with many queued requests does not delay others that need the same
/// content.
#[derive(Debug, Clone)]
pub struct Requesters(Arc<watch::Sender<Crowd>>);

#[derive(Debug)]
struct Crowd {
    clients: Vec<Requester>,
    /// The requests that have asked for the work, and how many of them no longer wait for it.
    joined: u64,
    left: u64,
}

/// A request's wait for shared work. Dropping it ends the wait.
pub(crate) struct Waiting(pub(crate) Requesters);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.0.send_modify(|crowd| crowd.left += 1);
    }
}

/// The maximum number of clients that queue for a concurrency slot on behalf of one shared piece of work, such as a
/// download. More are not needed, because the work starts as soon as any one of them gets a slot.
const REQUESTERS_MAX: usize = 64;

impl Requesters {
    pub fn new(first: Requester) -> Self {
        Self(Arc::new(watch::Sender::new(Crowd { clients: vec![first], joined: 1, left: 0 })))
    }

    /// The client that started the work. The returned copy holds no concurrency slots.
    pub fn initiator(&self) -> Requester {
        self.0.borrow().clients[0].key()
    }

    pub fn add(&self, requester: &Requester) {
        self.0.send_modify(|Crowd { clients, joined, .. }| {
            *joined += 1;
            if clients.len() < REQUESTERS_MAX && !clients.contains(requester) {
                clients.push(requester.clone());
            }
        });
    }

    /// Completes when another request joins the work.
    pub async fn joined(&self) {
        let before = self.0.borrow().joined;
        drop(self.0.subscribe().wait_for(|crowd| crowd.joined > before).await);
    }

    /// Whether no request waits for the work any more. Only a [single flight](crate::single_flight) keeps track of that.
    pub fn have_left(&self) -> bool {
        let crowd = self.0.borrow();
        crowd.left == crowd.joined
    }

    /// Completes when [`Self::have_left`] is true.
    pub async fn all_left(&self) {
        drop(self.0.subscribe().wait_for(|crowd| crowd.left == crowd.joined).await);
    }

    /// Calls `take` for each waiting client to acquire a concurrency slot, and returns the first slot that is granted.
    /// Clients that are added during the wait take part too.
    pub async fn first<P, F: Future<Output = P>>(&self, take: impl Fn(Requester) -> F) -> P {
        let mut requesters = self.0.subscribe();
        let mut queued = 0;
        let mut slots = FuturesUnordered::new();
        loop {
            let new = requesters.borrow_and_update().clients[queued..].to_vec();
            queued += new.len();
            slots.extend(new.into_iter().map(&take));

            tokio::select! {
                Some(slot) = slots.next() => return slot,
                Ok(()) = requesters.changed() => {}
            }
        }
    }
}

/// A fair concurrency limit. Clones share their slots.
#[derive(Clone)]
pub struct ConcurrencyLimits<K>(Arc<Mutex<Limits<K>>>);

struct Limits<K> {
    total: usize,
    taken: usize,
    max_per_key: usize,
    running: HashMap<K, usize>,
    /// The waiters of each key. The keys are in the order in which they will be served.
    waiting: VecDeque<(K, VecDeque<oneshot::Sender<()>>)>,
}

/// One unit of a concurrency limit. Dropping it lets the next waiter run.
pub struct Slot {
    _held: Box<dyn Send + Sync>,
}

/// The concurrency slots that a client's request holds. They are passed in the extensions of the response, and released
/// when the response body ends.
pub type RequestSlots = Arc<[Slot]>;

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Slot")
    }
}

impl<K> fmt::Debug for ConcurrencyLimits<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConcurrencyLimits")
    }
}

struct Held<K: Clone + Eq + Hash> {
    limits: ConcurrencyLimits<K>,
    key: K,
}

impl<K: Clone + Eq + Hash> Drop for Held<K> {
    fn drop(&mut self) {
        self.limits.0.lock().release(&self.key);
    }
}

/// A request that waits for a slot. A slot that was granted but not received is returned on drop.
struct Queued<K: Clone + Eq + Hash> {
    limits: ConcurrencyLimits<K>,
    key: K,
    granted: oneshot::Receiver<()>,
}

impl<K: Clone + Eq + Hash> Drop for Queued<K> {
    fn drop(&mut self) {
        self.granted.close();
        if self.granted.try_recv().is_ok() {
            self.limits.0.lock().release(&self.key);
        }
    }
}

impl<K: Clone + Eq + Hash> Limits<K> {
    fn is_free_for(&self, key: &K) -> bool {
        let free = self.total.saturating_sub(self.taken);
        self.running.get(key).copied().unwrap_or_default() < free.saturating_mul(2).min(self.max_per_key)
    }

    fn take(&mut self, key: &K) {
        self.taken += 1;
        *self.running.entry(key.clone()).or_default() += 1;
    }

    fn release(&mut self, key: &K) {
        self.taken -= 1;
        if let Some(running) = self.running.get_mut(key) {
            *running -= 1;
            if *running == 0 {
                self.running.remove(key);
            }
        }

        while self.grant_next() {}
    }

    /// Grants a slot to the first waiting key that is below its limit. Returns whether a slot was granted.
    fn grant_next(&mut self) -> bool {
        for _ in 0..self.waiting.len() {
            let Some((key, mut queue)) = self.waiting.pop_front() else { return false };
            let mut is_granted = false;
            while !is_granted && self.is_free_for(&key) {
                let Some(next) = queue.pop_front() else { break };
                // A waiter that was dropped takes no slot.
                is_granted = next.send(()).is_ok();
            }

            if is_granted {
                self.take(&key);
            }
            if !queue.is_empty() {
                self.waiting.push_back((key, queue));
            }
            if is_granted {
                return true;
            }
        }
        false
    }
}

impl<K: Clone + Eq + Hash + Send + Sync + 'static> ConcurrencyLimits<K> {
    /// Allows `total` slots in total, and at most `max_per_key` for one key.
    pub fn new(total: usize, max_per_key: usize) -> Self {
        let limits = Limits { total, taken: 0, max_per_key, running: HashMap::new(), waiting: VecDeque::new() };
        Self(Arc::new(Mutex::new(limits)))
    }

    /// Changes the total number of slots. Slots in use stay valid, even if they exceed the new total.
    pub fn resize(&self, total: usize) {
        let mut limits = self.0.lock();
        limits.total = total;
        while limits.grant_next() {}
    }

    /// Whether another clone of this limit exists. That is the case while any slot is held, because each slot has a
    /// clone.
    fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    fn slot_for(&self, key: &K) -> Slot {
        Slot { _held: Box::new(Held { limits: self.clone(), key: key.clone() }) }
    }

    /// Returns a slot if one is free now.
    pub fn try_take(&self, key: &K) -> Option<Slot> {
        let mut limits = self.0.lock();
        if !limits.is_free_for(key) {
            return None;
        }

        limits.take(key);
        drop(limits);
        Some(self.slot_for(key))
    }

    pub async fn take(&self, key: &K) -> Slot {
        let granted = {
            let mut limits = self.0.lock();
            let queue = limits.waiting.iter().position(|(other, _)| other == key);
            if queue.is_none() && limits.is_free_for(key) {
                limits.take(key);
                None
            } else {
                let (grant, granted) = oneshot::channel();
                match queue {
                    Some(position) => limits.waiting[position].1.push_back(grant),
                    None => limits.waiting.push_back((key.clone(), VecDeque::from([grant]))),
                }
                Some(granted)
            }
        };

        if let Some(granted) = granted {
            let mut queued = Queued { limits: self.clone(), key: key.clone(), granted };
            // The sender stays in the queue until it grants the slot, so this cannot fail.
            let _ = (&mut queued.granted).await;
        }
        self.slot_for(key)
    }
}

/// Limits concurrent requests to upstreams. The limit is shared fairly at three levels: between groups, between a
/// group's sources, and between a source's clients. A source is an account at an upstream registry. A stalled source
/// therefore blocks neither other sources nor other groups.
#[derive(Debug)]
pub struct SourceLimits {
    per_group: usize,
    of_a_client: usize,
    groups: ConcurrencyLimits<GroupId>,
    /// The limits within each group. Entries are never removed, which is harmless because there is only one per group.
    shares: Mutex<HashMap<GroupId, GroupShares>>,
    /// The per-client limits for each group and upstream account that is in use.
    clients: Mutex<HashMap<(GroupId, SourceId), ConcurrencyLimits<ClientKey>>>,
}

/// How the slots of a group are shared.
#[derive(Debug, Clone)]
struct GroupShares {
    /// One client may use at most two thirds of the group's concurrent upstream requests, summed over all upstreams.
    clients: ConcurrencyLimits<ClientKey>,
    /// Divides the group's limit on concurrent requests fairly among (client, upstream account) pairs. A client's
    /// requests to a slow upstream then do not block its requests to other upstreams.
    sources: ConcurrencyLimits<(ClientKey, SourceId)>,
}

/// The permission to send one upstream request. It holds a slot in each concurrency limit that applies: the client's
/// limit at that upstream, the client's limits within its group, and the group's limit.
#[derive(Debug)]
pub struct SourceSlot {
    _of_client: Slot,
    _in_group: [Slot; 2],
    _of_group: Slot,
}

impl SourceLimits {
    /// Allows `total` concurrent requests overall, and at most `per_group` for one group. One client may have
    /// `of_a_client` concurrent requests to one upstream account. A whole group may have 1.5 times `of_a_client` to
    /// that account.
    pub fn new(total: usize, per_group: usize, of_a_client: usize) -> Self {
        let groups = ConcurrencyLimits::new(total, per_group);
        Self { per_group, of_a_client, groups, shares: Mutex::default(), clients: Mutex::default() }
    }

    fn of_a_source(&self) -> usize {
        self.of_a_client + self.of_a_client / 2
    }

    pub async fn take(&self, Requester { group, client, .. }: Requester, source: &SourceId) -> SourceSlot {
        let clients = {
            let mut clients = self.clients.lock();
            let key = (group, source.clone());
            if !clients.contains_key(&key) {
                clients.retain(|_, limits| limits.is_shared());
            }
            clients.entry(key).or_insert_with(|| ConcurrencyLimits::new(self.of_a_source(), self.of_a_client)).clone()
        };

        let shares = {
            let new = || GroupShares {
                clients: ConcurrencyLimits::new(usize::MAX, (self.per_group * 2 / 3).max(1)),
                sources: ConcurrencyLimits::new(self.per_group, self.of_a_source()),
            };
            self.shares.lock().entry(group).or_insert_with(new).clone()
        };

        // The limits are acquired from the narrowest to the widest. Requests that queue for a stalled upstream
        // therefore do not use up the limit of the whole group.
        let of_client = clients.take(&client).await;
        let client_share = shares.clients.take(&client).await;
        let source_share = shares.sources.take(&(client, source.clone())).await;
        let in_group = [client_share, source_share];
        let of_group = self.groups.take(&group).await;
        SourceSlot { _of_client: of_client, _in_group: in_group, _of_group: of_group }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use roadstead_proto::configuration::upstream::{CredentialId, RegistryBaseUrl};

    use super::*;

    fn requester(group: u64, name: &str) -> Requester {
        let client = ClientKey::Account(GroupId(group), "token", name.into());
        Requester { client, ..Requester::background(GroupId(group)) }
    }

    #[tokio::test]
    async fn each_key_leaves_slots_to_the_others() {
        let limits = ConcurrencyLimits::new(12, 12);
        let take_all = |key| std::iter::from_fn(|| limits.try_take(&key)).collect::<Vec<_>>();
        let first = take_all("a");
        assert_eq!(first.len(), 8);
        let second = take_all("b");
        assert_eq!(second.len(), 3, "of the four that the first key left");
        let newcomer = limits.take(&"c").now_or_never();
        assert!(newcomer.is_some(), "a new key always gets a slot");
        drop((first, second, newcomer));
        assert_eq!(take_all("a").len(), 8, "all slots were released");
        assert_eq!(ConcurrencyLimits::new(12, 2).try_take(&"a").iter().count(), 1);
    }

    #[tokio::test]
    async fn a_stalled_source_blocks_no_other_source_of_its_group() {
        let limits = SourceLimits::new(32, 12, 6);
        let take = |group, account, client: &str| {
            let base = RegistryBaseUrl::from_stored("https://one:443".to_owned());
            let source = SourceId { base, credential: CredentialId([account; 16]) };
            limits.take(requester(group, client), &source).now_or_never()
        };
        let mut stalled: Vec<_> = std::iter::from_fn(|| take(1, 1, "a")).collect();
        assert_eq!(stalled.len(), 6);
        stalled.extend([take(1, 1, "b"), take(1, 1, "c")].into_iter().flatten());
        assert_eq!(stalled.len(), 8, "a client leaves slots to the others");
        stalled.extend(take(1, 1, "d"));
        assert!(stalled.len() == 9 && take(1, 1, "e").is_none());
        assert!(take(1, 2, "a").is_some() && take(2, 1, "a").is_some());
        let elsewhere = take(1, 2, "a").into_iter().chain(take(1, 2, "a")).chain(take(1, 2, "a")).count();
        assert!(elsewhere < 3 && take(1, 2, "f").is_some(), "nor does a client that waits for two sources");
        stalled.pop();
        assert!(take(1, 1, "a").is_none() && take(1, 1, "e").is_some());
    }

    #[tokio::test]
    async fn work_begins_when_the_first_of_its_clients_gets_a_slot() {
        let limits = ConcurrencyLimits::new(3, 3);
        let many = requester(1, "many");
        let few = requester(1, "few");
        let held = [limits.take(&many).await, limits.take(&many).await];
        let requesters = Requesters::new(many);
        let mut slot = Box::pin(requesters.first(async |requester| limits.take(&requester).await));
        assert!(slot.as_mut().now_or_never().is_none());
        requesters.add(&few);
        assert!(slot.now_or_never().is_some());
        drop(held);
        let state = limits.0.lock();
        assert!(state.running.is_empty() && state.waiting.is_empty());
    }

    #[tokio::test]
    async fn a_limit_that_grows_lets_waiting_requests_run() {
        let limits = ConcurrencyLimits::new(1, 8);
        let held = limits.take(&"a").await;
        let mut next = Box::pin(limits.take(&"b"));
        assert!(next.as_mut().now_or_never().is_none());
        limits.resize(4);
        assert!(next.now_or_never().is_some());
        limits.resize(1);
        assert!(limits.try_take(&"c").is_none());
        drop(held);
        assert!(limits.try_take(&"c").is_some());
    }

    #[tokio::test]
    async fn waiting_callers_get_slots_in_order() {
        let limits = ConcurrencyLimits::new(2, 1);
        let held = limits.take(&"a").await;
        let mut first = Box::pin(limits.take(&"a"));
        let mut second = Box::pin(limits.take(&"a"));
        assert!(first.as_mut().now_or_never().is_none() && second.as_mut().now_or_never().is_none());
        drop(held);
        // A slot that was granted but not received is returned.
        drop(first);
        assert!(second.now_or_never().is_some());
        assert!(limits.0.lock().running.is_empty() && limits.0.lock().waiting.is_empty());
    }
}
