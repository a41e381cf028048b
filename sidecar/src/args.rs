//! The raw flags of `run`, and the default values for all commands. [`crate::config`] validates the flags.

use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};
use sidecar_util::http::NodeKind;
use sidecar_util::{Endpoint, Tao};

use crate::telemetry::LogFormat;

/// Default values of the flags, with one field for each flag.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "each field has the name of its flag")]
pub struct Defaults {
    pub config: &'static str,
    pub hotkey_file: &'static str,
    pub data_dir: &'static str,
    pub listen: &'static str,
    pub peer_listen: &'static str,
    pub socket: &'static str,
    pub local_listen: &'static str,
    pub wallet_name: &'static str,
    pub exec_wait_s: u64,
    pub store_listen: &'static str,
    pub store_quota_mib: u64,
    pub request_age_max_s: u64,
    pub probe_interval_s: u64,
    pub log: &'static str,
}

/// Default values of the flags, also shown by `--help`.
pub const DEFAULTS: Defaults = Defaults {
    config: "/etc/mycelium/network.json",
    hotkey_file: "/var/run/secrets/mycelium/hotkey",
    data_dir: "/var/lib/mycelium",
    listen: "0.0.0.0:9100",
    peer_listen: "0.0.0.0:9101",
    socket: "/run/mycelium/sidecar.sock",
    // Many sidecars share a machine, and a sidecar without a group needs no known port.
    local_listen: "127.0.0.1:0",
    wallet_name: "default",
    exec_wait_s: 120,
    store_listen: "unix:///run/mycelium/store.sock",
    store_quota_mib: 512,
    // The same as in the servers of the Bittensor SDK.
    request_age_max_s: 10,
    probe_interval_s: 60,
    // openraft logs internal details at `info`, and warns about every lost heartbeat.
    log: "info,openraft=error",
};

