//! Provides enough stack to decode deeply nested calls.
//!
//! Anyone can nest calls such as `Utility.batch`, and the decoders are recursive, so they could overflow an ordinary
//! thread's stack. Any decoding of a type that the runtime defines therefore goes through [`with_stack`].

/// The chain accepts no extrinsic with more levels.
const LEVELS_MAX: usize = 256;
/// A level has at least the indexes of its pallet and its call.
const LEVEL_BYTES_MIN: usize = 2;
/// Stack for one level, with room to spare in a program without optimisation. Only the used part takes memory.
const STACK_PER_LEVEL: usize = 128 * 1024;

/// Runs `decode` on a stack that is large enough for any value of `bytes`.
pub(crate) fn with_stack<T>(bytes: usize, decode: impl FnOnce() -> T) -> T {
    let needed = (bytes / LEVEL_BYTES_MIN + 1).min(LEVELS_MAX) * STACK_PER_LEVEL;
    // A call inside `decode` then needs no further stack.
    stacker::maybe_grow(needed, 2 * LEVELS_MAX * STACK_PER_LEVEL, decode)
}

/// Takes each item of a decoding iterator with [`with_stack`].
pub(crate) fn collect<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    with_stack(usize::MAX, || items.collect())
}
