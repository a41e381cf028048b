//! Values that are stored as JSON text to save memory.

use std::fmt;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A value stored as JSON text. The parsed Kubernetes types use several times as much memory.
pub struct Json<T>(Box<str>, PhantomData<fn() -> T>);

impl<T: Serialize + DeserializeOwned> Json<T> {
    /// Converts a value to text.
    ///
    /// # Panics
    /// The value has a map with keys that are not strings.
    pub fn new(value: &T) -> Self {
        let text = serde_json::to_string(value).expect("the types of Kubernetes can be written as JSON");
        Self(text.into(), PhantomData)
    }

    /// Parses the text.
    ///
    /// # Panics
    /// The type does not accept its own output.
    pub fn read(&self) -> T {
        serde_json::from_str(&self.0).expect("the text was written by the same type")
    }
}

impl<T> Clone for Json<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<T> PartialEq for Json<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<T: Serialize + DeserializeOwned + Default> Default for Json<T> {
    fn default() -> Self {
        Self::new(&T::default())
    }
}

impl<T: Serialize + DeserializeOwned> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.read().serialize(serializer)
    }
}

impl<'de, T: Serialize + DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(|value| Self::new(&value))
    }
}
