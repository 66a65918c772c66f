//! A bounded in-memory cache for keys and values of any type, built on `quick_cache`.
//!
//! `quick_cache` is compiled again for each pair of key and value types, which once took 40 % of this crate's compile
//! time. All caches therefore use the same types: the hash of the key, and a type-erased entry with the key and the
//! value. If two keys have the same hash, the later one replaces the earlier one.
//!
//! moka is not used here, because its lookups take five times as long, and a cached pull needs five of them.

use std::any::Any;
use std::convert::Infallible;
use std::hash::{BuildHasher as _, Hash};
use std::sync::Arc;

use quick_cache::sync::DefaultLifecycle;
use quick_cache::{OptionsBuilder, Weighter};

use super::hasher::SeededHasher;

#[derive(Clone)]
struct StoredEntry {
    /// The key and the value, as a type-erased `(K, V)`.
    entry: Arc<dyn Any + Send + Sync>,
    weight: u32,
}

#[derive(Clone)]
struct ByWeight;

impl Weighter<u64, StoredEntry> for ByWeight {
    fn weight(&self, _: &u64, stored: &StoredEntry) -> u64 {
        stored.weight.into()
    }
}

type Entries = quick_cache::sync::Cache<u64, StoredEntry, ByWeight, SeededHasher>;
type Weigh<K, V> = dyn Fn(&K, &V) -> u32 + Send + Sync;

/// A bounded in-memory cache. Clones share their entries.
pub struct Cache<K, V> {
    stored: Arc<Entries>,
    hasher: SeededHasher,
    weigh: Arc<Weigh<K, V>>,
}

impl<K, V> Clone for Cache<K, V> {
    fn clone(&self) -> Self {
        Self { stored: Arc::clone(&self.stored), hasher: self.hasher.clone(), weigh: Arc::clone(&self.weigh) }
    }
}

/// Creates the underlying cache. Each of its shards has its own lock and an equal part of the capacity.
fn empty_entries(capacity: u64, shards: usize) -> Arc<Entries> {
    let options = OptionsBuilder::new().shards(shards).weight_capacity(capacity).build();
    let options = options.expect("the options have a capacity");
    Arc::new(Entries::with_options(options, ByWeight, SeededHasher::default(), DefaultLifecycle::default()))
}

impl<K, V> Cache<K, V>
where
    K: Hash + Eq + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Creates a cache for `capacity` entries.
    pub fn new(capacity: u64) -> Self {
        Self::with(empty_entries(capacity, 8), |_, _| 1)
    }

    /// Creates a cache for entries whose weights add up to `capacity`.
    pub fn weighed(capacity: u64, weigh: impl Fn(&K, &V) -> u32 + Send + Sync + 'static) -> Self {
        // One shard, because an entry that is heavier than the capacity of its shard is not kept.
        Self::with(empty_entries(capacity, 1), weigh)
    }

    fn with(stored: Arc<Entries>, weigh: impl Fn(&K, &V) -> u32 + Send + Sync + 'static) -> Self {
        Self { stored, hasher: SeededHasher::default(), weigh: Arc::new(weigh) }
    }

    fn store(&self, key: K, value: V) -> StoredEntry {
        let weight = (self.weigh)(&key, &value);
        StoredEntry { entry: Arc::new((key, value)), weight }
    }

    fn value(stored: &StoredEntry, key: &K) -> Option<V> {
        let (stored_key, value) = stored.entry.downcast_ref::<(K, V)>()?;
        (stored_key == key).then(|| value.clone())
    }

    pub fn get(&self, key: &K) -> Option<V> {
        let stored = self.stored.get(&self.hasher.hash_one(key))?;
        Self::value(&stored, key)
    }

    pub fn contains_key(&self, key: &K) -> bool {
        let Some(stored) = self.stored.get(&self.hasher.hash_one(key)) else { return false };
        stored.entry.downcast_ref::<(K, V)>().is_some_and(|(stored_key, _)| stored_key == key)
    }

    /// Returns the value of a key and inserts the default if there is none. Concurrent callers get the same value.
    pub fn get_or_default(&self, key: &K) -> V
    where
        K: Clone,
        V: Default,
    {
        if let Some(value) = self.get(key) {
            return value;
        }

        let value = V::default();
        let new = || Ok::<_, Infallible>(self.store(key.clone(), value.clone()));
        let Ok(stored) = self.stored.get_or_insert_with(&self.hasher.hash_one(key), new);
        Self::value(&stored, key).unwrap_or(value)
    }

    pub fn insert(&self, key: K, value: V) {
        self.stored.insert(self.hasher.hash_one(&key), self.store(key, value));
    }

    pub fn remove(&self, key: &K) -> Option<V> {
        let (_hash, stored) = self.stored.remove(&self.hasher.hash_one(key))?;
        Self::value(&stored, key)
    }

    pub fn clear(&self) {
        self.stored.clear();
    }

    /// All entries, in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = Arc<(K, V)>> + '_ {
        self.stored.iter().filter_map(|(_, stored)| stored.entry.downcast().ok())
    }

    /// The number of entries.
    pub fn count(&self) -> u64 {
        self.stored.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_by_its_key_until_it_is_removed() {
        let cache = Cache::new(10);
        cache.insert("a".to_owned(), 1);
        cache.insert("b".to_owned(), 2);
        assert_eq!((cache.get(&"a".to_owned()), cache.remove(&"b".to_owned())), (Some(1), Some(2)));
        assert_eq!((cache.get(&"b".to_owned()), cache.remove(&"b".to_owned())), (None, None));
        assert_eq!(cache.iter().map(|entry| (*entry).clone()).collect::<Vec<_>>(), [("a".to_owned(), 1)]);
        cache.clear();
        assert!(!cache.contains_key(&"a".to_owned()));
    }

    #[test]
    fn keys_with_the_same_hash_are_not_confused() {
        #[derive(Clone, PartialEq, Eq)]
        struct Same(u8);
        impl Hash for Same {
            fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
        }
        let cache = Cache::new(10);
        cache.insert(Same(1), 1);
        assert_eq!((cache.get(&Same(1)), cache.get(&Same(2))), (Some(1), None));
        assert_eq!(cache.get_or_default(&Same(2)), 0);
        cache.insert(Same(2), 2);
        assert_eq!((cache.get(&Same(1)), cache.get(&Same(2))), (None, Some(2)));
    }

    #[test]
    fn concurrent_callers_get_the_same_value_for_a_new_key() {
        let cache = Cache::<u8, Arc<()>>::new(10);
        let values = std::thread::scope(|scope| {
            let threads = [(); 8].map(|()| scope.spawn(|| cache.get_or_default(&1)));
            threads.map(|threads| threads.join().unwrap())
        });
        assert!(values.iter().all(|value| Arc::ptr_eq(value, &values[0])));
    }

    #[test]
    fn weights_add_up_to_the_capacity_at_most() {
        let cache = Cache::weighed(100, |_: &u32, weight: &u32| *weight);
        for key in 0..50 {
            cache.insert(key, 10);
        }
        assert!(cache.count() <= 10);
    }

    #[test]
    fn many_keys_that_are_used_once_do_not_displace_those_in_use() {
        let cache = Cache::new(10_000);
        let in_use = 0..1000;
        for key in in_use.clone() {
            cache.insert(key, ());
        }
        for key in in_use.clone() {
            assert_eq!(cache.get(&key), Some(()));
        }
        for key in 1000..1_000_000 {
            cache.insert(key, ());
        }
        let kept = in_use.filter(|key| cache.contains_key(key)).count();
        assert!(kept > 900, "{kept}");
    }
}
