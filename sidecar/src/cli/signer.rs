//! The `signer` subcommands.

mod acknowledge;
mod grant;
mod serve;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use sidecar_signer::create_identity;

use super::client::show;

/// Commands of `signer`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SignerCommand {
    /// Resume signing after a second signer was detected
    ///
    /// Stop the other process that uses this hotkey before you run this command.
    Acknowledge(acknowledge::AcknowledgeArgs),
    /// Run a remote signer, which holds a hotkey and signs for sidecars on other machines
    Serve(serve::ServeArgs),
    /// Print the public ID of a TLS key, creating the key if it does not exist
    ///
    /// The key authenticates connections to a remote signer or a gateway.
    Identity(IdentityArgs),
    /// Allow a delegate account to submit extrinsics on behalf of a hotkey
    ///
    /// Run this command on the machine that stores the hotkey.
    Grant(grant::GrantArgs),
}

/// Arguments of `signer identity`.
#[derive(Debug, Clone, Args)]
pub(crate) struct IdentityArgs {
    /// Path to the TLS key file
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
