//! A cache whose entries expire. It holds results of upstream requests, such as misses, faults, challenges, tokens and
//! lists.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::clock::Clock;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;

use super::bounded_cache::Cache;

/// An upstream's answer and how long it is valid. The TTL starts when the upstream gave the answer, and reading
/// the answer does not extend it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timed<V> {
    pub answer: V,
    pub at: Monotonic,
    pub ttl: Duration,
}

impl<V> Timed<V> {
    pub fn until(&self) -> Monotonic {
        self.at.after(self.ttl)
    }

    pub fn is_valid(&self, now: Monotonic) -> bool {
        now < self.until()
    }
}

/// A cache of upstream answers that expire. An answer's lifetime starts when it is inserted, so only the code that has
/// just received it from the upstream may insert it.
pub struct TtlCache<K, V> {
    answers: Cache<K, Timed<V>>,
    clock: Arc<dyn Clock>,
}

impl<K, V> Clone for TtlCache<K, V> {
    fn clone(&self) -> Self {
        Self { answers: self.answers.clone(), clock: Arc::clone(&self.clock) }
    }
}

impl<K, V> TtlCache<K, V>
where
    K: Hash + Eq + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Remembers at most `capacity` answers.
    pub fn new(capacity: u64, clock: Arc<dyn Clock>) -> Self {
        Self { answers: Cache::new(capacity), clock }
    }

    /// For keys that clients choose, which may come in a flood.
    pub fn bounded(clock: &Arc<dyn Clock>) -> Self {
        Self::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(clock))
    }

    /// Remembers answers whose weights add up to at most `capacity`.
    pub fn weighed(
        capacity: u64,
        clock: Arc<dyn Clock>,
        weigh: impl Fn(&K, &V) -> u32 + Send + Sync + 'static,
    ) -> Self {
        Self { answers: Cache::weighed(capacity, move |key, timed: &Timed<V>| weigh(key, &timed.answer)), clock }
    }

    /// Remembers an answer that has just arrived.
    pub fn insert(&self, key: K, answer: V, ttl: Duration) {
        self.answers.insert(key, Timed { answer, at: self.clock.monotonic(), ttl });
    }

    /// Returns the answer unless it has expired.
    pub fn get(&self, key: &K) -> Option<V> {
        self.last(key).filter(|timed| timed.is_valid(self.clock.monotonic())).map(|timed| timed.answer)
    }

    /// Returns the last answer, even if it has expired.
    pub fn last(&self, key: &K) -> Option<Timed<V>> {
        self.answers.get(key)
    }

    pub fn remove(&self, key: &K) {
        self.answers.remove(key);
    }

    /// Removes the answers whose keys match.
    pub fn remove_if(&self, matches: impl Fn(&K) -> bool) {
        self.answers.remove_if(|key, _| matches(key));
    }

    pub fn clear(&self) {
        self.answers.clear();
    }

    /// The number of entries.
    pub fn count(&self) -> u64 {
        self.answers.count()
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::clock::ManualClock;
    use roadstead_proto::time::Timestamp;

    use super::*;

    #[test]
    fn reading_an_answer_does_not_renew_it() {
        let clock = Arc::new(ManualClock::at(Timestamp(0)));
        let answers = TtlCache::new(10, Arc::clone(&clock) as _);
        answers.insert("a", 1, Duration::from_secs(10));
        for _ in 0..3 {
            assert_eq!(answers.get(&"a"), Some(1));
            clock.advance(Duration::from_secs(3));
        }
        clock.advance(Duration::from_secs(1));
        assert_eq!(answers.get(&"a"), None);
    }
}
