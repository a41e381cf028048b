//! Limits on decoding commands. An operation takes a few bytes in a message, but more than a hundred in memory.

use std::cell::Cell;

use serde::{Deserialize, Deserializer, de};

use super::Transaction;

/// Maximum nesting depth of transactions. The decoder of etcd's messages accepts a depth of 50.
const DEPTH_MAX: u8 = 64;

thread_local! {
    static DEPTH: Cell<u8> = const { Cell::new(0) };
    /// Number of commands, comparisons and operations that may still be decoded. `None` means unlimited, as for log
    /// entries, which must always be applied.
    static STEPS_LEFT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Runs `decode` on a client's message with a limit: decoding fails if the message contains more than `max` commands,
/// comparisons and operations in total.
pub fn with_steps_max<T>(max: usize, decode: impl FnOnce() -> T) -> T {
    /// Removes the limit, also after a panic.
    struct Reset;

    impl Drop for Reset {
        fn drop(&mut self) {
            STEPS_LEFT.set(None);
        }
    }

    let _reset = Reset;
    STEPS_LEFT.set(Some(max));
    decode()
}

/// Decodes a list, and counts each item towards the limit set by [`with_steps_max`].
pub(crate) fn steps<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Vec::<Step<T>>::deserialize(deserializer)?.into_iter().map(|step| step.0).collect())
}

struct Step<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Step<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match STEPS_LEFT.get() {
            Some(0) => return Err(de::Error::custom("too many operations")),
            left => STEPS_LEFT.set(left.map(|left| left - 1)),
        }
        T::deserialize(deserializer).map(Self)
    }
}

/// Decodes a nested transaction, and limits the nesting depth so that a client's message cannot overflow the stack.
pub(super) fn nested<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Transaction, D::Error> {
    let depth = DEPTH.get();
    if depth >= DEPTH_MAX {
        return Err(de::Error::custom("too many nested transactions"));
    }
    DEPTH.set(depth + 1);
    let transaction = Transaction::deserialize(deserializer);
    DEPTH.set(depth);
    transaction
}