/// Flags of `run`. Each flag has an environment variable.
#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct RunArgs {
    /// Whether the sidecar serves a validator or a miner
    #[arg(long, env = "MYCELIUM_KIND", value_enum)]
    pub kind: Kind,
    /// Chain and subnet
    #[command(flatten)]
    pub network: NetworkArgs,
    /// Provide a Bittensor wallet for code that expects one. By default, the sidecar only signs payloads created by its
    /// own API
    #[arg(long, env = "MYCELIUM_WALLET_MODE", value_enum)]
    pub wallet_mode: Option<WalletMode>,
    /// Directory to write the wallet to, such as `wallets/default`. Not needed with `exec`
    #[arg(long, env = "MYCELIUM_WALLET_DIR", requires = "wallet_mode")]
    pub wallet_dir: Option<PathBuf>,
    /// Name of the hotkey in --wallet-dir
    #[arg(long, env = "MYCELIUM_WALLET_HOTKEY", default_value = DEFAULTS.wallet_name)]
    pub wallet_hotkey: String,
    /// Use wallet and network names exactly as given. By default, the hook substitutes this hotkey for a missing
    /// wallet, and redirects `finney` to --chain-listen
    #[arg(long, env = "MYCELIUM_WALLET_STRICT")]
    pub wallet_strict: bool,
    /// Directory to write the Python signing hook to. Not needed with `exec`
    #[arg(long, env = "MYCELIUM_HOOK_DIR", requires = "wallet_mode")]
    pub hook_dir: Option<PathBuf>,
    /// The keys
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Directory for persistent state: the extrinsic journal, the signer state and the Raft data. Each sidecar needs
    /// its own directory
    #[arg(long, env = "MYCELIUM_DATA_DIR", default_value = DEFAULTS.data_dir)]
    pub data_dir: PathBuf,
    /// Directory for store snapshots, if the Network schedules them. Default: `snapshots` in --data-dir
    #[arg(long, env = "MYCELIUM_SNAPSHOT_DIR")]
    pub snapshot_dir: Option<PathBuf>,
    /// Directory that contains `tls.crt` and `tls.key`. Enables etcd clients to read the store at --peer-listen with a
    /// token
    #[arg(long, env = "MYCELIUM_STORE_TLS_DIR")]
    pub store_tls_dir: Option<PathBuf>,
    /// Listen address for the HTTP API
    #[arg(long, env = "MYCELIUM_LISTEN", default_value = DEFAULTS.listen)]
    #[arg(default_value_if("endpoints", ArgPredicate::IsPresent, DEFAULTS.local_listen))]
    pub listen: String,
    /// Listen address for connections from other validators in the group. Not used by miners
    #[arg(long, env = "MYCELIUM_PEER_LISTEN", default_value = DEFAULTS.peer_listen)]
    #[arg(default_value_if("endpoints", ArgPredicate::IsPresent, DEFAULTS.local_listen))]
    pub peer_listen: String,
    /// Replica number, from 0 to 6, which distinguishes group members that share a hotkey. Each replica holds a copy of
    /// the store
    #[arg(long, env = "MYCELIUM_REPLICA", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u8).range(..=i64::from(sidecar_util::MemberId::REPLICA_MAX)))]
    pub replica: u8,
    /// Run as a standby, which only joins the group and replicates the store. A standby does not request the lease or
    /// submit extrinsics, and ignores the wallet, axon and probe flags
    #[arg(long, env = "MYCELIUM_STANDBY")]
    pub standby: bool,
    /// Listen address for a proxy to this sidecar's chain endpoints, such as `127.0.0.1:9944`. Default: disabled
    #[arg(long, env = "MYCELIUM_CHAIN_LISTEN")]
    pub chain_listen: Option<String>,
    /// Unix socket that serves the HTTP API to the containers in this pod
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    pub socket: PathBuf,
    /// Comma-separated additional Unix sockets for the HTTP API. Callers on different sockets have separate idempotency
    /// keys and rate limits, even if they share a user ID
    #[arg(long, env = "MYCELIUM_CONTAINER_SOCKETS", value_delimiter = ',')]
    pub container_sockets: Vec<PathBuf>,
    /// Listen address for the axon gate, a proxy that verifies validator requests and forwards them to --axon-upstream.
    /// Default: disabled
    #[arg(long, env = "MYCELIUM_AXON_LISTEN")]
    pub axon_listen: Option<String>,
    /// URL that the axon gate forwards verified requests to, such as `http://127.0.0.1:8000`
    #[arg(long, env = "MYCELIUM_AXON_UPSTREAM")]
    pub axon_upstream: Option<String>,
    /// Host and port that your miner listens on, such as `127.0.0.1:8091`. The status reports whether the miner is
    /// listening there. Default: taken from --axon-upstream
    #[arg(long, env = "MYCELIUM_AXON_PROGRAM")]
    pub axon_program: Option<String>,
    /// Maximum request body size for the axon gate in MiB, from 1 to 256. If you raise the limit, the gate can use 16
    /// times this size in memory
    #[arg(long, env = "MYCELIUM_AXON_BODY_MAX_MIB", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub axon_body_max_mib: u16,
    /// Comma-separated request signing schemes that the axon gate accepts. Default: `btauth,plain,encrypted`, or all
    /// schemes with --wallet-mode
    #[arg(long, env = "MYCELIUM_AXON_SCHEMES", value_enum, value_delimiter = ',')]
    pub axon_schemes: Vec<RequestScheme>,
    /// Maximum age of a `btauth/1` request in seconds, from 1 to 600, measured once its body has arrived. For Dendrite
    /// and Epistula requests, the limit is at least 120 seconds
    #[arg(long, env = "MYCELIUM_REQUEST_AGE_MAX_S", default_value_t = DEFAULTS.request_age_max_s)]
    pub request_age_max_s: u64,
    /// Accept `btauth/1` and Epistula requests that are not addressed to a specific hotkey. Anyone else who receives
    /// such a request can replay it to this sidecar
    #[arg(long, env = "MYCELIUM_ACCEPT_UNBOUND_REQUESTS")]
    pub accept_unbound_requests: bool,
    /// Fiber scheme used by this subnet's validators. If a signature would be valid under both schemes, only this
    /// scheme is accepted
    #[arg(long, env = "MYCELIUM_FIBER_SCHEME", value_enum, default_value_t)]
    pub fiber_scheme: FiberScheme,
    /// Interval between probes of each axon, in seconds. The minimum is 60, unless the Network allows private
    /// addresses. 0 disables probes
    #[arg(long, env = "MYCELIUM_PROBE_INTERVAL_S", default_value_t = DEFAULTS.probe_interval_s)]
    pub probe_interval_s: u64,
    /// Kubernetes Lease that the sidecar must hold to sign, as NAMESPACE/NAME
    #[arg(long, env = "MYCELIUM_LEASE", conflicts_with = "lease_file")]
    pub lease: Option<String>,
    /// Stop setting weights while the Kubernetes API server is unreachable, and stop signing for a second signer until
    /// it is acknowledged. By default, the last holder of --lease continues, and a second signer only causes a pause
    #[arg(long, env = "MYCELIUM_STRICT_LEASE")]
    pub strict_lease: bool,
    /// Refuse hashes while the hotkey's account has funds. The operator sets this for new pods, and it is implied
    /// without --lease
    #[arg(long, env = "MYCELIUM_PROTECT_FUNDS", hide = true)]
    pub protect_funds: bool,
    /// Name of the Kubernetes node that this sidecar runs on. If this sidecar still sets weights after losing --lease,
    /// the new holder reports this name
    #[arg(long, env = "MYCELIUM_MACHINE")]
    pub machine: Option<String>,
    /// Lock file that the sidecar must hold to sign when --lease is not set. Sidecars that share a hotkey on one
    /// machine must use the same path. A FILE.NETUID file is created next to it for each subnet. Default:
    /// `/var/tmp/mycelium-HOTKEY.lease`
    #[arg(long, env = "MYCELIUM_LEASE_FILE")]
    pub lease_file: Option<PathBuf>,
    /// Signer policy file (JSON), which defines the messages and calls that the sidecar signs for this pod's
    /// containers. Changes apply without a restart. Default: a safe built-in policy
    #[arg(long, env = "MYCELIUM_SIGNER_POLICY")]
    pub signer_policy: Option<PathBuf>,
    /// Runtime settings file (JSON), which you can create or change without a restart. `axon` is the address to publish
    /// on the chain, such as "203.0.113.7:8091". `accept_foreign_before` acknowledges signatures by other processes
    /// that were detected before the given block
    #[arg(long, env = "MYCELIUM_SETTINGS")]
    pub settings: Option<PathBuf>,
    /// Size limit of the log archive in MiB, at least 4. 0 disables the archive. The operator sets an eighth of
    /// `storage.size`
    #[arg(long, env = "MYCELIUM_LOG_ARCHIVE_MIB", default_value_t = 0)]
    pub log_archive_mib: u32,
    /// The log to archive, as POD/UID/CONTAINER
    #[arg(long, env = "MYCELIUM_LOG_ARCHIVE_SOURCE", hide = true)]
    pub log_archive_source: Option<String>,
    /// The line that marks the start of this pod in the log archive
    #[arg(long, env = "MYCELIUM_LOG_ARCHIVE_NOTE", default_value = "new pod", hide = true)]
    pub log_archive_note: String,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Log filter in `RUST_LOG` syntax, such as `debug` or `info,sidecar=debug`
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    pub log: String,
    /// OTLP collector (gRPC) to export traces to, such as `http://collector:4317`. Default: disabled
    #[arg(long, env = "MYCELIUM_OTLP_ENDPOINT")]
    pub otlp_endpoint: Option<String>,
}

