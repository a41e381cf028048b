//! Runs a chain until SIGTERM or SIGINT.

use std::io::{IsTerminal, Write};
use std::pin::pin;
use std::sync::Arc;

use anyhow::Context;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use crate::admin::{self, AdminServer};
use crate::args::{LogFormat, RunArgs};
use crate::faults::Faults;
use crate::genesis::{Genesis, author};
use crate::keys::{DEV_NAMES, account, address};
use crate::node::{BlockTime, Node, NodeConfig, NodeRole};
use crate::rpc;

/// Interval at which the program checks that the block author still runs.
const AUTHOR_CHECK: std::time::Duration = std::time::Duration::from_secs(1);

/// Runs a chain until SIGTERM or SIGINT.
///
/// # Errors
/// Fails if the genesis file, the state directory or an address cannot be used, or if writing to the disk fails.
pub async fn run(args: RunArgs) -> anyhow::Result<()> {
    start_log(args.log_format, args.verbose);
    let finality_lag = if args.block_time == BlockTime::Instant { 0 } else { args.finality_lag };
    anyhow::ensure!(
        finality_lag < args.history,
        "--finality-lag {finality_lag} must be lower than --history {}: the chain needs the state of all blocks that \
         are not final yet",
        args.history
    );
    raise_file_limit();
    let mut genesis = match &args.genesis {
        Some(path) => Genesis::read(path)?,
        None => Genesis::localnet(),
    };
    genesis.netuid_type = args.netuid_type.into();
    genesis.spec_version = args.spec;
    let state = genesis.build(args.block_time)?;
    let config = NodeConfig {
        block_time: args.block_time,
        finality_lag,
        history: args.history,
        state_dir: args.state_dir.clone(),
        gossip_blocks: args.peer_listen.map(|_| args.gossip_blocks),
    };
    let faults = Arc::new(Faults::default());
    for fault in &args.faults {
        faults.set(fault.clone())?;
    }
    let (node, author) = Node::start(state, author(), config, faults)?;
    let server = rpc::serve(Arc::clone(&node), NodeRole::Author, args.listen).await?;
    let peer = match args.peer_listen {
        Some(address) => Some(rpc::serve(Arc::clone(&node), NodeRole::Peer, address).await?),
        None => None,
    };
    let admin = match args.admin {
        Some(address) => Some(admin::serve(Arc::clone(&node), address).await?),
        None => None,
    };
    // Callers take the greeting for the end of the start, and may send a signal at once.
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    greet(&node, &server, peer.as_ref(), admin.as_ref(), &args).context("cannot write to standard output")?;

    let mut input_end = pin!(input_end(args.stop_on_eof));
    let mut check = tokio::time::interval(AUTHOR_CHECK);
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            interrupted = tokio::signal::ctrl_c() => {
                interrupted.context("cannot listen for SIGINT")?;
                break;
            }
            () = &mut input_end => break,
            _ = check.tick() => anyhow::ensure!(!author.is_finished(), "block production failed: see the log"),
        }
    }
    tracing::info!(number = node.best().header.number, "stopping");
    for server in peer.iter().chain([&server]) {
        let _ = server.handle.stop();
    }
    if let Some(admin) = admin {
        admin.stop().await;
    }
    // The author completes its current block and writes the final blocks to disk.
    tokio::task::spawn_blocking(move || author.stop()).await.context("cannot stop the block author")?;
    Ok(())
}

/// Waits until standard input ends, or forever if `wanted` is false.
async fn input_end(wanted: bool) {
    if wanted {
        // Not tokio's `Stdin`: its thread would keep the program alive after SIGTERM.
        let (ended, wait) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            // An error is an end, too.
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            let _ = ended.send(());
        });
        let _ = wait.await;
    } else {
        std::future::pending::<()>().await;
    }
}

/// Prints endpoints, faults and funded accounts.
fn greet(
    node: &Node,
    server: &rpc::RpcServer,
    peer: Option<&rpc::RpcServer>,
    admin: Option<&AdminServer>,
    args: &RunArgs,
) -> std::io::Result<()> {
    let faults: Vec<&str> = args.faults.iter().map(|fault| fault.kind().name()).collect();
    let faults = faults.join(", ");
    let admin = admin.map(|admin| admin.address.to_string());
    let peer = peer.map(|peer| peer.address.to_string());
    let mut out = std::io::stdout().lock();
    let (address_, genesis, best) = (server.address, node.genesis_hash(), node.best().header.number);
    if args.log_format == LogFormat::Json {
        let accounts: Vec<String> = DEV_NAMES.iter().map(|name| dev_account(name).join(" ")).collect();
        let accounts = accounts.join(", ");
        tracing::info!(listen = %address_, peer, admin, faults, accounts, genesis = ?genesis, best, "started");
        return Ok(());
    }
    let blocks = match args.block_time {
        BlockTime::Every(period) => format!("every {period:?}"),
        BlockTime::Instant => "on demand".into(),
    };
    writeln!(out, "endpoint      ws://{address_}  http://{address_}")?;
    if let Some(peer) = peer {
        writeln!(out, "peer          ws://{peer}  http://{peer}")?;
    }
    writeln!(out, "metrics       http://{address_}/metrics")?;
    if let Some(admin) = admin {
        writeln!(out, "admin         http://{admin}")?;
    }
    if !faults.is_empty() {
        writeln!(out, "faults        {faults}")?;
    }
    writeln!(out, "genesis hash  {genesis:?}")?;
    writeln!(out, "blocks        {blocks}, best block {best}")?;
    writeln!(out, "accounts      1000000 TAO each at genesis; sudo is //Alice, or the account in the genesis file")?;
    for name in DEV_NAMES {
        let [uri, address] = dev_account(name);
        writeln!(out, "  {uri:<11} {address}")?;
    }
    out.flush()
}

/// Key URI and address of a development account.
fn dev_account(name: &str) -> [String; 2] {
    let uri = format!("//{name}");
    let address = account(&uri).map_or_default(|account| address(&account));
    [uri, address]
}

/// Raises the limit of open files to the maximum that the system allows. Python clients open one socket per object, and
/// the usual soft limit is 1024.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }) {
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
}

fn start_log(format: LogFormat, verbose: bool) {
    // The database logs each table that it writes, so only its warnings are logged.
    let default = if verbose { "warn,e2e_devchain=debug" } else { "warn,e2e_devchain=info" };
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(default));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_target(false)
        .with_ansi(std::io::stdout().is_terminal())
        .with_writer(std::io::stdout);
    match format {
        LogFormat::Text => builder.init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
}
