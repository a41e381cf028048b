//! The flags of `run` as text, and the default values of all commands. [`crate::config`] checks the values.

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
    /// Kind of node. Only validators join the Raft group
    #[arg(long, env = "MYCELIUM_KIND", value_enum)]
    pub kind: Kind,
    /// Chain and subnet
    #[command(flatten)]
    pub network: NetworkArgs,
    /// Serve a program that expects a Bittensor wallet. Default: the sidecar signs only what its API creates
    #[arg(long, env = "MYCELIUM_WALLET_MODE", value_enum)]
    pub wallet_mode: Option<WalletMode>,
    /// Directory into which the sidecar writes the wallet, such as `wallets/default`. Not needed with `exec`
    #[arg(long, env = "MYCELIUM_WALLET_DIR", requires = "wallet_mode")]
    pub wallet_dir: Option<PathBuf>,
    /// Name of the hotkey in --wallet-dir
    #[arg(long, env = "MYCELIUM_WALLET_HOTKEY", default_value = DEFAULTS.wallet_name)]
    pub wallet_hotkey: String,
    /// Do not let the hook give the hotkey to a missing wallet, or lead `finney` to --chain-listen
    #[arg(long, env = "MYCELIUM_WALLET_STRICT")]
    pub wallet_strict: bool,
    /// Directory into which the sidecar writes the Python hook. Not needed with `exec`
    #[arg(long, env = "MYCELIUM_HOOK_DIR", requires = "wallet_mode")]
    pub hook_dir: Option<PathBuf>,
    /// The keys
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Directory for persistent state: the journal of extrinsics, the state of the signer, and the data of the Raft
    /// group. Each sidecar needs its own directory
    #[arg(long, env = "MYCELIUM_DATA_DIR", default_value = DEFAULTS.data_dir)]
    pub data_dir: PathBuf,
    /// Directory for the snapshots of the store, if the Network has a schedule for them. Default: `snapshots` in --data-dir
    #[arg(long, env = "MYCELIUM_SNAPSHOT_DIR")]
    pub snapshot_dir: Option<PathBuf>,
    /// Directory with `tls.crt` and `tls.key`. With this certificate, etcd clients with a token can read the store at --peer-listen
    #[arg(long, env = "MYCELIUM_STORE_TLS_DIR")]
    pub store_tls_dir: Option<PathBuf>,
    /// Address of the HTTP API
    #[arg(long, env = "MYCELIUM_LISTEN", default_value = DEFAULTS.listen)]
    #[arg(default_value_if("endpoints", ArgPredicate::IsPresent, DEFAULTS.local_listen))]
    pub listen: String,
    /// Address for connections of the other validators in the group. Not used by miners
    #[arg(long, env = "MYCELIUM_PEER_LISTEN", default_value = DEFAULTS.peer_listen)]
    #[arg(default_value_if("endpoints", ArgPredicate::IsPresent, DEFAULTS.local_listen))]
    pub peer_listen: String,
    /// Number of this sidecar among those with the same hotkey in the group, 0 to 6. Each one has a copy of the store
    #[arg(long, env = "MYCELIUM_REPLICA", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u8).range(..=i64::from(sidecar_util::MemberId::REPLICA_MAX)))]
    pub replica: u8,
    /// Only keep a copy of the store, as a member of the group. The sidecar requests no lease and submits nothing, and the flags
    /// for wallet, axon and probes have no effect
    #[arg(long, env = "MYCELIUM_STANDBY")]
    pub standby: bool,
    /// Address at which programs reach the chain through this sidecar's endpoints, such as `127.0.0.1:9944`. Default: none
    #[arg(long, env = "MYCELIUM_CHAIN_LISTEN")]
    pub chain_listen: Option<String>,
    /// Unix socket of the HTTP API, for the containers of this pod
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    pub socket: PathBuf,
    /// More unix sockets of the HTTP API, separated by commas. Callers on different sockets have idempotency keys and rates
    /// of their own, also if they have the same user id
    #[arg(long, env = "MYCELIUM_CONTAINER_SOCKETS", value_delimiter = ',')]
    pub container_sockets: Vec<PathBuf>,
    /// Address of the axon gate, which verifies requests of validators and forwards them to --axon-upstream. Without
    /// this flag there is no axon gate
    #[arg(long, env = "MYCELIUM_AXON_LISTEN")]
    pub axon_listen: Option<String>,
    /// URL of the container that receives verified requests from the axon gate, such as `http://127.0.0.1:8000`
    #[arg(long, env = "MYCELIUM_AXON_UPSTREAM")]
    pub axon_upstream: Option<String>,
    /// Host and port at which a miner's program listens, such as `127.0.0.1:8091`. The status says whether it does. Default: those
    /// of --axon-upstream
    #[arg(long, env = "MYCELIUM_AXON_PROGRAM")]
    pub axon_program: Option<String>,
    /// Largest request body that the axon gate accepts, in MiB, 1 to 256. Above the default, the gate can use 16 times as much memory
    #[arg(long, env = "MYCELIUM_AXON_BODY_MAX_MIB", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub axon_body_max_mib: u16,
    /// Schemes of signed requests that the axon gate accepts, separated by commas. Default: `btauth,plain,encrypted`, and with
    /// --wallet-mode all schemes
    #[arg(long, env = "MYCELIUM_AXON_SCHEMES", value_enum, value_delimiter = ',')]
    pub axon_schemes: Vec<RequestScheme>,
    /// Maximum age of a `btauth/1` request when its body has arrived, in seconds, from 1 to 600. Requests of a Dendrite and of
    /// Epistula can be at least 120 seconds old
    #[arg(long, env = "MYCELIUM_REQUEST_AGE_MAX_S", default_value_t = DEFAULTS.request_age_max_s)]
    pub request_age_max_s: u64,
    /// Accept `btauth/1` and Epistula requests that do not name this hotkey as their receiver. Another receiver can send such a
    /// request to this one
    #[arg(long, env = "MYCELIUM_ACCEPT_UNBOUND_REQUESTS")]
    pub accept_unbound_requests: bool,
    /// Scheme of Fiber that the validators of this subnet use. The other one is rejected where a signature would be
    /// valid in both
    #[arg(long, env = "MYCELIUM_FIBER_SCHEME", value_enum, default_value_t)]
    pub fiber_scheme: FiberScheme,
    /// Seconds between two probes of the same axon. Minimum 60, unless the Network allows private addresses. 0 turns
    /// probes off
    #[arg(long, env = "MYCELIUM_PROBE_INTERVAL_S", default_value_t = DEFAULTS.probe_interval_s)]
    pub probe_interval_s: u64,
    /// Kubernetes Lease that the sidecar must hold to sign, as NAMESPACE/NAME
    #[arg(long, env = "MYCELIUM_LEASE", conflicts_with = "lease_file")]
    pub lease: Option<String>,
    /// Send no weights while the API server does not answer. By default, the last holder of --lease keeps setting them
    #[arg(long, env = "MYCELIUM_STRICT_LEASE")]
    pub strict_lease: bool,
    /// Name of the Kubernetes node. The next holder of --lease names it if this sidecar keeps setting weights
    #[arg(long, env = "MYCELIUM_MACHINE")]
    pub machine: Option<String>,
    /// File that the sidecar must lock to sign, if --lease is not set. Sidecars with the same hotkey on one machine
    /// must use the same file, and each subnet gets FILE.NETUID beside it. Default: `/var/tmp/mycelium-HOTKEY.lease`
    #[arg(long, env = "MYCELIUM_LEASE_FILE")]
    pub lease_file: Option<PathBuf>,
    /// JSON file with the signer policy: which messages and calls the sidecar signs for the containers of this pod. The
    /// sidecar applies changes of this file while it runs. Default: a safe built-in policy
    #[arg(long, env = "MYCELIUM_SIGNER_POLICY")]
    pub signer_policy: Option<PathBuf>,
    /// JSON file with settings that the sidecar applies while it runs. `axon` is the address to publish on the chain, such
    /// as "203.0.113.7:8091". `accept_foreign_before` is a block: signatures of other processes that were found before
    /// this block are accepted. The file can appear later
    #[arg(long, env = "MYCELIUM_SETTINGS")]
    pub settings: Option<PathBuf>,
    /// Deprecated: use `accept_foreign_before` in --settings, or `signer acknowledge`
    #[arg(long, env = "MYCELIUM_ACCEPT_FOREIGN_SIGNER_BEFORE", value_name = "BLOCK", hide = true)]
    pub accept_foreign_signer_before: Option<u64>,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Log filter in the syntax of `RUST_LOG`, such as `debug` or `info,sidecar=debug`
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    pub log: String,
    /// OTLP collector (gRPC) for traces, such as `http://collector:4317`. Default: no traces
    #[arg(long, env = "MYCELIUM_OTLP_ENDPOINT")]
    pub otlp_endpoint: Option<String>,
}

