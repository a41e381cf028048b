//! Implementations of mainnet's own pallets. The other pallets come from FRAME.
#![cfg_attr(
    not(test),
    expect(clippy::wildcard_imports, reason = "a pallet has about a hundred storage items, which all its modules use")
)]
#![expect(clippy::clone_on_copy, reason = "the macros of FRAME clone every field of a call or an event")]

pub mod admin_utils;
pub mod commitments;
pub mod crowdloan;
pub mod drand;
pub mod mev_shield;
pub mod proxies;
pub mod subtensor;
pub mod swap;
