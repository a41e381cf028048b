//! The command line as text. [`crate::config`] checks the values.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{Args, Parser, Subcommand, ValueEnum};
use sidecar_util::config::Member;
use sidecar_util::http::NodeKind;
use sidecar_util::{Endpoint, Tao};

use crate::config::{DEFAULTS, validator};
use crate::store::standalone::StoreAddress;
use crate::telemetry::LogFormat;

/// Sidecar for the validators and miners of a Bittensor subnet
#[derive(Debug, Parser)]
#[command(name = "mycelium-sidecar", version)]
pub struct Cli {
    /// Command (default: `run`)
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Parses the command line. `run` is the command if there is none.
    ///
    /// # Errors
    /// The help, or an invalid argument.
    pub fn of(arguments: impl IntoIterator<Item: Into<OsString>>) -> Result<Self, clap::Error> {
        const GENERAL: [&str; 4] = ["-h", "--help", "-V", "--version"];
        let mut arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        // If the flags of `run` were also flags of the program, their environment variables would apply to all commands.
        let has_command = arguments
            .get(1)
            .and_then(|first| first.to_str())
            .is_some_and(|first| !first.starts_with('-') || GENERAL.contains(&first));
        if !has_command {
            arguments.insert(arguments.len().min(1), "run".into());
        }
        Self::try_parse_from(arguments)
    }
}

/// Commands of the program.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub enum Command {
    /// Run the sidecar
    Run(RunArgs),
    /// Run an unmodified Python program with a public wallet. The sidecar signs its messages and submits its calls
    ///
    /// The sidecar must run with `--wallet-mode sidecar`. The command replaces this process, so it gets all signals and gives
    /// the exit code.
    Exec(ExecArgs),
    /// Check whether a hotkey is a validator with sufficient stake. The exit code is 2 if it is not
    Verify(VerifyArgs),
    /// List the validators and miners of the subnet
    Nodes(NodesArgs),
    /// Show the weights that validators set
    Weights(WeightsArgs),
    /// Show the status of the sidecar, its node, its chain and its group
    Status(ClientArgs),
    /// List the weights, axons and commitments that the sidecar submitted, or show one of them
    Submissions(SubmissionsArgs),
    /// Show who votes, campaigns first and leads in the group of validators, and why the leadership last changed
    Consensus(ClientArgs),
    /// Explain whether a hotkey may use a key of the store. The exit code is 2 if it may not
    CanI(CanIArgs),
    /// Show who has written a value of the store, and check the proof. The exit code is 2 if nothing proves the author
    Author(AuthorArgs),
    /// Manage the signer
    #[command(subcommand)]
    Signer(SignerCommand),
    /// Print changes of the registry and new blocks until interrupted
    Watch(ClientArgs),
    /// Run a store of its own, with the API of etcd. It needs no chain and no hotkey
    ///
    /// The store is in memory: it is empty after a restart. Without --access-file, everybody who can reach the address may read
    /// and change all keys. Connect with `etcdctl --endpoints=ADDRESS` or any client of etcd 3.
    Store(StoreArgs),
    /// Restore the keys of a store from a snapshot
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Print the `OpenAPI` description of the HTTP API
    Openapi,
}

/// Arguments of `exec`.
#[derive(Debug, Clone, Args)]
pub struct ExecArgs {
    /// Unix socket of the sidecar
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    pub socket: PathBuf,
    /// Name of the wallet that the program opens
    #[arg(long, env = "BT_WALLET_NAME", default_value = DEFAULTS.wallet_name)]
    pub wallet_name: String,
    /// Name of the hotkey in that wallet
    #[arg(long, env = "BT_WALLET_HOTKEY", default_value = DEFAULTS.wallet_name)]
    pub wallet_hotkey: String,
    /// Directory for the wallet, for programs that ignore `BT_WALLET_PATH`. An existing wallet is never overwritten. Default: a
    /// directory in `~/.local/state/mycelium`
    #[arg(long)]
    pub wallet_path: Option<PathBuf>,
    /// Seconds to wait until the sidecar runs and has read the chain
    #[arg(long, default_value_t = DEFAULTS.exec_wait_s)]
    pub wait_s: u64,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true)]
    pub command: Vec<OsString>,
}

