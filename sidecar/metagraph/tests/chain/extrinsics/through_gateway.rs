//! Runs all fault tests again, with a gateway in front of each chain.

#[expect(clippy::duplicate_mod, reason = "each new fault test runs on both routes")]
#[path = "faults.rs"]
mod faults;

use super::lab;

const ROUTE: lab::Route = lab::Route::Gateway;
