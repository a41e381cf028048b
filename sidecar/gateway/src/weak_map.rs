//! A map whose values exist only while somebody uses them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Gives concurrent users of a key the same value.
pub(crate) struct WeakMap<K, V>(Mutex<BTreeMap<K, Weak<V>>>);

impl<K, V> Default for WeakMap<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V: Default> WeakMap<K, V> {
    /// The value that is in use for the key, or a new one.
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