/// Connection to a running sidecar, and format of the output.
#[derive(Debug, Clone, Args)]
pub struct ClientArgs {
    /// Unix socket of the sidecar
    #[arg(long, env = "MYCELIUM_SOCKET", default_value = DEFAULTS.socket)]
    pub socket: PathBuf,
    /// URL of the sidecar's HTTP API, to use instead of the socket, such as `http://127.0.0.1:9100`
    #[arg(long, env = "MYCELIUM_URL")]
    pub url: Option<String>,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    pub output: Output,
}

/// Output formats of the client commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Output {
    /// Table
    #[default]
    Table,
    /// Table with more columns
    Wide,
    /// JSON, as the HTTP API returns it
    Json,
}

/// Arguments of `verify`.
#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// SS58 address of the hotkey
    pub hotkey: String,
    /// Connection to the sidecar.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Arguments of `nodes`: the parameters of `GET /v1/nodes`, which the sidecar checks.
#[derive(Debug, Clone, Args)]
pub struct NodesArgs {
    /// Only nodes of this kind: validator, miner
    #[arg(long)]
    pub kind: Option<String>,
    /// Only nodes in this state: `discovered`, `verified`, `active`, `inactive`, `below_stake`
    #[arg(long)]
    pub state: Option<String>,
    /// Minimum stake weight, in alpha
    #[arg(long)]
    pub min_stake: Option<String>,
    /// Maximum stake weight, in alpha
    #[arg(long)]
    pub max_stake: Option<String>,
    /// Only nodes with a validator permit (true) or without one (false)
    #[arg(long)]
    pub permit: Option<String>,
    /// Minimum vtrust, from 0 to 1
    #[arg(long)]
    pub min_vtrust: Option<String>,
    /// Maximum vtrust, from 0 to 1
    #[arg(long)]
    pub max_vtrust: Option<String>,
    /// Removed: use --min-vtrust
    #[arg(long, hide = true)]
    pub min_trust: Option<String>,
    /// Removed: use --max-vtrust
    #[arg(long, hide = true)]
    pub max_trust: Option<String>,
    /// Minimum incentive, from 0 to 1
    #[arg(long)]
    pub min_incentive: Option<String>,
    /// Maximum incentive, from 0 to 1
    #[arg(long)]
    pub max_incentive: Option<String>,
    /// Only nodes whose weights are recent enough to count (true) or too old (false)
    #[arg(long)]
    pub active: Option<String>,
    /// Only nodes whose axon accepted a connection at the last probe (true) or did not (false)
    #[arg(long)]
    pub reachable: Option<String>,
    /// Only nodes of this coldkey
    #[arg(long)]
    pub coldkey: Option<String>,
    /// Only these hotkeys, separated by commas
    #[arg(long)]
    pub hotkey: Option<String>,
    /// Only these UIDs, separated by commas
    #[arg(long)]
    pub uid: Option<String>,
    /// Only nodes that set weights in the last N blocks
    #[arg(long, value_name = "N")]
    pub updated_within: Option<String>,
    /// Sort key: uid, stake, incentive, vtrust. Default: uid
    #[arg(long)]
    pub sort: Option<String>,
    /// Sort in descending order
    #[arg(long)]
    pub desc: bool,
    /// Maximum number of nodes. Default: all
    #[arg(long)]
    pub limit: Option<usize>,
    /// Connection to the sidecar.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Arguments of `weights`.
#[derive(Debug, Clone, Args)]
pub struct WeightsArgs {
    /// Only the weights that this UID set
    #[arg(long)]
    pub uid: Option<String>,
    /// Mechanism of the subnet. Default: 0
    #[arg(long)]
    pub mechanism: Option<String>,
    /// Block number. Default: the last final block
    #[arg(long)]
    pub block: Option<String>,
    /// Connection to the sidecar.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Arguments of `can-i`.
#[derive(Debug, Clone, Args)]
pub struct CanIArgs {
    /// What the hotkey wants to do: read, write
    pub action: String,
    /// The key
    pub key: String,
    /// SS58 address of the hotkey. Default: the hotkey of the sidecar
    #[arg(long = "as", value_name = "HOTKEY")]
    pub caller: Option<String>,
    /// Check all keys that start with KEY
    #[arg(long)]
    pub prefix: bool,
    /// Connection to the sidecar.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Arguments of `author`.
#[derive(Debug, Clone, Args)]
pub struct AuthorArgs {
    /// The key
    #[arg(required_unless_present = "file")]
    pub key: Option<String>,
    /// Check the file with the output of `author KEY -o json`, or `-` for the standard input. This needs no sidecar
    #[arg(long, conflicts_with = "key")]
    pub file: Option<PathBuf>,
    /// Connection to the sidecar.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Arguments of `store`.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct StoreArgs {
    /// Command of `store`. Without one, a store starts.
    #[command(subcommand)]
    pub command: Option<StoreCommand>,
    /// Address to listen on: a unix socket for this user and group, or a loopback address such as `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE_LISTEN", default_value = DEFAULTS.store_listen)]
    pub listen: StoreAddress,
    /// JSON file with roles and users. With this file, users may do only what their role allows. Default: everybody may do
    /// everything
    #[arg(long, env = "MYCELIUM_STORE_ACCESS_FILE")]
    pub access_file: Option<PathBuf>,
    /// Size of keys, values and history at which the store refuses new values, in MiB
    #[arg(long, env = "MYCELIUM_STORE_QUOTA_MIB", default_value_t = DEFAULTS.store_quota_mib)]
    pub quota_mib: u64,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Log filter in the syntax of `RUST_LOG`
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    pub log: String,
}

/// Commands of `store`.
#[derive(Debug, Clone, Subcommand)]
pub enum StoreCommand {
    /// Use the store of a group of validators, with the rights of a hotkey
    ///
    /// The clients on this machine connect to --listen, and need neither a key nor a certificate. If a validator fails, another one
    /// takes over.
    Connect(ConnectArgs),
    /// Print a token with which any etcd client can read the store of a group, with the rights of a hotkey
    ///
    /// The client uses the SS58 address of the hotkey as its user, and the token as its password. This command needs no network.
    Token(TokenArgs),
}

/// A hotkey that uses the store of a group.
#[derive(Debug, Clone, Args)]
pub struct StoreCallerArgs {
    /// Id of the group: `status.group.clusterId` of the Network
    #[arg(long, env = "MYCELIUM_STORE_GROUP")]
    pub group: String,
    /// Hotkey file of a Bittensor wallet
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE")]
    pub hotkey_file: PathBuf,
    /// File with the password of an encrypted hotkey file
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    pub hotkey_password_file: Option<PathBuf>,
}

/// Arguments of `store token`.
#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// The group and the hotkey.
    #[command(flatten)]
    pub caller: StoreCallerArgs,
    /// Hours until the token expires, at most 720
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u64).range(1..=sidecar_store::token::HOURS_MAX))]
    pub hours: u64,
}

