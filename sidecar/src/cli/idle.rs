//! `idle`: waits for a signal. A pod needs a regular container, and a standby has no program.

use crate::signals::stop_token;

pub(super) async fn run() -> anyhow::Result<()> {
    stop_token()?.cancelled().await;
    Ok(())
}
