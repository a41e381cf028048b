//! The command line. Each command has a file with its arguments and its output.
//!
//! `client` and `output` have what the commands share that query a running sidecar.

mod author;
mod can_i;
mod client;
mod consensus;
mod doctor;
mod exec;
mod gateway;
mod idle;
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

use clap::{Parser, Subcommand};

use crate::args::RunArgs;
use crate::http;
use client::ClientArgs;
use snapshot::SnapshotCommand;

/// Sidecar for the validators and miners of a Bittensor subnet
#[derive(Debug, Parser)]
#[command(name = "mycelium-sidecar", version = sidecar_util::version::text())]
pub(crate) struct Cli {
    /// Command (default: `run`)
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the command line. `run` is the command if there is none.
    ///
    /// # Errors
    /// The help, or an invalid argument.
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
        Self::try_parse_from(arguments)
    }
}

/// Commands of the program.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Command {
    /// Run the sidecar
    Run(RunArgs),
    /// Run an unmodified Python program with a public wallet. The sidecar signs its messages and submits its calls
    ///
    /// The sidecar must run with `--wallet-mode sidecar`. The command replaces this process, so it gets all signals and gives
    /// the exit code.
    Exec(exec::ExecArgs),
    /// Check whether Mycelium can set this hotkey's weights, without changing the chain. The exit code is 2 if a check fails or
    /// cannot run
    ///
    /// Your present validator can keep running. The command takes no lease, submits nothing, and signs only extrinsics that have
    /// already expired.
    Doctor(doctor::DoctorArgs),
    /// Check a hotkey's weights, vtrust and emissions on all its subnets. It needs neither a key nor a running sidecar
    Subnets(subnets::SubnetsArgs),
    /// Print the weights of all validators of a subnet as JSON. It needs neither a key nor a running sidecar
    SubnetWeights(subnet_weights::SubnetWeightsArgs),
    /// Check whether a hotkey is a validator with sufficient stake. The exit code is 2 if it is not
    Verify(verify::VerifyArgs),
    /// List the validators and miners of the subnet
    Nodes(nodes::NodesArgs),
    /// Show the weights that validators set
    Weights(weights::WeightsArgs),
    /// Show the status of the sidecar, its node, its chain and its group
    Status(ClientArgs),
    /// List the weights, axons and commitments that the sidecar submitted, or show one of them
    Submissions(submissions::SubmissionsArgs),
    /// Show who votes, campaigns first and leads in the group of validators, and why the leadership last changed
    Consensus(ClientArgs),
    /// Explain whether a hotkey may use a key of the store. The exit code is 2 if it may not
    CanI(can_i::CanIArgs),
    /// Show who has written a value of the store, and check the proof. The exit code is 2 if nothing proves the author
    Author(author::AuthorArgs),
    /// Manage the signer
    #[command(subcommand)]
    Signer(signer::SignerCommand),
    /// Print changes of the registry and new blocks until interrupted
    Watch(ClientArgs),
    /// Run a store of its own, with the API of etcd. It needs no chain and no hotkey
    ///
    /// The store is in memory: it is empty after a restart. Without --access-file, everybody who can reach the address may read
    /// and change all keys. Connect with `etcdctl --endpoints=ADDRESS` or any client of etcd 3.
    Store(store::StoreArgs),
    /// Run a JSON-RPC gateway through which many programs share the endpoints of one chain. It needs no hotkey
    ///
    /// The gateway answers what it can from memory, keeps to the rate limit of the endpoint, and sends submissions first. Everybody
    /// who can reach the address may use it.
    Gateway(gateway::GatewayArgs),
    /// Save the keys of a store as a snapshot, or restore them
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Copy the directory of the program to the other replicas through the store, or to an archive
    #[command(subcommand)]
    State(state::StateCommand),
    /// Do nothing until SIGTERM or SIGINT, then exit with code 0. Takes the place of the program in the pod of a standby
    Idle,
    /// Print the `OpenAPI` description of the HTTP API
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
