//! Responses as tables, in the style of kubectl.

use std::fmt::Write as _;

use anyhow::Context as _;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use comfy_table::{ContentArrangement, Table, presets};
use jiff::Timestamp;
use sidecar_store::proof::ProofError;
use sidecar_util::access::Decision;
use sidecar_util::consensus::{ConsensusBody, Election, ElectionReason, RankedMember};
use sidecar_util::http::{
    EntryBody, GroupRole, MatrixBody, NodeBody, NodesBody, SignerStatus, StatusBody, SubmissionBody, SubmissionsBody,
    VerifyBody, WatchBlock, WatchChange, WatchSnapshot, WeightBody,
};
use sidecar_util::proof::AuthorBody;
use sidecar_util::wallet::WalletMode;
use sidecar_util::{Hotkey, RAO_PER_TAO, Score, Tao};

use crate::args::Output;

/// Length after which a value is cut.
const VALUE_CHARS: usize = 80;

/// Shown for missing values.
const NONE: &str = "-";

fn table(heads: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled).set_header(heads.to_vec());
    for row in rows {
        table.add_row(row);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 3));
    }
    let mut text = String::new();
    for line in table.to_string().lines() {
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// The serde name of a unit variant.
fn word<T: serde::Serialize>(value: T) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        _ => NONE.to_owned(),
    }
}

fn or_none<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

fn share(score: Score) -> String {
    format!("{:.4}", score.as_f64())
}

/// Shows up to 4 of the 9 decimals.
fn amount(tao: Tao) -> String {
    if tao.rao.is_multiple_of(RAO_PER_TAO) { tao.to_string() } else { format!("{:.4}", tao.as_f64()) }
}

pub(super) fn verification(body: &VerifyBody, output: Output) -> String {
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

pub(super) fn consensus(body: &ConsensusBody, output: Output) -> String {
    let mut rows = vec![
        (
            "LEADER",
            body.leader.map_or_else(|| "none: a majority of the voters must respond".into(), |it| it.to_string()),
        ),
        ("NEXT", or_none(body.successor)),
    ];
    if let [last, earlier @ ..] = &body.elections[..] {
        rows.push(("SINCE", since(last)));
        rows.push(("REASON", cause(last, earlier.first())));
    }
    let member = |RankedMember { weight, role, health, reason }: &RankedMember| {
        let WeightBody { hotkey, tier, band, stake } = weight;
        let role = if *role == GroupRole::Follower { "voter".to_owned() } else { word(role) };
        let (tier, health) = (or_none(tier.as_ref()), word(health));
        vec![hotkey.to_string(), role, tier, amount(*stake), band.to_string(), health, reason.clone()]
    };
    let heads = ["HOTKEY", "ROLE", "TIER", "STAKE", "BAND", "HEALTH", "REASON"];
    let mut text = format!("{}\n{}", list(&rows), table(&heads, body.members.iter().map(member)));
    if output == Output::Wide {
        let election = |(at, election): (usize, &Election)| {
            let cause = cause(election, body.elections.get(at + 1));
            vec![election.term.to_string(), since(election), election.leader.to_string(), cause]
        };
        text.push('\n');
        text += &table(&["TERM", "ELECTED", "LEADER", "REASON"], body.elections.iter().enumerate().map(election));
    }
    text
}

fn since(election: &Election) -> String {
    let time = i64::try_from(election.time_s).ok().and_then(|time_s| Timestamp::from_second(time_s).ok());
    or_none(time)
}

/// Why the leadership has changed, from the election before.
fn cause(election: &Election, previous: Option<&Election>) -> String {
    let previous = previous.map_or_else(|| "the previous leader".to_owned(), |previous| previous.leader.to_string());
    match election.reason {
        ElectionReason::Created => "the group was created".into(),
        ElectionReason::LeaderSilent => format!("{previous} did not respond"),
        ElectionReason::HigherRank => format!("{previous} handed over to a higher rank"),
        ElectionReason::LeaderStopped => format!("the sidecar of {previous} stopped"),
        ElectionReason::LeaderRemoved => format!("{previous} left the group"),
    }
}

pub(super) fn author(body: &AuthorBody, checked: Result<Hotkey, ProofError>) -> anyhow::Result<String> {
    let decode = |text: &str| anyhow::Ok(String::from_utf8_lossy(&BASE64_STANDARD.decode(text)?).into_owned());
    let mut value = decode(&body.value).context("`value` is not base64")?.escape_debug().to_string();
    if let Some((end, _)) = value.char_indices().nth(VALUE_CHARS) {
        value.replace_range(end.., "…");
    }
    let (hotkey, proof) = match checked {
        Ok(hotkey) => (hotkey.to_string(), "valid".to_owned()),
        Err(error) => (NONE.to_owned(), error.to_string()),
    };
    let key = decode(&body.key).context("`key` is not base64")?;
    Ok(list(&[
        ("KEY", key.escape_debug().to_string()),
        ("VALUE", value),
        ("REVISION", body.revision.to_string()),
        ("AUTHOR", hotkey),
        ("PROOF", proof),
    ]))
}

pub(super) fn decision(decision: &Decision) -> String {
    let Decision { allowed, caller, role, standing, rule, fix, limits, keys, bytes } = decision;
    let mut text = format!("{}\n\n", yes_no(*allowed));
    let fix = fix.as_ref().map(|fix| ("fix", fix.as_str()));
    let lines = [("hotkey", &**caller), ("role", role.name()), ("reason", standing), ("rule", rule)];
    let limit = |limit: Option<u64>| limit.map_or_else(String::new, |limit| format!(" of {limit}"));
    let kibibytes = limits.bytes.map(|bytes| bytes / 1024);
    let stores = format!("{keys}{} keys, {}{} KiB", limit(limits.keys), bytes.div_ceil(1024), limit(kibibytes));
    for (name, value) in lines.into_iter().chain(fix).chain([("stores", &*stores)]) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name:<8}{value}");
    }
    text
}

