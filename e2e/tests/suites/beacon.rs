//! Waits until `doctor` can check the encryption of weight commits on a new development chain.
//!
//! That check needs a drand pulse, and the development chain stores its first pulse when it first reveals weights.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use serde_json::Value;

use crate::wallet::subnet::PATIENCE;

/// `doctor` reads the chain's state this many blocks before the last finalised block, where its dry run is still valid.
const DOCTOR_LAG_BLOCKS: u64 = 3;

/// Waits until the state that `doctor` reads contains revealed weights on subnet 7.
pub(crate) fn until_doctor_sees_a_pulse(endpoint: &str) -> Result<()> {
    let revealed = wait_until(PATIENCE, "the first reveal", || finalised_block_with_weights(endpoint))?;
    wait_until(PATIENCE, "the first reveal to reach the state that `doctor` reads", || {
        let block = finalised_block_with_weights(endpoint)?;
        ensure!(block >= revealed + DOCTOR_LAG_BLOCKS, "the reveal was seen at block {revealed}, and {block} is final");
        Ok(())
    })
}

/// Returns the number of the last finalised block, or an error if subnet 7 has no weights in that block.
fn finalised_block_with_weights(endpoint: &str) -> Result<u64> {
    let sidecar = Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")).with_file_name("mycelium-sidecar");
    let output = command::run(Command::new(sidecar).args(["subnet-weights", "--netuid=7", "--endpoint", endpoint]))?;
    let subnet: Value = serde_json::from_str(&output)?;
    ensure!(subnet["mechanisms"][0]["rows"][0].is_object(), "no validator has weights yet");
    subnet["block"].as_u64().context("the output has no block number")
}
