//! A map whose values live only as long as they are in use.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// A map that gives all concurrent users of a key the same value.
pub(crate) struct WeakMap<K, V>(Mutex<BTreeMap<K, Weak<V>>>);

impl<K, V> Default for WeakMap<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V: Default> WeakMap<K, V> {
    /// Returns the value that is in use for `key`, or creates a default value.
    pub(crate) fn get(&self, key: K) -> Arc<V> {
        let mut values = self.0.lock();
        values.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            values.retain(|_, value| value.strong_count() > 0);
            let value = Arc::default();
            values.insert(key, Arc::downgrade(&value));
            value
        })
    }
}
