//! Adds a limit on the total size to the `lru` crate, which limits only the number of values.

use std::hash::Hash;

use ::lru::LruCache;

#[derive(Debug)]
pub struct Lru<K: Hash + Eq, V> {
    /// Each value with its size.
    kept: LruCache<K, (V, u64)>,
    bytes: u64,
    limit: u64,
}

impl<K: Hash + Eq, V> Lru<K, V> {
    #[must_use]
    pub fn new(limit: u64) -> Lru<K, V> {
        Lru { kept: LruCache::unbounded(), bytes: 0, limit }
    }

    /// Returns the total size of the values.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    #[must_use]
    pub fn limit(&self) -> u64 {
        self.limit
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.kept.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    /// Returns a value and marks it as used.
    pub fn get(&mut self, key: &K) -> Option<&mut V> {
        self.kept.get_mut(key).map(|(value, _)| value)
    }

    /// Returns a value without marking it as used.
    #[must_use]
    pub fn peek(&self, key: &K) -> Option<&V> {
        self.kept.peek(key).map(|(value, _)| value)
    }

    /// Returns true if `key` is present, without marking it as used.
    #[must_use]
    pub fn contains(&self, key: &K) -> bool {
        self.kept.contains(key)
    }

    /// Inserts or replaces a value and returns the evicted entries. The new value stays even if it
    /// exceeds the limit.
    pub fn insert(&mut self, key: K, value: V, bytes: u64) -> Vec<(K, V)> {
        self.remove(&key);
        self.kept.put(key, (value, bytes));
        self.bytes += bytes;
        self.shrink(self.limit, 1)
    }

    /// Evicts values until the total size is at most `limit`, and returns them.
    pub fn shrink_to(&mut self, limit: u64) -> Vec<(K, V)> {
        self.shrink(limit, 0)
    }

    fn shrink(&mut self, limit: u64, spared: usize) -> Vec<(K, V)> {
        let mut gone = Vec::new();
        while self.bytes > limit
            && self.kept.len() > spared
            && let Some((key, (value, bytes))) = self.kept.pop_lru()
        {
            self.bytes -= bytes;
            gone.push((key, value));
        }
        gone
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (value, bytes) = self.kept.pop(key)?;
        self.bytes -= bytes;
        Some(value)
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        let bytes: u64 = self.kept.iter().map(|(_, (_, bytes))| bytes).sum();
        assert_eq!(bytes, self.bytes, "the sum of the bytes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_value_is_evicted_first() {
        let mut lru = Lru::new(10);
        assert!(lru.insert("a", 1, 4).is_empty());
        assert!(lru.insert("b", 2, 4).is_empty());
        assert_eq!(lru.get(&"a"), Some(&mut 1));
        assert_eq!(lru.insert("c", 3, 4), [("b", 2)]);
        assert_eq!((lru.peek(&"a"), lru.contains(&"b")), (Some(&1), false));
        assert_eq!(lru.insert("large", 4, 100), [("a", 1), ("c", 3)]);
        assert_eq!((lru.len(), lru.bytes()), (1, 100));
        assert_eq!(lru.insert("a", 5, 1), [("large", 4)]);
        assert_eq!(lru.remove(&"a"), Some(5));
        assert!(lru.is_empty() && lru.shrink_to(0).is_empty());
    }
}
