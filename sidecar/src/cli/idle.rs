//! `idle`: waits for a signal. A pod needs a regular container, and a standby has no program.

use super::runtime::StopSignals;

pub(super) async fn run() -> anyhow::Result<()> {
    StopSignals::new()?.received().await;
    Ok(())
}
