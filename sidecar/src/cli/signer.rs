//! The commands of `signer`.

mod acknowledge;
mod grant;
mod serve;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::client::show;
use crate::signer::create_identity;

/// Commands of `signer`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SignerCommand {
    /// Continue to sign after another process signed with this hotkey. Stop that process first
    Acknowledge(acknowledge::AcknowledgeArgs),
    /// Hold a hotkey on this machine and sign for sidecars on other machines
    Serve(serve::ServeArgs),
    /// Print the public id of a TLS key for the connection to a remote signer. Create the file if it does not exist
    Identity(IdentityArgs),
    /// Allow another account to submit extrinsics for a hotkey. Run this command where the hotkey is
    Grant(grant::GrantArgs),
}

/// Arguments of `signer identity`.
#[derive(Debug, Clone, Args)]
pub(crate) struct IdentityArgs {
    /// File of the TLS key
    file: PathBuf,
}

pub(super) async fn run(command: SignerCommand) -> anyhow::Result<()> {
    match command {
        SignerCommand::Acknowledge(args) => acknowledge::run(&args).await,
        SignerCommand::Serve(args) => serve::run(args).await,
        SignerCommand::Identity(args) => show(&format!("{}\n", create_identity(&args.file)?)),
        SignerCommand::Grant(args) => show(&format!("{}\n", grant::run(&args).await?)),
    }
}
