//! `signer acknowledge`: resumes signing after a second signer was detected.

use clap::Args;
use serde_json::Value;
use sidecar_util::http::{AcknowledgeRequest, SignerStatus};

use crate::cli::client::{ClientArgs, Output, connect, read, show, show_json};
use crate::cli::output::{list, state_of};

/// Arguments of `signer acknowledge`.
#[derive(Debug, Clone, Args)]
pub(crate) struct AcknowledgeArgs {
    /// Acknowledge only signatures detected before this block. Default: all
    #[arg(long, value_name = "BLOCK")]
    before_block: Option<u64>,
    /// Connection to the sidecar.
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: &AcknowledgeArgs) -> anyhow::Result<()> {
    let request = serde_json::to_string(&AcknowledgeRequest { before_block: args.before_block })?;
    let client = connect(&args.client)?;
    let value: Value = client.decode(&client.post("/v1/signer/acknowledge", request, None).await?)?;
    match args.client.output {
        Output::Json => show_json(&value),
        _ => show(&render(&read::<SignerStatus>(&value)?)),
    }
}

fn render(body: &SignerStatus) -> String {
    list(&[("SIGNER", state_of(body))])
}