/// Flags for chain and subnet, which `run` and `doctor` share.
#[derive(Debug, Clone, Args)]
pub struct NetworkArgs {
    /// Network configuration file (JSON). Changes apply without a restart
    #[arg(long, env = "MYCELIUM_CONFIG", default_value = DEFAULTS.config)]
    pub config: PathBuf,
    /// Chain endpoint to use instead of --config: a URL, finney (mainnet), test (testnet) or local. Can be repeated.
    /// With this flag, the sidecar does not join a group, and listens on a free port on 127.0.0.1 by default
    #[arg(
        long = "endpoint",
        env = "MYCELIUM_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        requires = "netuid",
        conflicts_with = "config"
    )]
    pub endpoints: Vec<Endpoint>,
    /// Subnet ID. Requires --endpoint
    #[arg(long, env = "MYCELIUM_NETUID", requires = "endpoints")]
    pub netuid: Option<u16>,
    /// Block at which the subnet was registered. Set this to accept a new subnet that has taken over the netuid.
    /// Requires --endpoint
    #[arg(long, env = "MYCELIUM_SUBNET_REGISTERED_AT", requires = "endpoints")]
    pub subnet_registered_at: Option<u64>,
    /// Minimum stake weight, in alpha, that a validator needs to be accepted. Requires --endpoint. Default: 0
    #[arg(long, env = "MYCELIUM_MINIMUM_STAKE", requires = "endpoints")]
    pub minimum_stake: Option<Tao>,
    /// Accept axons with private IP addresses, for chains that are not on the internet. Requires --endpoint
    #[arg(long, env = "MYCELIUM_ALLOW_PRIVATE_ADDRESSES", requires = "endpoints")]
    pub allow_private_addresses: bool,
}