/// Flags for chain and subnet, which `run` and `doctor` share.
#[derive(Debug, Clone, Args)]
pub struct NetworkArgs {
    /// JSON file that describes the Network. The sidecar applies changes of this file while it runs
    #[arg(long, env = "MYCELIUM_CONFIG", default_value = DEFAULTS.config)]
    pub config: PathBuf,
    /// Chain endpoint or the name finney, test or local, instead of --config. Can be repeated. The sidecar then joins no group,
    /// and listens on a free port of 127.0.0.1 by default
    #[arg(
        long = "endpoint",
        env = "MYCELIUM_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        requires = "netuid",
        conflicts_with = "config"
    )]
    pub endpoints: Vec<Endpoint>,
    /// Subnet, with --endpoint
    #[arg(long, env = "MYCELIUM_NETUID", requires = "endpoints")]
    pub netuid: Option<u16>,
    /// Block in which the subnet was registered, with --endpoint. Accepts a new subnet that has got the netuid
    #[arg(long, env = "MYCELIUM_SUBNET_REGISTERED_AT", requires = "endpoints")]
    pub subnet_registered_at: Option<u64>,
    /// Minimum stake weight of an accepted validator, in alpha, with --endpoint. Default: 0
    #[arg(long, env = "MYCELIUM_MINIMUM_STAKE", requires = "endpoints")]
    pub minimum_stake: Option<Tao>,
    /// Accept private addresses of axons, with --endpoint. For chains that are not on the internet
    #[arg(long, env = "MYCELIUM_ALLOW_PRIVATE_ADDRESSES", requires = "endpoints")]
    pub allow_private_addresses: bool,
}

