//! Tests submissions against the development chain, including injected faults and a submitter that is killed after each
//! step.
//!
//! `MYCELIUM_DEVCHAIN` is the path of the chain's binary. `.cargo/config.toml` has the default.
#![expect(clippy::unwrap_used, clippy::panic, reason = "clippy treats test helpers as production code")]

mod gateway;
mod lab;

mod authority;
mod calls;
mod endpoints;
mod faults;
mod restart;
mod second_signer;
mod through_gateway;

/// The route of the tests in `faults`.
const ROUTE: lab::Route = lab::Route::Direct;
