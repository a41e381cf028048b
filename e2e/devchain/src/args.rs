//! Command line of `mycelium-devchain`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};

use crate::client::{Query, Transaction};
use crate::faults::Fault;
use crate::node::BlockTime;
use crate::pallets::subtensor::NetuidType;
use crate::upgrade::{NEWEST_SPEC_VERSION, SPEC_VERSIONS};

/// A Bittensor chain for tests. It starts in milliseconds, needs no Docker, and works with unmodified clients.
///
/// The default command is `run`. `tx` and `query` connect to a running chain.
#[derive(Debug, Parser)]
#[command(name = "mycelium-devchain", version = sidecar_util::version::text(), args_conflicts_with_subcommands = true)]
pub struct Args {
    /// Command (default: `run`).
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Options of `run`.
    #[command(flatten)]
    pub run: RunArgs,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a chain.
    Run(RunArgs),
    /// Sign and submit a transaction, wait for its block, and print its events.
    Tx {
        /// Transaction to submit.
        #[command(subcommand)]
        transaction: Transaction,
        /// Signer: `//Name`, or the path of a wallet file.
        #[arg(long, global = true, env = "DEVCHAIN_FROM", default_value = "//Alice", hide_env_values = true)]
        from: String,
        /// WebSocket endpoint of the chain.
        #[arg(long, global = true, env = "DEVCHAIN_URL", default_value = "ws://127.0.0.1:9944", value_parser = endpoint)]
        url: String,
    },
    /// Read from the chain and print a table.
    Query {
        /// Data to read.
        #[command(subcommand)]
        query: Query,
        /// Print JSON instead of a table.
        #[arg(long, global = true)]
        json: bool,
        /// WebSocket endpoint of the chain.
        #[arg(long, global = true, env = "DEVCHAIN_URL", default_value = "ws://127.0.0.1:9944", value_parser = endpoint)]
        url: String,
    },
}

/// Options of `run`.
#[derive(Debug, Clone, clap::Args)]
pub struct RunArgs {
    /// Address and port for JSON-RPC, over WebSocket and HTTP. Port 0 selects a free port.
    #[arg(long, env = "DEVCHAIN_LISTEN", default_value = "127.0.0.1:9944")]
    pub listen: SocketAddr,
    /// Address and port for JSON-RPC of a second node, which has the same blocks but a pool of its own. Off by default.
    #[arg(long, env = "DEVCHAIN_PEER_LISTEN")]
    pub peer_listen: Option<SocketAddr>,
    /// Number of blocks after which a ready extrinsic reaches the pool of the other node. Range: 1 to 1000.
    #[arg(long, env = "DEVCHAIN_GOSSIP_BLOCKS", default_value_t = 1, requires = "peer_listen")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub gossip_blocks: u32,
    /// Time between blocks: `12s`, `250ms`, `fast` (250 ms), or `instant` (a block as soon as an extrinsic arrives).
    /// Range: 10ms to 3600s.
    #[arg(long, env = "DEVCHAIN_BLOCK_TIME", default_value = "12s", value_parser = parse_block_time)]
    pub block_time: BlockTime,
    /// JSON file with accounts, subnets and neurons. Default: one open subnet, as on subtensor's localnet.
    #[arg(long, env = "DEVCHAIN_GENESIS")]
    pub genesis: Option<PathBuf>,
    /// Type of netuids in the metadata: `u16`, which all clients support, or `newtype`, as on mainnet since
    /// July 2026. The type is fixed at genesis.
    #[arg(long, env = "DEVCHAIN_NETUID_TYPE", value_enum, default_value_t = NetuidKind::U16)]
    pub netuid_type: NetuidKind,
    /// Mainnet spec version that the chain behaves like: 461 or 497. The admin endpoint can upgrade a chain
    /// that starts with 461.
    #[arg(long, env = "DEVCHAIN_SPEC", default_value_t = NEWEST_SPEC_VERSION, value_parser = parse_spec_version)]
    pub spec: u32,
    /// Directory for final blocks and their state. Default: the chain is in memory only.
    #[arg(long, env = "DEVCHAIN_STATE_DIR")]
    pub state_dir: Option<PathBuf>,
    /// Number of recent blocks whose state clients can read. The state of older blocks is discarded.
    #[arg(long, env = "DEVCHAIN_HISTORY", default_value_t = 256, value_parser = clap::value_parser!(u32).range(8..))]
    pub history: u32,
    /// Number of blocks by which finality lags behind the best block. Always 0 with `--block-time instant`.
    #[arg(long, env = "DEVCHAIN_FINALITY_LAG", default_value_t = 2)]
    pub finality_lag: u32,
    /// Fault to inject, such as `slow:delay_ms=500` or `stall:at_block=20`. Repeat the flag for more faults. Kinds:
    /// `drop`, `half_open`, `rate_limit`, `storage_limit`, `reject`, `slow`, `truncate`, `pool_error`, `stall`,
    /// `finality_stall`, `prune`, `upgrade`, `reorg`, `late_beacon`, `large_header`.
    #[arg(long = "fault", value_name = "KIND[:FIELD=VALUE,...]", env = "DEVCHAIN_FAULTS", value_delimiter = ' ')]
    pub faults: Vec<Fault>,
    /// Loopback address of the admin endpoint, which controls faults, blocks, reorgs, upgrades and snapshots of a
    /// running chain. Off by default. Port 0 selects a free port.
    #[arg(long, env = "DEVCHAIN_ADMIN", value_parser = parse_loopback)]
    pub admin: Option<SocketAddr>,
    /// Stop when standard input ends. If the parent process holds a pipe to standard input, the chain then stops even
    /// when the parent is killed.
    #[arg(long)]
    pub stop_on_eof: bool,
    /// Log format.
    #[arg(long, env = "DEVCHAIN_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
    /// Log empty blocks as well.
    #[arg(long, env = "DEVCHAIN_VERBOSE")]
    pub verbose: bool,
}

