//! Types that all crates of Mycelium share: ids, accounts, amounts, addresses, neurons and HTTP bodies.
//!
//! This crate does not depend on a chain client, Kubernetes or Raft. Other crates convert external values to
//! these types as early as possible, and the types guarantee that the values are valid.

mod account;
mod amount;
mod axon;
mod duration;
mod earnings;
mod endpoint;
mod error;
mod files;
mod ids;
mod mechanism;
mod member;
mod neuron;
mod schema;
mod sign;

pub mod access;
pub mod chain;
pub mod config;
pub mod consensus;
pub mod escape;
pub mod group;
pub mod http;
pub mod proof;
pub mod random;
pub mod rpc;
pub mod version;
pub mod wallet;

pub use account::{AccountId, Coldkey, Hotkey, SS58_PREFIX};
pub use amount::{Alpha, RAO_PER_TAO, Tao};
pub use axon::{Axon, AxonProtocol, check_port, check_public_ip, ip_from_chain, ip_to_chain, is_public_ip};
pub use duration::short_duration;
pub use earnings::{Earnings, Market};
pub use endpoint::Endpoint;
pub use error::ValueError;
pub use files::{NewerVersion, check_version, rename_durably, to_utf8, write_durably};
pub use ids::{BlockHash, NetUid, Uid};
pub use mechanism::{MechanismColumns, NeuronMechanism};
pub use member::MemberId;
pub use neuron::{EpochConsensus, Metagraph, Neuron, Score, SubnetLimits};
pub use sign::{AbsentKey, CryptoType, Sign, SignError, UnsignedExtrinsic};
