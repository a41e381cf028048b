//! Tests real sidecars with a real development chain on loopback. The tests write the network files themselves.
//!
//! `MYCELIUM_DEVCHAIN` is the path of the chain's binary (default: the one in cargo's target directory).
#![expect(clippy::unwrap_used, clippy::panic, reason = "clippy treats helpers of integration tests as production code")]

mod axon;
mod chain;
mod checkpoints;
mod cli;
mod commitments;
mod damage;
mod endpoints;
mod gateway;
mod group;
mod health;
mod hotkey_weights;
mod keys;
mod monitoring;
mod pod;
mod proxy;
mod reads;
mod replicas;
mod reused_netuid;
mod rpc;
mod runtime;
mod second_signer;
mod settings;
mod signer;
mod single;
mod standby;
mod subnet_keys;
mod subnets;
mod support;
mod takeover;
mod tls;
mod traces;
mod wallet;
mod weights;
mod wire;

use support::{free_address, pair, seed, until};
mod hostile;
mod http_hardening;
