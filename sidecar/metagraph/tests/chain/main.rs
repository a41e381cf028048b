//! Tests against the development chain.

mod devchain;
mod extrinsics;
mod faults;
