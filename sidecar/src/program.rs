//! The program: its commands, its runtime, and the limits of its process.
//!
//! This is not in `main.rs`, because async code is compiled in the crate that polls it: the sidecar would be compiled twice.

use std::io::Write as _;
use std::process::ExitCode;
use std::thread::available_parallelism;

use rustix::process::{DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit};
use tokio::runtime::{Builder, Runtime};

use crate::args::{Cli, Command, RunArgs, ServeArgs, SignerCommand, StoreArgs, StoreCommand};
use crate::cli::exec;
use crate::config::Config;
use crate::signer::keys::Keys;
use crate::store::{remote, standalone};
use crate::telemetry::{self, Traces};
use crate::{cli, http, run, signer};

/// The sidecar needs little CPU time. One thread per core would only cost memory on a large machine.
const WORKER_THREADS_MAX: usize = 4;

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let cli = Cli::of(std::env::args_os()).unwrap_or_else(|error| error.exit());
    // `exec` has no key, and its command would inherit the limit.
    if !matches!(cli.command, Command::Exec(_)) {
        forbid_core_dumps();
    }
    let outcome = match cli.command {
        Command::Run(args) => start(&args).map(|()| ExitCode::SUCCESS),
        Command::Exec(args) => {
            client_runtime().and_then(|runtime| runtime.block_on(exec::prepare(&args))).map(exec::replace)
        }
        Command::Signer(SignerCommand::Serve(args)) => serve_signer(&args).map(|()| ExitCode::SUCCESS),
        Command::Store(args) => run_store(&args).map(|()| ExitCode::SUCCESS),
        Command::Openapi => print(http::description()).map(|()| ExitCode::SUCCESS),
        command => client_runtime().and_then(|runtime| runtime.block_on(cli::run(command))),
    };
    outcome.unwrap_or_else(|error| {
        // One line only: the kubelet reports the last line of a container that ended.
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn start(args: &RunArgs) -> anyhow::Result<()> {
    raise_file_limit();
    let config = Config::try_from(args)?;
    let keys = Keys::open(&config)?;
    let runtime = server_runtime()?;
    let traces = args.otlp_endpoint.as_ref().map(|endpoint| {
        Ok::<_, anyhow::Error>(Traces {
            endpoint: endpoint.clone(),
            hotkey: keys.hotkey(),
            netuid: run::netuid(&config)?,
        })
    });
    let traces = traces.transpose()?;
    let _telemetry = {
        let _within = runtime.enter();
        telemetry::start(args.log_format, &args.log, traces.as_ref())?
    };
    runtime.block_on(run::run(config, keys))
}

fn run_store(args: &StoreArgs) -> anyhow::Result<()> {
    raise_file_limit();
    match &args.command {
        Some(StoreCommand::Token(args)) => print(&format!("{}\n", remote::token(args)?)),
        Some(StoreCommand::Connect(args)) => {
            let _telemetry = telemetry::start(args.log_format, &args.log, None)?;
            server_runtime()?.block_on(remote::run_command(args))
        }
        None => {
            let _telemetry = telemetry::start(args.log_format, &args.log, None)?;
            server_runtime()?.block_on(standalone::run(args))
        }
    }
}

fn serve_signer(args: &ServeArgs) -> anyhow::Result<()> {
    let _telemetry = telemetry::start(args.log_format, &args.log, None)?;
    client_runtime()?.block_on(signer::serve_signer(args))
}

/// A core dump would contain the hotkey. Other processes of the same user cannot read the memory of this process either.
fn forbid_core_dumps() {
    // Both can only fail on systems that have no core dumps.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
}

/// Each connection needs a file descriptor, and the two listeners accept up to 1024 connections each. The default limit
/// of many machines is 1024.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    // If this fails, the listeners pause when no file descriptor is left. That is no reason to stop.
    let _ = setrlimit(Resource::Nofile, raised);
}

fn server_runtime() -> anyhow::Result<Runtime> {
    let threads = available_parallelism().map_or(1, usize::from).min(WORKER_THREADS_MAX);
    Ok(Builder::new_multi_thread().worker_threads(threads).enable_all().build()?)
}

/// Runtime for a client command.
fn client_runtime() -> anyhow::Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

fn print(text: &str) -> anyhow::Result<()> {
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}