/// Arguments of `store connect`.
#[derive(Debug, Clone, Args)]
pub struct ConnectArgs {
    /// The group and the hotkey.
    #[command(flatten)]
    pub caller: StoreCallerArgs,
    /// Validator of the group, as HOTKEY@HOST:PORT. Other hotkeys at this address are rejected. Can be repeated
    #[arg(long = "validator", env = "MYCELIUM_STORE_VALIDATORS", value_delimiter = ',', required = true, value_parser = validator)]
    pub validators: Vec<Member>,
    /// Address to listen on: a unix socket for this user and group, or a loopback address such as `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE_LISTEN", default_value = DEFAULTS.store_listen)]
    pub listen: StoreAddress,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Log filter in the syntax of `RUST_LOG`
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    pub log: String,
}

/// Commands of `snapshot`.
#[derive(Debug, Clone, Subcommand)]
pub enum SnapshotCommand {
    /// Add all keys of a snapshot to an empty store, with their history and their leases
    Restore(RestoreArgs),
}

/// Arguments of `snapshot restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// Scheduled snapshot, or a file of `etcdctl snapshot save`, or `-` for the standard input
    pub file: PathBuf,
    /// Address of the store: a unix socket, or a URL such as `http://127.0.0.1:2379`
    #[arg(long, env = "MYCELIUM_STORE", default_value = DEFAULTS.store_listen)]
    pub endpoint: String,
}