/// Type of netuids in the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NetuidKind {
    /// Plain `u16`.
    U16,
    /// Type of its own, named `NetUid`.
    Newtype,
}

impl From<NetuidKind> for NetuidType {
    fn from(kind: NetuidKind) -> Self {
        match kind {
            NetuidKind::U16 => Self::U16,
            NetuidKind::Newtype => Self::Newtype,
        }
    }
}

/// Log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Block time of the public localnet in its fast mode.
const FAST: Duration = Duration::from_millis(250);

fn parse_block_time(text: &str) -> Result<BlockTime, String> {
    match text {
        "instant" => return Ok(BlockTime::Instant),
        "fast" => return Ok(BlockTime::Every(FAST)),
        _ => {}
    }
    let (digits, unit_ms) = match text.strip_suffix("ms") {
        Some(digits) => (digits, 1),
        None => (text.strip_suffix('s').ok_or("use `12s`, `250ms`, `fast` or `instant`")?, 1000),
    };
    let value = u64::from_str(digits).map_err(|_| "use `12s`, `250ms`, `fast` or `instant`")?;
    let period = Duration::from_millis(value.saturating_mul(unit_ms));
    if period < Duration::from_millis(10) || period > Duration::from_hours(1) {
        return Err("out of range: use 10ms to 3600s".into());
    }
    Ok(BlockTime::Every(period))
}

fn parse_spec_version(text: &str) -> Result<u32, String> {
    let known = text.parse().ok().filter(|version| SPEC_VERSIONS.contains(version));
    known.ok_or_else(|| format!("use one of {SPEC_VERSIONS:?}"))
}

fn parse_loopback(text: &str) -> Result<SocketAddr, String> {
    let address: SocketAddr = text.parse().map_err(|_| "use an address and a port, such as 127.0.0.1:9945")?;
    if address.ip().is_loopback() {
        Ok(address)
    } else {
        Err("anyone who can connect controls the chain, so only loopback is allowed: use 127.0.0.1:PORT or [::1]:PORT"
            .into())
    }
}

fn endpoint(text: &str) -> Result<String, sidecar_util::ValueError> {
    let endpoint = sidecar_util::Endpoint::from(text);
    endpoint.check().map(|()| endpoint.url().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_time_needs_a_unit() {
        assert_eq!(parse_block_time("250ms"), Ok(BlockTime::Every(Duration::from_millis(250))));
        assert_eq!(parse_block_time("fast"), parse_block_time("250ms"));
        assert_eq!(parse_block_time("12s"), Ok(BlockTime::Every(Duration::from_secs(12))));
        assert_eq!(parse_block_time("instant"), Ok(BlockTime::Instant));
        for wrong in ["12", "0s", "1h", "-1s", "", "s", "9999s"] {
            assert!(parse_block_time(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn admin_endpoint_accepts_loopback_addresses_only() {
        assert!(parse_loopback("127.0.0.1:9945").is_ok() && parse_loopback("[::1]:0").is_ok());
        assert!(parse_loopback("0.0.0.0:9945").unwrap_err().contains("only loopback is allowed"));
        assert!(parse_loopback("9945").unwrap_err().contains("such as"));
    }

    #[test]
    fn command_line_is_consistent() {
        use clap::CommandFactory;
        Args::command().debug_assert();
    }
}
