//! `verify`: checks whether a hotkey is a validator with sufficient stake.

use std::process::ExitCode;

use clap::Args;
use sidecar_client::encode;
use sidecar_util::http::VerifyBody;

use super::client::{ClientArgs, Output, connect, get, read, show, show_json};
use super::output::{amount, or_none, table, yes_no};

/// Exit code of `verify` if the hotkey is not a validator with sufficient stake.
const NOT_VERIFIED: u8 = 2;

/// Arguments of `verify`.
#[derive(Debug, Clone, Args)]
pub(crate) struct VerifyArgs {
    /// SS58 address of the hotkey
    hotkey: String,
    /// Connection to the sidecar.
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: &VerifyArgs) -> anyhow::Result<ExitCode> {
    let path = format!("/v1/validators/{}/verify", encode(&args.hotkey));
    let value = get(&connect(&args.client)?, &path, &vec![]).await?;
    let body: VerifyBody = read(&value)?;
    match args.client.output {
        Output::Json => show_json(&value)?,
        output => show(&render(&body, output))?,
    }
    Ok(if body.verified { ExitCode::SUCCESS } else { ExitCode::from(NOT_VERIFIED) })
}

fn render(body: &VerifyBody, output: Output) -> String {
    let mut heads = vec!["HOTKEY", "VERIFIED", "REASON", "UID", "STAKE", "BLOCK"];
    let mut row = vec![
        body.hotkey.to_string(),
        yes_no(body.verified),
        body.reason.name().to_owned(),
        or_none(body.uid),
        amount(body.stake),
        body.block.to_string(),
    ];
    if output == Output::Wide {
        heads.extend(["MINIMUM", "CACHED"]);
        row.extend([amount(body.minimum_stake), yes_no(body.cached)]);
    }
    table(&heads, [row])
}
