//! The command-line interface. Each command has a file with its arguments and its output.
//!
//! `client` and `output` contain the shared code for commands that query a running sidecar. `help` groups the commands
//! in `--help`, which omits those that only the operator and the plugin call.

mod author;
mod can_i;
mod client;
mod consensus;
mod doctor;
mod exec;
mod gateway;
mod help;
mod idle;
mod logs;
mod nodes;
mod output;
mod run;
mod runtime;
mod signer;
mod snapshot;
mod state;
mod status;
mod store;
mod submissions;
mod subnet_weights;
mod subnets;
mod verify;
mod watch;
mod weights;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::args::RunArgs;
use crate::http;
use client::ClientArgs;
use snapshot::SnapshotCommand;

/// Signing and chain access for Bittensor validators and miners
#[derive(Debug, Parser)]
#[command(name = "mycelium-sidecar", version = sidecar_util::version::text())]
pub(crate) struct Cli {
    /// Command (default: `run`)
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the command line, defaulting to `run` if it names no command.
    ///
    /// # Errors
    /// An argument is invalid, or the user asked for the help or the version, which clap also returns as errors.
    pub(crate) fn of(arguments: impl IntoIterator<Item: Into<OsString>>) -> Result<Self, clap::Error> {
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
        let mut root = help::with_command_groups(Self::command());
        let matches = root.try_get_matches_from_mut(arguments)?;
        Self::from_arg_matches(&matches).map_err(|error| error.format(&mut root))
    }
}

/// Commands of the program.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Command {
    /// Run the sidecar (the default command)
    #[command(after_help = "Examples:
  # Sign for a validator on mainnet subnet 7, without Kubernetes
  mycelium-sidecar run --kind validator --wallet-mode sidecar --endpoint finney --netuid 7 \\
    --hotkey-file ~/.bittensor/wallets/my-wallet/hotkeys/my-hotkey --data-dir ./data --socket ./sidecar.sock")]
    Run(RunArgs),
    /// Run an unmodified Python validator or miner without giving it the hotkey
    ///
    /// COMMAND receives a wallet that contains only public keys. The sidecar signs its messages and submits its calls,
    /// and must be running with `--wallet-mode sidecar`. COMMAND replaces this process, so it receives all signals and
    /// determines the exit code.
    #[command(after_help = "Examples:
  # Start a validator that signs through a running sidecar
  mycelium-sidecar exec --socket ./sidecar.sock -- python3 neurons/validator.py --netuid 7")]
    Exec(exec::ExecArgs),
    /// Check whether Mycelium can set weights with a hotkey
    ///
    /// The checks do not change anything on the chain, so your existing validator can keep running. The command does
    /// not take the lease or submit anything, and only signs extrinsics that have already expired. Exits with code 2 if
    /// a check fails or cannot run.
    #[command(after_help = "Examples:
  # Check a hotkey on mainnet subnet 7
  mycelium-sidecar doctor --endpoint finney --netuid 7 --hotkey-file ~/.bittensor/wallets/my-wallet/hotkeys/my-hotkey")]
    Doctor(doctor::DoctorArgs),
    /// Check a hotkey's health: its weights, vtrust and emissions on all of its subnets
    ///
    /// Does not require a private key or a running sidecar.
    Subnets(subnets::SubnetsArgs),
    /// Print the weights of every validator on a subnet as JSON
    ///
    /// Does not require a private key or a running sidecar.
    #[command(hide = true)]
    SubnetWeights(subnet_weights::SubnetWeightsArgs),
    /// Check whether a hotkey is a validator with sufficient stake
    ///
    /// Exits with code 2 if it is not.
    Verify(verify::VerifyArgs),
    /// List the subnet's validators and miners
    #[command(after_help = "Examples:
  # List the ten validators with the most stake
  mycelium-sidecar nodes --kind validator --sort stake --desc --limit 10")]
    Nodes(nodes::NodesArgs),
    /// Show the weights set by the subnet's validators
    Weights(weights::WeightsArgs),
    /// Show the status of the sidecar, its validator or miner, the chain and the Raft group
    Status(ClientArgs),
    /// List submitted weights, axons and commitments, or show a single submission
    Submissions(submissions::SubmissionsArgs),
    /// Show the Raft group's leader, voters and election order, and why the leader last changed
    Consensus(ClientArgs),
    /// Check whether a hotkey has permission to access a store key
    ///
    /// Explains the decision, and exits with code 2 if access is denied.
    CanI(can_i::CanIArgs),
    /// Show who wrote a value in the store, and verify the proof
    ///
    /// Exits with code 2 if the author cannot be proven.
    Author(author::AuthorArgs),
    /// Manage signing, remote signers and delegate accounts
    #[command(subcommand)]
    Signer(signer::SignerCommand),
    /// Stream new blocks and changes to the subnet's validators and miners
    Watch(ClientArgs),
    /// Run a standalone etcd-compatible store, or access a validator group's store
    ///
    /// Without a subcommand, runs a standalone store, which does not need a chain or a hotkey. Connect with
    /// `etcdctl --endpoints=ADDRESS` or any etcd 3 client.
    ///
    /// The data is held in memory and is lost on restart. Without --access-file, anyone who can reach the address can
    /// read and modify all keys.
    Store(store::StoreArgs),
    /// Run a JSON-RPC gateway that lets many clients share chain endpoints
    ///
    /// The gateway serves one chain and does not need a hotkey. It answers from its cache where possible, respects each
    /// endpoint's rate limit, and gives priority to submissions. Anyone who can reach the listen address can use the
    /// gateway.
    #[command(after_help = "Examples:
  # Share the public mainnet endpoint at 127.0.0.1:9944
  mycelium-sidecar gateway --endpoint wss://entrypoint-finney.opentensor.ai:443")]
    Gateway(gateway::GatewayArgs),
    /// Save or restore a store snapshot
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Save and restore checkpoints of a validator's or miner's data directory
    #[command(subcommand)]
    State(state::StateCommand),
    /// Print records of the log archive
    #[command(hide = true)]
    Logs(logs::LogsArgs),
    /// Wait for SIGTERM or SIGINT, then exit with code 0
    ///
    /// Standby pods run this command as a placeholder for the subnet's code.
    #[command(hide = true)]
    Idle,
    /// Print the `OpenAPI` specification of the HTTP API
    Openapi,
}