/// Flags for the keys, which `run` and `doctor` share.
#[derive(Debug, Clone, Args)]
pub struct KeyArgs {
    /// Hotkey file of a Bittensor wallet, or a development key from //Alice to //Ferdie
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE", default_value = DEFAULTS.hotkey_file)]
    pub hotkey_file: PathBuf,
    /// File with the password of an encrypted hotkey file. Decryption takes a few seconds and 512 MiB of memory
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    pub hotkey_password_file: Option<PathBuf>,
    /// SS58 address of the hotkey, if the hotkey stays on another machine
    #[arg(long, env = "MYCELIUM_HOTKEY")]
    pub hotkey: Option<String>,
    /// Address of a remote signer that holds the hotkey, as HOST:PORT. Start it with `mycelium-sidecar signer serve`
    #[arg(long, env = "MYCELIUM_REMOTE_SIGNER", requires_all = ["hotkey", "remote_signer_id", "identity_file"])]
    pub remote_signer: Option<String>,
    /// Public id of the remote signer, which `signer serve` prints
    #[arg(long, env = "MYCELIUM_REMOTE_SIGNER_ID")]
    pub remote_signer_id: Option<String>,
    /// Signature algorithm of the hotkey in the remote signer
    #[arg(long, env = "MYCELIUM_HOTKEY_SCHEME", value_enum, default_value_t)]
    pub hotkey_scheme: HotkeyScheme,
    /// TLS key that proves to the remote signer who connects. Create it with `mycelium-sidecar signer identity`
    #[arg(long, env = "MYCELIUM_IDENTITY_FILE")]
    pub identity_file: Option<PathBuf>,
    /// Key file of an account that submits extrinsics for the hotkey
    #[arg(long, env = "MYCELIUM_DELEGATE_KEY_FILE", requires = "hotkey")]
    pub delegate_key_file: Option<PathBuf>,
    /// Permission that the hotkey has given to this account with `mycelium-sidecar signer grant`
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
    /// Weight delegate: sets the weights of one subnet. Needs a chain with spec version 494 or later
    #[default]
    Weights,
    /// Proxy: makes the calls that the type of the proxy allows
    Proxy,
}

/// Values of `--axon-schemes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RequestScheme {
    /// `btauth/1` of the Bittensor SDK
    Btauth,
    /// Requests of Fiber without encryption
    Plain,
    /// Requests of Fiber with an encrypted body
    Encrypted,
    /// Requests of the `Dendrite` in the Bittensor SDK 9 and 10
    Dendrite,
    /// Requests with the headers of Epistula, version 2
    Epistula,
}

/// Values of `--wallet-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WalletMode {
    /// The wallet is public. The sidecar signs the program's messages and submits its calls
    Sidecar,
    /// The program has the hotkey. The sidecar submits nothing
    Mounted,
}

/// Values of `--fiber-scheme`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum FiberScheme {
    /// Requests without encryption
    #[default]
    Plain,
    /// Requests with an encrypted body
    Encrypted,
}

/// [`NodeKind`] as a value of the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Validator: joins the Raft group
    Validator,
    /// Miner: does not join the Raft group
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