/// Commands of `signer`.
#[derive(Debug, Clone, Subcommand)]
pub enum SignerCommand {
    /// Continue to sign after another process signed with this hotkey. Stop that process first
    Acknowledge(AcknowledgeArgs),
    /// Hold a hotkey on this machine and sign for sidecars on other machines
    Serve(ServeArgs),
    /// Print the public id of a TLS key for the connection to a remote signer. Create the file if it does not exist
    Identity(IdentityArgs),
    /// Allow another account to submit extrinsics for a hotkey. Run this command where the hotkey is
    Grant(GrantArgs),
}

/// Arguments of `signer serve`.
#[derive(Debug, Clone, Args)]
pub struct ServeArgs {
    /// Hotkey file of a Bittensor wallet
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE")]
    pub hotkey_file: PathBuf,
    /// File with the password of an encrypted hotkey file
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    pub hotkey_password_file: Option<PathBuf>,
    /// TLS key of this signer. The file is created if it does not exist
    #[arg(long, env = "MYCELIUM_IDENTITY_FILE")]
    pub identity_file: PathBuf,
    /// Address to listen on
    #[arg(long, env = "MYCELIUM_SIGNER_LISTEN", default_value = "0.0.0.0:9102")]
    pub listen: String,
    /// Sidecar that may connect, as NAME=ID. `mycelium-sidecar signer identity` prints the id. Can be repeated
    #[arg(long = "client", env = "MYCELIUM_SIGNER_CLIENTS", value_delimiter = ',', required = true)]
    pub clients: Vec<String>,
    /// Chain endpoint from which the signer learns what an extrinsic does. Without it, the signer signs no extrinsics
    #[arg(long, env = "MYCELIUM_SIGNER_ENDPOINT")]
    pub endpoint: Option<Endpoint>,
    /// Subnet of the calls that are signed. Can be repeated. Default: all
    #[arg(long = "netuid", env = "MYCELIUM_SIGNER_NETUIDS", value_delimiter = ',')]
    pub netuids: Vec<u16>,
    /// JSON file with the signer policy, as for `run`
    #[arg(long, env = "MYCELIUM_SIGNER_POLICY")]
    pub signer_policy: Option<PathBuf>,
    /// With `sidecar`, also sign the messages and calls of programs with a wallet
    #[arg(long, env = "MYCELIUM_WALLET_MODE", value_enum)]
    pub wallet_mode: Option<WalletMode>,
    /// Log format
    #[arg(long, env = "MYCELIUM_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Log filter in the syntax of `RUST_LOG`
    #[arg(long, env = "MYCELIUM_LOG", default_value = DEFAULTS.log)]
    pub log: String,
}

/// Arguments of `signer identity`.
#[derive(Debug, Clone, Args)]
pub struct IdentityArgs {
    /// File of the TLS key
    pub file: PathBuf,
}

/// Arguments of `signer grant`.
#[derive(Debug, Clone, Args)]
pub struct GrantArgs {
    /// SS58 address of the account
    pub delegate: String,
    /// Hotkey file of a Bittensor wallet
    #[arg(long, env = "MYCELIUM_HOTKEY_FILE")]
    pub hotkey_file: PathBuf,
    /// File with the password of an encrypted hotkey file
    #[arg(long, env = "MYCELIUM_HOTKEY_PASSWORD_FILE")]
    pub hotkey_password_file: Option<PathBuf>,
    /// Chain endpoint, such as `wss://entrypoint-finney.opentensor.ai:443`
    #[arg(long)]
    pub endpoint: Endpoint,
    /// Subnet on which the account becomes the weight delegate
    #[arg(long, required_unless_present = "proxy_type")]
    pub netuid: Option<u16>,
    /// Mechanism of the subnet
    #[arg(long, default_value_t = 0)]
    pub mechanism: u8,
    /// Make the account a proxy of this type instead, such as `Weights` or `Validate`. The chain reserves a deposit on
    /// the hotkey's account
    #[arg(long, conflicts_with_all = ["netuid", "mechanism"])]
    pub proxy_type: Option<String>,
    /// End the permission
    #[arg(long)]
    pub revoke: bool,
}