/// Runs a command.
pub(crate) fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Exec(args) => return block_on(exec::prepare(&args)).map(exec::replace),
        Command::Doctor(args) => return block_on(Box::pin(doctor::run(&args))),
        Command::Verify(args) => return block_on(verify::run(&args)),
        Command::CanI(args) => return block_on(can_i::run(&args)),
        Command::Author(args) => return block_on(author::run(&args)),
        Command::Run(args) => run::run(&args)?,
        Command::SubnetWeights(args) => block_on(Box::pin(subnet_weights::run(&args)))?,
        Command::Subnets(args) => return block_on(Box::pin(subnets::run(&args))),
        Command::Nodes(args) => block_on(nodes::run(&args))?,
        Command::Weights(args) => block_on(weights::run(&args))?,
        Command::Status(args) => block_on(status::run(&args))?,
        Command::Submissions(args) => block_on(submissions::run(&args))?,
        Command::Consensus(args) => block_on(consensus::run(&args))?,
        Command::Signer(command) => block_on(signer::run(command))?,
        Command::Watch(args) => block_on(watch::run(&args))?,
        Command::Store(args) => store::run(&args)?,
        Command::Gateway(args) => gateway::run(&args)?,
        Command::Snapshot(command) => block_on(snapshot::run(command))?,
        Command::State(command) => block_on(state::run(command))?,
        Command::Logs(args) => logs::run(&args)?,
        Command::Idle => block_on(idle::run())?,
        Command::Openapi => client::show(http::description())?,
    }
    Ok(ExitCode::SUCCESS)
}

fn block_on<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    runtime::client()?.block_on(command)
}

#[cfg(test)]
mod tests {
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
