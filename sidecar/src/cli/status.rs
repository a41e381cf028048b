//! `status`: shows the status of the sidecar.

use sidecar_util::http::{MechanismStatus, StatusBody};
use sidecar_util::wallet::WalletMode;

use super::client::{ClientArgs, Output, connect, get, read, show, show_json};
use super::output::{NONE, amount, list, or_none, share, state_of, word, yes_no};
use crate::checkpoint::now_ms;

pub(super) async fn run(args: &ClientArgs) -> anyhow::Result<()> {
    let value = get(&connect(args)?, "/v1/status", &vec![]).await?;
    match args.output {
        Output::Json => show_json(&value),
        output => show(&render(&read::<StatusBody>(&value)?, output)),
    }
}

fn render(body: &StatusBody, output: Output) -> String {
    let mut rows: Vec<(&str, String)> = vec![
        ("NETWORK", body.network.clone()),
        ("KIND", word(body.kind)),
        ("HOTKEY", body.hotkey.to_string()),
        ("NETUID", body.netuid.to_string()),
        ("CHAIN", if body.chain.synced { "synced".into() } else { body.chain.error.clone().unwrap_or_default() }),
        ("BLOCK", or_none(body.chain.block)),
        ("AGE", body.chain.age_s.map_or_else(|| NONE.to_owned(), |age| format!("{age}s"))),
    ];
    match &body.neuron {
        None => rows.push(("UID", "not registered".to_owned())),
        Some(neuron) => rows.extend([
            ("UID", neuron.uid.to_string()),
            ("STAKE", amount(neuron.total_stake)),
            ("PERMIT", yes_no(neuron.validator_permit)),
            ("VTRUST", share(neuron.vtrust)),
        ]),
    }
    let states = body.registry.states.iter().map(|(state, count)| format!("{count} {}", word(state)));
    rows.push(("REGISTRY", states.collect::<Vec<_>>().join(", ")));
    if let Some(signer) = &body.signer {
        rows.push(("SIGNER", state_of(signer)));
    }
    if let Some(wallet) = &body.wallet {
        rows.push(("WALLET", word(wallet.mode)));
        if wallet.mode == WalletMode::Sidecar {
            let libraries = wallet.libraries.iter().map(|library| format!(", {} {}", library.name, library.version));
            let found =
                wallet.python.as_ref().map(|python| format!("Python {python}") + &libraries.collect::<String>());
            rows.push(("HOOK", found.unwrap_or_else(|| "not loaded: start the subnet's code with `exec`".to_owned())));
            rows.extend(wallet.fallback.clone().map(|name| ("FALLBACK", name)));
            let last = wallet.last_refusal.as_ref().map(|last| format!(", last: {}", last.detail));
            rows.push(("REFUSALS", format!("{}{}", wallet.refusals, last.unwrap_or_default())));
        }
    }
    if let Some(limits) = &body.limits {
        rows.extend([
            ("NEXT WEIGHTS", or_none(limits.next_weights_block)),
            ("FEE BALANCE", limits.fee_balance.map_or_else(|| NONE.to_owned(), amount)),
        ]);
    }
    if let Some(submissions) = &body.submissions {
        rows.push(("SUBMISSIONS", format!("{} open", submissions.open)));
        rows.extend(submissions.unsupported.clone().map(|problem| ("RUNTIME PROBLEM", problem)));
    }
    for mechanism in &body.mechanisms {
        rows.push(("MECHANISM", summary(mechanism)));
        let problem = mechanism.lost_commit.as_ref().and_then(|lost| lost.problem.clone());
        rows.extend(problem.map(|problem| ("LOST COMMIT", problem)));
    }
    if let Some(group) = &body.group {
        rows.extend([
            ("ROLE", word(group.role)),
            ("LEADER", or_none(group.leader)),
            ("VOTERS", group.voters.len().to_string()),
        ]);
        rows.extend(group.problem.clone().map(|problem| ("GROUP PROBLEM", problem)));
    }
    if let Some(checkpoint) = &body.checkpoint {
        let age_s = checkpoint.time_ms.map(|time_ms| now_ms().saturating_sub(time_ms) / 1000);
        rows.push(("CHECKPOINT", or_none(age_s.map(|age_s| format!("{} bytes, {age_s}s old", checkpoint.bytes)))));
        rows.extend(checkpoint.problem.clone().map(|problem| ("CHECKPOINT PROBLEM", problem)));
    }
    if output == Output::Wide {
        rows.extend([
            ("ENDPOINT", or_none(body.chain.endpoint.as_ref())),
            ("GENESIS", or_none(body.chain.genesis_hash)),
            ("SPEC", or_none(body.chain.spec_version)),
            ("VERSION", body.version.clone()),
        ]);
    }
    list(&rows)
}

fn summary(status: &MechanismStatus) -> String {
    let weights =
        status.weights_age_blocks.map_or_else(|| "no weights".to_owned(), |age| format!("weights {age} blocks old"));
    let commit = status.last_commit.as_ref().map_or_default(|commit| format!(" ({})", word(commit.state)));
    format!("{}: {weights}{commit}, incentive {}", status.mechanism, share(status.incentive))
}