/// Arguments of `signer acknowledge`.
#[derive(Debug, Clone, Args)]
pub struct AcknowledgeArgs {
    /// Accept only signatures that were found before this block. Default: all
    #[arg(long, value_name = "BLOCK")]
    pub before_block: Option<u64>,
    /// Connection to the sidecar.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Arguments of `submissions`.
#[derive(Debug, Clone, Args)]
pub struct SubmissionsArgs {
    /// Idempotency key of one submission
    pub key: Option<String>,
    /// Connection to the sidecar.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Flags of `run`. Each flag has an environment variable.
#[derive(Debug, Clone, Args)]
pub struct RunArgs {
    /// Kind of node. Only validators join the Raft group
    #[arg(long, env = "MYCELIUM_KIND", value_enum)]
    pub kind: Kind,
    /// JSON file that describes the Network. The sidecar applies changes of this file while it runs
    #[arg(long, env = "MYCELIUM_CONFIG", default_value = DEFAULTS.config)]
    pub config: PathBuf,
    /// Chain endpoint, instead of --config. Can be repeated. The sidecar then joins no group, and listens on a free port of
    /// 127.0.0.1 by default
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
    /// Minimum stake weight of an accepted validator, in alpha, with --endpoint. Default: 0
    #[arg(long, env = "MYCELIUM_MINIMUM_STAKE", requires = "endpoints")]
    pub minimum_stake: Option<Tao>,
    /// Accept private addresses of axons, with --endpoint. For chains that are not on the internet
    #[arg(long, env = "MYCELIUM_ALLOW_PRIVATE_ADDRESSES", requires = "endpoints")]
    pub allow_private_addresses: bool,
    /// Serve a program that expects a Bittensor wallet. Default: the sidecar signs only what its API creates
    #[arg(long, env = "MYCELIUM_WALLET_MODE", value_enum)]
    pub wallet_mode: Option<WalletMode>,
    /// Directory into which the sidecar writes the wallet, such as `wallets/default`. Not needed with `exec`
    #[arg(long, env = "MYCELIUM_WALLET_DIR", requires = "wallet_mode")]
    pub wallet_dir: Option<PathBuf>,
    /// Name of the hotkey in --wallet-dir
    #[arg(long, env = "MYCELIUM_WALLET_HOTKEY", default_value = DEFAULTS.wallet_name)]
    pub wallet_hotkey: String,
    /// Directory into which the sidecar writes the Python hook. Not needed with `exec`
    #[arg(long, env = "MYCELIUM_HOOK_DIR", requires = "wallet_mode")]
    pub hook_dir: Option<PathBuf>,
    /// Hotkey file of a Bittensor wallet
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
    /// Key file of an account that submits extrinsics for the hotkey. Each sidecar needs its own account
    #[arg(long, env = "MYCELIUM_DELEGATE_KEY_FILE", requires = "hotkey")]
    pub delegate_key_file: Option<PathBuf>,
    /// Permission that the hotkey has given to this account with `mycelium-sidecar signer grant`
    #[arg(long, env = "MYCELIUM_DELEGATE_GRANT", value_enum, default_value_t)]
    pub delegate_grant: DelegateGrant,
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
    /// File that the sidecar must lock to sign, if --lease is not set. Sidecars with the same hotkey on one machine
    /// must use the same file. Default: `/var/tmp/mycelium-HOTKEY.lease`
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

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn run_is_the_default_command() {
        let bare = Cli::of(["mycelium-sidecar", "--kind=miner"]).unwrap();
        let named = Cli::of(["mycelium-sidecar", "run", "--kind=miner"]).unwrap();
        assert!(matches!(bare.command, Command::Run(_)));
        assert_eq!(format!("{bare:?}"), format!("{named:?}"));
        assert!(Cli::of(["mycelium-sidecar"]).unwrap_err().to_string().contains("--kind"));
        assert!(Cli::of(["mycelium-sidecar", "--help"]).unwrap_err().to_string().contains("Commands:"));
    }
}
