//! Random values for keys, nonces, tokens and IDs.
//!
//! Every value comes from the operating system. A fork copies an in-memory generator, so a server's worker processes
//! would all generate the same secrets. `clippy.toml` therefore forbids the thread-local generator in `rand`, except
//! through `random_range`, which is for values that are not secret, such as jitter.

use rand::RngExt as _;
use rand::distr::{Distribution, StandardUniform};
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;

/// Returns a stateless generator, which panics if the operating system cannot provide random numbers.
pub fn generator() -> UnwrapErr<SysRng> {
    UnwrapErr(SysRng)
}

/// Returns a random number or array.
pub fn value<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    generator().random()
}
