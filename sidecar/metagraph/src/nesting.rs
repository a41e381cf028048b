//! Provides enough stack to decode deeply nested calls.
//!
//! Anyone can nest calls such as `Utility.batch`, and the decoders are recursive, so they could overflow an ordinary
//! thread's stack. Any decoding of a type that the runtime defines therefore goes through [`with_stack`].

/// Maximum nesting depth of an extrinsic that the chain accepts.
const LEVELS_MAX: usize = 256;
/// Minimum number of encoded bytes per nesting level of a call: a pallet index and a call index.
const LEVEL_BYTES_MIN: usize = 2;
/// Stack size per nesting level, with room to spare even in a debug build. Only the part in use takes up memory.
const STACK_PER_LEVEL: usize = 128 * 1024;

/// Runs `decode` on a stack that is large enough to decode any input that is `bytes` bytes long.
pub(crate) fn with_stack<T>(bytes: usize, decode: impl FnOnce() -> T) -> T {
    let needed = (bytes / LEVEL_BYTES_MIN + 1).min(LEVELS_MAX) * STACK_PER_LEVEL;
    // Allocate twice the maximum, so that nested calls to `with_stack` do not need another stack.
    stacker::maybe_grow(needed, 2 * LEVELS_MAX * STACK_PER_LEVEL, decode)
}

/// Collects an iterator that decodes its items lazily, on the largest stack that [`with_stack`] provides.
pub(crate) fn collect<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    with_stack(usize::MAX, || items.collect())
}
