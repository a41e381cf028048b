//! `idle`: waits for a signal. A pod needs a regular container, but a standby does not run the subnet's code.

use crate::signals::stop_token;

pub(super) async fn run() -> anyhow::Result<()> {
    stop_token()?.cancelled().await;
    Ok(())
}
