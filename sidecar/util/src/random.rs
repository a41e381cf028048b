//! Random values for keys, nonces, tokens and ids.
//!
//! Each one comes from the operating system. A generator in memory is copied by a fork, so the workers of a server would get the same
//! secrets. `clippy.toml` forbids the one of `rand`, except for `random_range`, which serves jitter.

use rand::distr::{Distribution, StandardUniform};
use rand::rand_core::UnwrapErr;
use rand::rngs::OsRng;
use rand::{Rng as _, TryRngCore as _};

/// A generator without a state. It panics if the operating system has no random numbers.
pub fn generator() -> UnwrapErr<OsRng> {
    OsRng.unwrap_err()
}

/// A number or an array.
pub fn value<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    generator().random()
}
