//! `weights`: shows the weights that validators set.

use clap::Args;
use sidecar_util::http::MatrixBody;

use super::client::{ClientArgs, Output, Query, connect, get, read, show, show_json};
use super::output::table;

/// Arguments of `weights`.
#[derive(Debug, Clone, Args)]
pub(crate) struct WeightsArgs {
    /// Show only the weights set by this UID
    #[arg(long)]
    uid: Option<String>,
    /// Subnet mechanism. Default: 0
    #[arg(long)]
    mechanism: Option<String>,
    /// Block number. Default: the latest finalised block
    #[arg(long)]
    block: Option<String>,
    /// Connection to the sidecar.
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: &WeightsArgs) -> anyhow::Result<()> {
    let given = [("uid", &args.uid), ("mechanism", &args.mechanism), ("block", &args.block)];
    let query: Query<'_> = given.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
    let value = get(&connect(&args.client)?, "/v1/weights", &query).await?;
    match args.client.output {
        Output::Json => show_json(&value),
        output => show(&render(&read::<MatrixBody>(&value)?, output)),
    }
}

fn render(body: &MatrixBody, output: Output) -> String {
    if body.rows.is_empty() {
        return format!("no weights at block {}\n", body.block);
    }
    let rows = body.rows.iter().flat_map(|row| {
        let sum: u32 = row.values.iter().map(|one| u32::from(one.value)).sum();
        row.values.iter().map(move |one| {
            let part = if sum == 0 { 0.0 } else { f64::from(one.value) / f64::from(sum) };
            let mut cells = vec![row.uid.to_string(), one.uid.to_string(), format!("{part:.4}")];
            if output == Output::Wide {
                cells.push(one.value.to_string());
            }
            cells
        })
    });
    let heads: &[&str] =
        if output == Output::Wide { &["FROM", "TO", "SHARE", "RAW"] } else { &["FROM", "TO", "SHARE"] };
    table(heads, rows)
}
