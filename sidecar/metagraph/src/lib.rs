//! Access to the chain: an RPC client, the querier that keeps a metagraph up to date, extrinsics and wallet keys.
//!
//! This is the only crate that uses subxt. Other crates see [`ChainView`], [`ChainProblem`] and the types in
//! `sidecar_util`.
//!
//! The crate does not use generated chain types, because indices and layouts change with each runtime. Instead, names
//! are resolved with the metadata of the runtime that created the block.

mod block_age;
mod client;
mod convert;
mod decode_plan;
mod error;
mod json;
mod nesting;
mod querier;
mod queries;
mod reads;
mod registration;
mod rpc;
mod runtime;
mod source;
mod subnet_state;

#[cfg(feature = "signing")]
pub mod extrinsics;
pub mod fake;
pub mod keys;

use sidecar_transport::{endpoints, request_limiter};

pub use client::{ChainConnection, SubxtConnect};
pub use endpoints::{EndpointHealth, EndpointState, FailureClass};
pub use error::{Cause, ChainError, ChainProblem};
pub use querier::{ChainConfig, ChainView, Querier, QuerierHandle};
pub use reads::commits::{CommitQueue, Committer, EpochClock, QueuedCommit};
pub use reads::{At, READ_DEADLINE, Reads};
pub use registration::Registration;
pub use request_limiter::{RequestLimiter, RequestLimiters, Usage, with_purpose};
pub use rpc::{CALL_DEADLINE, CONNECT_DEADLINE};
pub use source::{ChainSource, Connect, EndpointProbe, Head, Heads};
pub use subnet_state::{SubnetState, Unreadable};
