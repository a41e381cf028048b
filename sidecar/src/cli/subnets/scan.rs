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

/// How many subnets are read at once. The user's validators may share the endpoint's limit, so this stays small.
const PARALLEL: usize = 2;
/// Calls a second after the first refusal. This is the strictest reading of the public limit.
const LIMITED_RATE: f64 = 1.0;
/// The scan gives up after this many failures without a further subnet.
const FAILURES_MAX: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause that an endpoint can demand. A check from cron must end before the next one starts.
const PAUSE_MAX: Duration = Duration::from_mins(10);

pub(super) struct Request<'a> {
    pub(super) endpoint: &'a Endpoint,
    pub(super) hotkey: Hotkey,
    /// Empty for all subnets on which the hotkey is registered.
    pub(super) netuids: &'a [u16],
    /// A subtensor node that has stopped would show old weights as fresh ones.
    pub(super) rejects_stale_node: bool,
}

pub(super) struct Scan {
    pub(super) head: Head,
    /// `None` for a subnet that does not exist.
    pub(super) subnets: BTreeMap<u16, Option<Metagraph>>,
}

/// What earlier attempts have achieved.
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

/// Replaces the current line of a terminal. Elsewhere this prints nothing, because cron mails all output.
fn show_progress(text: &str) {
    if stderr().is_terminal() {
        eprint!("\r\x1b[K{text}");
    }
}
