//! Reads the metagraphs of a hotkey's subnets at one block, and continues after a rate limit, a lost connection or a
//! transient error.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, stderr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::{StreamExt as _, stream};
use serde_json::json;
use sidecar_metagraph::{At, ChainConnection, ChainError, ChainSource as _, Head, Reads, RequestLimiter};
use sidecar_transport::budget::Budget;
use sidecar_util::{Endpoint, Hotkey, Metagraph, NetUid};
use tokio::time::{Instant, sleep};

/// Maximum number of subnets that are read concurrently. It is small because the user's validators may share the
/// endpoint's rate limit.
const PARALLEL: usize = 2;
/// Maximum calls per second once the endpoint has rate-limited a call. This is the strictest interpretation of the
/// public endpoints' limit.
const LIMITED_RATE: f64 = 1.0;
/// Number of consecutive failures after which the scan gives up. Reading a subnet resets the count.
const FAILURES_MAX: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum delay to accept when a rate-limited endpoint asks for a pause. A check from cron must end before the next
/// check starts.
const PAUSE_MAX: Duration = Duration::from_mins(10);

pub(super) struct Request<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) hotkey: Hotkey,
    /// The subnets to read. If empty, all subnets on which the hotkey is registered are read.
    pub(super) netuids: &'a [u16],
    /// Whether to fail if the subtensor node is behind the chain. A stalled node would make old weights look fresh.
    pub(super) rejects_stale_node: bool,
}

pub(super) struct Scan {
    pub(super) head: Head,
    /// The metagraphs by netuid. The value is `None` for a subnet that does not exist.
    pub(super) subnets: BTreeMap<u16, Option<Metagraph>>,
}

/// The state of a scan, which is kept between attempts so that a retry continues where the last attempt stopped.
#[derive(Default)]
struct Progress {
    limiter: Arc<RequestLimiter>,
    connection: Option<ChainConnection>,
    wanted: Option<(Head, Vec<u16>)>,
    subnets: BTreeMap<u16, Option<Metagraph>>,
    failures: u32,
}

pub(super) async fn run(request: &Request<'_>) -> anyhow::Result<Scan> {
    let mut progress = Progress::default();
    loop {
        let result = Box::pin(attempt(request, &mut progress)).await;
        show_progress("");
        let error = match result {
            Ok(head) => return Ok(Scan { head, subnets: progress.subnets }),
            Err(error) => error,
        };
        progress.failures += 1;
        let mut pause = progress.limiter.wait().max(PAUSE_MIN * progress.failures);
        match error.downcast_ref() {
            _ if progress.failures >= FAILURES_MAX => {
                return Err(error.context("the endpoint keeps failing: try again later, or pass another --endpoint"));
            }
            Some(ChainError::RateLimited { retry_after, .. }) => {
                pause = pause.max(retry_after.unwrap_or_default().min(PAUSE_MAX));
                show_progress(&format!("The endpoint limits requests. Continuing slowly in {} s", pause.as_secs()));
                *progress.limiter.budget() = Budget::of_gateway(Some(LIMITED_RATE), 1, Instant::now());
            }
            Some(ChainError::Disconnected { .. }) => progress.connection = None,
            // Such as "Upstream overloaded" from a proxy in front of several subtensor nodes.
            // That proxy can also send a call to a node that lacks the newest block.
            Some(
                ChainError::Rpc { .. }
                | ChainError::Timeout { .. }
                | ChainError::NodeUnavailable { .. }
                | ChainError::NoBlock { .. }
                | ChainError::StateDiscarded { .. },
            ) => {}
            _ => return Err(error),
        }
        sleep(pause).await;
    }
}

async fn connect(endpoint: &Endpoint, progress: &mut Progress) -> Result<ChainConnection, ChainError> {
    if let Some(connection) = &progress.connection {
        return Ok(connection.clone());
    }
    show_progress(&format!("Connecting to {endpoint}"));
    let connection = ChainConnection::open(endpoint, progress.limiter.clone()).await?;
    Ok(progress.connection.insert(connection).clone())
}

async fn attempt(request: &Request<'_>, progress: &mut Progress) -> anyhow::Result<Head> {
    let connection = &connect(request.endpoint, progress).await?;
    let (head, mut netuids) = match &progress.wanted {
        Some(wanted) => wanted.clone(),
        None => progress.wanted.insert(find_subnets(request, connection).await?).clone(),
    };
    let total = netuids.len();
    netuids.retain(|netuid| !progress.subnets.contains_key(netuid));
    let read = |netuid| async move { (netuid, connection.subnet(NetUid(netuid), None, head).await) };
    let mut reads = stream::iter(netuids).map(read).buffer_unordered(PARALLEL);
    while let Some((netuid, subnet)) = reads.next().await {
        let metagraph = subnet?.map(|subnet| subnet.metagraph).transpose().map_err(ChainError::from)?;
        progress.subnets.insert(netuid, metagraph);
        progress.failures = 0;
        show_progress(&format!("Read {} of {total} subnets", progress.subnets.len()));
    }
    Ok(head)
}

/// Chooses the block and the subnets. The root network is left out, because no validator code runs on it.
async fn find_subnets(request: &Request<'_>, connection: &ChainConnection) -> anyhow::Result<(Head, Vec<u16>)> {
    if request.rejects_stale_node {
        connection.head().await?;
        connection.check_current().await?;
    }
    if !request.netuids.is_empty() {
        return Ok((connection.finalized_head().await?, request.netuids.to_vec()));
    }
    let name = ("SubtensorModule", "IsNetworkMember");
    let entries = Reads::over(connection.clone()).storage_entries(name, &[json!(request.hotkey)], At::Head).await?;
    let mut netuids = Vec::new();
    for (keys, _) in entries.value.into_iter().filter(|(_, is_member)| *is_member == true) {
        let netuid = keys.last().and_then(|key| u16::try_from(key.as_u64()?).ok());
        netuids.push(netuid.context("the chain's list of subnets has an unknown form: pass --netuid")?);
    }
    netuids.retain(|netuid| *netuid != 0);
    Ok((Head { number: entries.block, hash: entries.block_hash }, netuids))
}

/// Shows a progress message by overwriting the terminal's current line. Prints nothing without a terminal, because cron
/// emails all output.
fn show_progress(text: &str) {
    if stderr().is_terminal() {
        eprint!("\r\x1b[K{text}");
    }
}
