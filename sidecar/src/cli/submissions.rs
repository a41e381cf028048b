//! `submissions`: lists the submissions, or shows one of them.

use clap::Args;
use sidecar_client::encode;
use sidecar_util::http::{SubmissionBody, SubmissionsBody};

use super::client::{ClientArgs, Output, connect, get, read, show, show_json};
use super::output::{list, or_none, table, word};

/// Arguments of `submissions`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SubmissionsArgs {
    /// Idempotency key of the submission to show
    key: Option<String>,
    /// Connection to the sidecar.
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: &SubmissionsArgs) -> anyhow::Result<()> {
    let path = match &args.key {
        Some(key) => format!("/v1/submissions/{}", encode(key)),
        None => "/v1/submissions".to_owned(),
    };
    let value = get(&connect(&args.client)?, &path, &vec![]).await?;
    match (args.client.output, &args.key) {
        (Output::Json, _) => show_json(&value),
        (_, Some(_)) => show(&render_one(&read::<SubmissionBody>(&value)?)),
        (output, None) => show(&render_all(&read::<SubmissionsBody>(&value)?, output)),
    }
}

fn render_all(body: &SubmissionsBody, output: Output) -> String {
    if body.submissions.is_empty() {
        return "no submissions in the last 48 hours\n".to_owned();
    }
    let mut heads = vec!["KEY", "CALL", "STATE", "BLOCK", "REVEAL", "REASON"];
    if output == Output::Wide {
        heads.extend(["REQUESTED", "EXTRINSIC"]);
    }
    let row = |one: &SubmissionBody| {
        let mut row = vec![
            one.idempotency_key.clone(),
            one.call.clone(),
            word(one.state),
            or_none(one.block),
            reveal(one),
            or_none(one.reason.as_ref()),
        ];
        if output == Output::Wide {
            row.extend([one.requested_at.clone(), or_none(one.extrinsic.as_ref())]);
        }
        row
    };
    table(&heads, body.submissions.iter().map(row))
}

fn render_one(body: &SubmissionBody) -> String {
    let mut rows = vec![
        ("KEY", body.idempotency_key.clone()),
        ("REQUESTED", body.requested_at.clone()),
        ("CALL", body.call.clone()),
        ("STATE", word(body.state)),
        ("BLOCK", or_none(body.block)),
        ("REVEAL", reveal(body)),
        ("EXTRINSIC", or_none(body.extrinsic.as_ref())),
    ];
    rows.extend(body.reason.clone().map(|reason| ("REASON", reason)));
    rows.extend(body.detail.clone().map(|detail| ("DETAIL", detail)));
    rows.extend(body.reveal_problem.clone().map(|problem| ("PROBLEM", problem)));
    list(&rows)
}

/// Formats the block at which committed weights are revealed, followed by the state of the reveal.
fn reveal(body: &SubmissionBody) -> String {
    let state = body.reveal_state.map_or_default(|state| format!(" ({})", word(state)));
    or_none(body.reveal_block) + &state
}
