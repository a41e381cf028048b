//! The entry point of `mycelium-devchain`: its commands and its async runtime.
//!
//! This code is not in `main.rs`, because async code is compiled in the crate that polls it, so much of the chain would
//! be compiled twice.

use std::process::ExitCode;

use clap::Parser as _;

use crate::args::{Args, Command};
use crate::node::RUNTIME_STACK_BYTES;
use crate::{client, run};

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let args = Args::parse();
    let built = tokio::runtime::Builder::new_multi_thread().enable_all().thread_stack_size(RUNTIME_STACK_BYTES).build();
    let runtime = match built {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error.into()),
    };
    let done = runtime.block_on(async {
        match args.command {
            None => run::run(args.run).await,
            Some(Command::Run(options)) => run::run(options).await,
            Some(Command::Tx { transaction, from, url }) => client::transact(&url, &from, transaction).await,
            Some(Command::Query { query, json, url }) => client::query(&url, json, query).await,
        }
    });
    done.map_or_else(|error| fail(&error), |()| ExitCode::SUCCESS)
}

/// Prints the error with its causes.
fn fail(error: &anyhow::Error) -> ExitCode {
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}