/// Flags for the keys, which `run` and `doctor` share.
#[derive(Debug, Clone, Args)]
pub struct KeyArgs {
    /// Path to a Bittensor hotkey file, or a development key from //Alice to //Ferdie
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE", default_value = DEFAULTS.hotkey_file)]
    pub hotkey_file: PathBuf,
    /// File that contains the password for an encrypted hotkey. Decryption takes a few seconds and 512 MiB of memory
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    pub hotkey_password_file: Option<PathBuf>,
    /// SS58 address of the hotkey, if its private key is stored on another machine
    #[arg(long, env = "MYCELIUM_HOTKEY")]
    pub hotkey: Option<String>,
    /// Address of a remote signer that holds the hotkey, as HOST:PORT. Start the signer with
    /// `mycelium-sidecar signer serve`
    #[arg(long, env = "MYCELIUM_REMOTE_SIGNER", requires_all = ["hotkey", "remote_signer_id", "identity_file"])]
    pub remote_signer: Option<String>,
    /// Public ID of the remote signer, as printed by `signer serve`
    #[arg(long, env = "MYCELIUM_REMOTE_SIGNER_ID")]
    pub remote_signer_id: Option<String>,
    /// Signature algorithm of the remote signer's hotkey
    #[arg(long, env = "MYCELIUM_HOTKEY_SCHEME", value_enum, default_value_t)]
    pub hotkey_scheme: HotkeyScheme,
    /// TLS key that authenticates this sidecar to the remote signer. Create it with `mycelium-sidecar signer identity`
    #[arg(long, env = "MYCELIUM_IDENTITY_FILE")]
    pub identity_file: Option<PathBuf>,
    /// Key file of a delegate account that submits extrinsics on behalf of the hotkey
    #[arg(long, env = "MYCELIUM_DELEGATE_KEY_FILE", requires = "hotkey")]
    pub delegate_key_file: Option<PathBuf>,
    /// Permission granted to the delegate account with `mycelium-sidecar signer grant`
    #[arg(long, env = "MYCELIUM_DELEGATE_GRANT", value_enum, default_value_t)]
    pub delegate_grant: DelegateGrant,
}

/// Values of `--hotkey-scheme`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
#[expect(missing_docs, reason = "the names are those of the algorithms")]
pub enum HotkeyScheme {
    #[default]
    Sr25519,
    Ed25519,
}

/// Values of `--delegate-grant`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum DelegateGrant {
    /// Set weights on one subnet. Requires chain spec version 494 or later
    #[default]
    Weights,
    /// Make any call that the proxy type allows
    Proxy,
}

/// Values of `--axon-schemes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RequestScheme {
    /// The Bittensor SDK's `btauth/1` scheme
    Btauth,
    /// Unencrypted Fiber requests
    Plain,
    /// Fiber requests with an encrypted body
    Encrypted,
    /// `Dendrite` requests from Bittensor SDK 9 and 10
    Dendrite,
    /// Requests with Epistula version 2 headers
    Epistula,
}

/// Values of `--wallet-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WalletMode {
    /// The wallet contains only public keys. The sidecar signs messages and submits calls for your code
    Sidecar,
    /// Your code holds the hotkey's private key. The sidecar does not submit anything
    Mounted,
}

/// Values of `--fiber-scheme`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum FiberScheme {
    /// Unencrypted requests
    #[default]
    Plain,
    /// Requests with an encrypted body
    Encrypted,
}

/// [`NodeKind`] as a value of the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Joins the Raft group
    Validator,
    /// Does not join the Raft group
    Miner,
}

impl From<Kind> for NodeKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Validator => Self::Validator,
            Kind::Miner => Self::Miner,
        }
    }
}
