//! Tests against the development chain.

mod devchain;
mod extrinsics;
mod faults;

use subxt::PolkadotConfig;
use subxt::config::{DefaultExtrinsicParamsBuilder, ParamsFor};

/// Parameters for the extrinsics that prepare a test. With fast blocks, the default era can end before a busy machine has sent one.
fn immortal() -> ParamsFor<PolkadotConfig> {
    DefaultExtrinsicParamsBuilder::new().immortal().build()
}
