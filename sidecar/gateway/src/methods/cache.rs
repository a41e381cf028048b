//! A least-recently-used (LRU) cache of results, with a size limit in bytes.

use std::hash::Hash;

use lru::LruCache;

use crate::Json;

/// Approximate memory overhead of an entry, counted so that many small results also reach the limit.
const ENTRY_BYTES: usize = 320;

pub(super) struct Cache<Key> {
    entries: LruCache<Key, Json>,
    pub(super) bytes: usize,
    bytes_max: usize,
}

impl<Key: Eq + Hash> Cache<Key> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: LruCache::unbounded(), bytes: 0, bytes_max }
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.entries.contains(key)
    }

    pub(super) fn get(&mut self, key: &Key) -> Option<Json> {
        self.entries.get(key).cloned()
    }

    pub(super) fn insert(&mut self, key: Key, result: Json) {
        if size(&result) > self.bytes_max || self.has(&key) {
            return;
        }
        self.bytes += size(&result);
        self.entries.put(key, result);
        while self.bytes > self.bytes_max
            && let Some((_, evicted)) = self.entries.pop_lru()
        {
            self.bytes -= size(&evicted);
        }
    }
}

fn size(result: &Json) -> usize {
    result.get().len() + ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::methods::to_json;

    #[test]
    fn the_least_recently_used_results_make_room() {
        let result = |bytes: usize| to_json(&"x".repeat(bytes - ENTRY_BYTES - 2));
        let mut cache = Cache::<[u8; 32]>::new(3000);
        (0..3).for_each(|key| cache.insert([key; 32], result(1000)));
        cache.get(&[0; 32]);
        cache.insert([3; 32], result(1500));
        cache.insert([4; 32], result(3001));
        let kept: Vec<u8> = (0..5).filter(|key| cache.get(&[*key; 32]).is_some()).collect();
        assert_eq!((kept, cache.bytes), (vec![0, 3], 2500));
    }
}
