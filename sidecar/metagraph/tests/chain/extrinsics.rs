//! Tests of submissions against the development chain, with its faults and with a submitter that is killed after each
//! step.
//!
//! `MYCELIUM_DEVCHAIN` names the program. By default, the tests use the one that cargo has built next to them.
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
