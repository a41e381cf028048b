//! Time that a sidecar adds to a submission.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use e2e::bench::chain::{Chain, genesis};
use e2e::bench::{Good, Measured, median, ms};
use serde_json::json;
use sidecar_client::{Address, Client, ClientError};

use crate::process::{Sidecar, program};

/// Results of [`overhead`].
pub(crate) const NAMES: [&str; 1] = ["submission_overhead_ms"];

/// Number of measured submissions. Each one needs a few blocks, because the next one waits until it is final.
const SUBMISSIONS: u32 = 9;

/// Time until the signer has its lease, and for one response.
const PATIENCE: Duration = Duration::from_mins(1);

/// Time from the request to the response with `wait` = `none`, when the node has accepted the extrinsic. The extrinsic
/// leaves the process earlier.
pub(crate) fn overhead() -> anyhow::Result<Vec<Measured>> {
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), 256, 360)?, "fast")?;
    let sidecar = Sidecar::start(&chain)?;
    let client = Client::new(Address::Socket(sidecar.socket()), PATIENCE);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let commit = |number: u32, wait: &str| {
        let body = json!({"text": format!("model-{number}"), "idempotency_key": number.to_string(), "wait": wait});
        runtime.block_on(client.post("/v1/commitments", body.to_string(), None))
    };
    // The first submission connects to the chain and reads its metadata.
    let started = Instant::now();
    while let Err(error) = commit(0, "finalization") {
        match error {
            ClientError::Problem(problem) if problem.status == 503 && started.elapsed() < PATIENCE => {
                std::thread::sleep(Duration::from_millis(100));
            }
            error => bail!("the first submission failed: {error}"),
        }
    }
    let mut times = Vec::new();
    for number in 1..=SUBMISSIONS {
        let started = Instant::now();
        commit(number, "none").context("submission")?;
        times.push(ms(started.elapsed()));
        commit(number, "finalization").context("submission")?;
    }
    let [name] = NAMES;
    Ok(vec![Measured { name, unit: "ms", ours: median(times), baseline: None, bar: Some((Good::Below, 20.0)) }])
}
