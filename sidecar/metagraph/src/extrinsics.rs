//! Submits extrinsics so that each requested change reaches the chain at most once.
//!
//! The main risk is a duplicate submission, not a failed one. A subtensor node that does not respond may still have
//! accepted the extrinsic, and a process that was killed does not know what it sent. `journal` therefore records each
//! extrinsic before it is sent, and `decide` derives the next step from the chain state, never from the last response.
//! This relies on three properties of the chain:
//!
//! - At most one extrinsic with a given nonce is ever included. While an earlier extrinsic for a request may still be
//!   included, its replacement uses the same nonce.
//! - An extrinsic specifies the blocks in which it can be included (its era). Once the last of them is finalised, the
//!   extrinsic is dead.
//! - Sending the same bytes again does not create a second extrinsic.
//!
//! Each request is therefore safe on its own, without coordination with other users of the account, such as the
//! sidecars of other subnets or code that runs elsewhere. Each [`Submitter`] gets its nonces from the subtensor node,
//! and losing a race for a nonce only costs another signature.
//!
//! `record` lets a process resume a request without the journal. `plan` builds the call when a request reaches the
//! front of the queue. Calls are encoded with the metadata of the current runtime, because indices change with every
//! upgrade.

mod authority;
mod beacon;
mod call;
mod chain_link;
mod client;
mod decide;
mod decoded;
mod dropped;
mod dry_run;
mod facts;
mod failure;
mod hotkey_funds;
mod hotkey_weights;
mod inspect;
mod journal;
mod link;
mod open_request;
mod permit;
mod plan;
mod record;
mod request;
mod second_signer;
mod simulated_chain;
mod submitter;
mod timelock;
mod timelocked_commitment;
mod unsigned;

pub use authority::{Authority, Grant, GrantScope, Signatory};
pub use beacon::{Beacon, BeaconKey};
pub use call::Reveal;
pub use chain_link::Connector;
pub use client::{CallFailure, Executed, ExtrinsicClient};
pub use decoded::{CALLS, CallName, CallPurpose, DecodedCall};
pub use dropped::DropCause;
pub use dry_run::{DryRun, DryRunError, DryRunVerdict, Encryption, TestWeights};
pub use failure::{FailureClass, Limit, SubmitError};
pub use hotkey_funds::HotkeyFunds;
pub use inspect::{ExtrinsicInspector, Inspected};
pub use journal::{ChainEvent, ExtrinsicHash, JournalError, Receipt, Submission};
pub use open_request::OpenRequest;
pub use record::AttemptRecord;
pub use request::{AxonInfo, CommitmentField, Request, Weights, mechanism_index};
pub use second_signer::{ForeignExtrinsic, NeuronPart, Watched};
pub use simulated_chain::{Inclusion, Line, SimulatedChain, SimulatedClient};
pub use submitter::{
    Gate, GateError, Intent, OpenGate, Probe, Step, SubmitConfig, Submitter, SubmitterHandle, SubnetCheck, Wait,
};
pub use timelock::{TimelockError, drand_round_at, encrypt_for_round, timelocked_commit};
pub use timelocked_commitment::TimelockedCommitment;
pub use unsigned::{Signed, Unsigned};