pub(super) fn nodes(body: &NodesBody, output: Output) -> String {
    if body.nodes.is_empty() {
        return format!("no nodes at block {}\n", body.block);
    }
    let mut heads = vec!["UID", "HOTKEY", "KIND", "STATE", "STAKE", "PERMIT", "VTRUST", "INCENTIVE", "UPDATED", "AXON"];
    if output == Output::Wide {
        heads.extend(["COLDKEY", "ACTIVE", "REACHABLE", "REASON"]);
    }
    let row = |node: &NodeBody| {
        let neuron = &node.neuron;
        let axon = neuron.axon.as_ref().map(|axon| std::net::SocketAddr::new(axon.ip, axon.port));
        let mut row = vec![
            neuron.uid.to_string(),
            neuron.hotkey.to_string(),
            word(node.kind),
            word(node.state),
            amount(neuron.total_stake),
            yes_no(neuron.validator_permit),
            share(neuron.vtrust),
            share(neuron.incentive),
            body.block.saturating_sub(neuron.last_update).to_string(),
            or_none(axon),
        ];
        if output == Output::Wide {
            row.extend([
                neuron.coldkey.to_string(),
                yes_no(neuron.active),
                node.reachable.map_or_else(|| NONE.to_owned(), yes_no),
                node.reason.name().to_owned(),
            ]);
        }
        row
    };
    table(&heads, body.nodes.iter().map(row))
}

pub(super) fn matrix(body: &MatrixBody, output: Output) -> String {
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

pub(super) fn status(body: &StatusBody, output: Output) -> String {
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
            rows.push(("HOOK", found.unwrap_or_else(|| "not loaded: start the program with `exec`".to_owned())));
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
    }
    if let Some(group) = &body.group {
        rows.extend([
            ("ROLE", word(group.role)),
            ("LEADER", or_none(group.leader)),
            ("VOTERS", group.voters.len().to_string()),
        ]);
        rows.extend(group.problem.clone().map(|problem| ("GROUP PROBLEM", problem)));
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

fn state_of(signer: &SignerStatus) -> String {
    word(signer.state) + &signer.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default()
}

pub(super) fn signer(body: &SignerStatus) -> String {
    list(&[("SIGNER", state_of(body))])
}

/// One line per value, with aligned values.
fn list(rows: &[(&str, String)]) -> String {
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    rows.iter().fold(String::new(), |mut text, (name, value)| {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name:width$}   {value}");
        text
    })
}

pub(super) fn submissions(body: &SubmissionsBody, output: Output) -> String {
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
            or_none(one.reveal_block),
            or_none(one.reason.as_ref()),
        ];
        if output == Output::Wide {
            row.extend([one.requested_at.clone(), or_none(one.extrinsic.as_ref())]);
        }
        row
    };
    table(&heads, body.submissions.iter().map(row))
}

pub(super) fn submission(body: &SubmissionBody) -> String {
    let mut rows = vec![
        ("KEY", body.idempotency_key.clone()),
        ("REQUESTED", body.requested_at.clone()),
        ("CALL", body.call.clone()),
        ("STATE", word(body.state)),
        ("BLOCK", or_none(body.block)),
        ("REVEAL", or_none(body.reveal_block)),
        ("EXTRINSIC", or_none(body.extrinsic.as_ref())),
    ];
    rows.extend(body.reason.clone().map(|reason| ("REASON", reason)));
    rows.extend(body.detail.clone().map(|detail| ("DETAIL", detail)));
    list(&rows)
}

fn entry(entry: &EntryBody) -> Vec<String> {
    vec![
        entry.uid.to_string(),
        entry.hotkey.to_string(),
        word(entry.kind),
        word(entry.state),
        entry.reason.name().to_owned(),
        amount(entry.stake),
    ]
}

pub(super) fn snapshot(body: &WatchSnapshot, output: Output) -> String {
    // Later events have one line each. The whole registry is shown with `-o wide` only.
    if output != Output::Wide {
        return format!("{:<13} block {}, {} entries\n", "snapshot", or_none(body.block), body.entries.len());
    }
    table(&["UID", "HOTKEY", "KIND", "STATE", "REASON", "STAKE"], body.entries.iter().map(entry))
}

pub(super) fn change(body: &WatchChange) -> String {
    format!("{:<13} {}\n", body.event.name(), entry(&body.entry).join("  "))
}

pub(super) fn block(body: &WatchBlock) -> String {
    format!("{:<13} {} {}\n", "metagraph", body.block, body.block_hash)
}
