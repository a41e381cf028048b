//! Client commands of the program. They send HTTP requests to a running sidecar and print the responses.
//!
//! The sidecar checks all arguments. Its error texts are printed unchanged.

pub(crate) mod exec;
mod grant;
mod show;

use std::fs::File;
use std::io::{Read, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sidecar_client::{Address, Client, Event, encode};
use sidecar_util::ValueError;
use sidecar_util::access::Decision;
use sidecar_util::consensus::ConsensusBody;
use sidecar_util::http::{
    AcknowledgeRequest, MatrixBody, NodesBody, SignerStatus, StatusBody, SubmissionBody, SubmissionsBody, VerifyBody,
    WatchBlock, WatchChange, WatchSnapshot,
};
use sidecar_util::proof::AuthorBody;

use crate::args::{
    AcknowledgeArgs, AuthorArgs, CanIArgs, ClientArgs, Command, NodesArgs, Output, RestoreArgs, SignerCommand,
    SnapshotCommand, SubmissionsArgs, VerifyArgs, WeightsArgs,
};
use crate::signer::create_identity;

/// Exit code of `verify` if the hotkey is not a validator with sufficient stake.
const NOT_VERIFIED: u8 = 2;

/// Exit code of `can-i` if the hotkey does not have the right.
const NOT_ALLOWED: u8 = 2;

/// Exit code of `author` if there is no valid proof.
const NOT_PROVEN: u8 = 2;

/// Time for a whole response: longer than the sidecar itself waits for the chain.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Names and values of query parameters.
type Query<'a> = Vec<(&'static str, &'a str)>;

/// Runs a client command.
///
/// # Errors
/// No sidecar answers, or it rejects the request.
pub async fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Verify(args) => return verify(&args).await,
        Command::CanI(args) => return can_i(&args).await,
        Command::Author(args) => return author(&args).await,
        Command::Nodes(args) => nodes(&args).await?,
        Command::Weights(args) => weights(&args).await?,
        Command::Status(args) => status(&args).await?,
        Command::Submissions(args) => submissions(&args).await?,
        Command::Consensus(args) => consensus(&args).await?,
        Command::Signer(SignerCommand::Acknowledge(args)) => acknowledge(&args).await?,
        Command::Signer(SignerCommand::Identity(args)) => show(&format!("{}\n", create_identity(&args.file)?))?,
        Command::Signer(SignerCommand::Grant(args)) => show(&format!("{}\n", grant::run(&args).await?))?,
        Command::Snapshot(SnapshotCommand::Restore(args)) => restore(&args).await?,
        Command::Watch(args) => watch(&args).await?,
        Command::Run(_)
        | Command::Exec(_)
        | Command::Store(_)
        | Command::Openapi
        | Command::Signer(SignerCommand::Serve(_)) => {
            bail!("this command is not a client command")
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn connect(args: &ClientArgs) -> anyhow::Result<Client> {
    let address = match &args.url {
        Some(url) => url.parse().map_err(|error: ValueError| error.of_field("--url"))?,
        None => Address::Socket(args.socket.clone()),
    };
    Ok(Client::new(address, TIMEOUT))
}

/// Returns a response as JSON, because `--output json` prints all members, also those of a newer sidecar.
async fn get(client: &Client, path: &str, query: &Query<'_>) -> anyhow::Result<Value> {
    Ok(client.decode(&client.get(path, query).await?.bytes)?)
}

async fn verify(args: &VerifyArgs) -> anyhow::Result<ExitCode> {
    let path = format!("/v1/validators/{}/verify", encode(&args.hotkey));
    let value = get(&connect(&args.client)?, &path, &vec![]).await?;
    let body: VerifyBody = read(&value)?;
    match args.client.output {
        Output::Json => show_json(&value)?,
        output => show(&show::verification(&body, output))?,
    }
    Ok(if body.verified { ExitCode::SUCCESS } else { ExitCode::from(NOT_VERIFIED) })
}

async fn consensus(args: &ClientArgs) -> anyhow::Result<()> {
    let value = get(&connect(args)?, "/v1/consensus", &vec![]).await?;
    match args.output {
        Output::Json => show_json(&value),
        output => show(&show::consensus(&read::<ConsensusBody>(&value)?, output)),
    }
}

async fn can_i(args: &CanIArgs) -> anyhow::Result<ExitCode> {
    let mut query: Query<'_> = vec![("action", &args.action), ("key", &args.key)];
    query.extend(args.prefix.then_some(("prefix", "true")));
    query.extend(args.caller.as_deref().map(|caller| ("hotkey", caller)));
    let value = get(&connect(&args.client)?, "/v1/store/access", &query).await?;
    let decision: Decision = read(&value)?;
    match args.client.output {
        Output::Json => show_json(&value)?,
        _ => show(&show::decision(&decision))?,
    }
    Ok(if decision.allowed { ExitCode::SUCCESS } else { ExitCode::from(NOT_ALLOWED) })
}

async fn author(args: &AuthorArgs) -> anyhow::Result<ExitCode> {
    let value = if let Some(path) = &args.file {
        serde_json::from_slice(&read_file(path)?).context("--file: invalid JSON")?
    } else {
        let query = args.key.iter().map(|key| ("key", &**key)).collect();
        get(&connect(&args.client)?, "/v1/store/author", &query).await?
    };
    let body: AuthorBody = read(&value)?;
    let checked = sidecar_store::proof::check(&body);
    match args.client.output {
        Output::Json => show_json(&value)?,
        _ => show(&show::author(&body, checked)?)?,
    }
    Ok(if checked.is_ok() { ExitCode::SUCCESS } else { ExitCode::from(NOT_PROVEN) })
}

async fn nodes(args: &NodesArgs) -> anyhow::Result<()> {
    for (bound, value) in [("min", &args.min_trust), ("max", &args.max_trust)] {
        if value.is_some() {
            bail!("--{bound}-trust was removed: use --{bound}-vtrust");
        }
    }
    let given = [
        ("kind", &args.kind),
        ("state", &args.state),
        ("min_stake", &args.min_stake),
        ("max_stake", &args.max_stake),
        ("permit", &args.permit),
        ("min_vtrust", &args.min_vtrust),
        ("max_vtrust", &args.max_vtrust),
        ("min_incentive", &args.min_incentive),
        ("max_incentive", &args.max_incentive),
        ("active", &args.active),
        ("reachable", &args.reachable),
        ("coldkey", &args.coldkey),
        ("hotkey", &args.hotkey),
        ("uid", &args.uid),
        ("updated_within", &args.updated_within),
        ("sort", &args.sort),
    ];
    let mut query: Query<'_> = given.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
    if args.desc {
        query.push(("desc", "true"));
    }
    let limit = args.limit.map(|limit| limit.to_string());
    if let Some(limit) = &limit {
        query.push(("limit", limit));
    }
    let all = get(&connect(&args.client)?, "/v1/nodes", &query).await?;
    match args.client.output {
        Output::Json => show_json(&all),
        output => show(&show::nodes(&read::<NodesBody>(&all)?, output)),
    }
}

async fn weights(args: &WeightsArgs) -> anyhow::Result<()> {
    let given = [("uid", &args.uid), ("mechanism", &args.mechanism), ("block", &args.block)];
    let query: Query<'_> = given.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
    let value = get(&connect(&args.client)?, "/v1/weights", &query).await?;
    match args.client.output {
        Output::Json => show_json(&value),
        output => show(&show::matrix(&read::<MatrixBody>(&value)?, output)),
    }
}

async fn status(args: &ClientArgs) -> anyhow::Result<()> {
    let value = get(&connect(args)?, "/v1/status", &vec![]).await?;
    match args.output {
        Output::Json => show_json(&value),
        output => show(&show::status(&read::<StatusBody>(&value)?, output)),
    }
}

async fn submissions(args: &SubmissionsArgs) -> anyhow::Result<()> {
    let path = match &args.key {
        Some(key) => format!("/v1/submissions/{}", encode(key)),
        None => "/v1/submissions".to_owned(),
    };
    let value = get(&connect(&args.client)?, &path, &vec![]).await?;
    match (args.client.output, &args.key) {
        (Output::Json, _) => show_json(&value),
        (_, Some(_)) => show(&show::submission(&read::<SubmissionBody>(&value)?)),
        (output, None) => show(&show::submissions(&read::<SubmissionsBody>(&value)?, output)),
    }
}

async fn acknowledge(args: &AcknowledgeArgs) -> anyhow::Result<()> {
    let request = serde_json::to_string(&AcknowledgeRequest { before_block: args.before_block })?;
    let client = connect(&args.client)?;
    let value: Value = client.decode(&client.post("/v1/signer/acknowledge", request, None).await?)?;
    match args.client.output {
        Output::Json => show_json(&value),
        _ => show(&show::signer(&read::<SignerStatus>(&value)?)),
    }
}

async fn restore(args: &RestoreArgs) -> anyhow::Result<()> {
    let restored = sidecar_etcd::restore(&args.endpoint, open(&args.file)?).await;
    let revision = restored.map_err(|status| anyhow::anyhow!("{}: {}", args.endpoint, status.message()))?;
    show(&format!("restored revision {revision}\n"))
}

/// Opens a file, or the standard input for `-`.
fn open(path: &Path) -> anyhow::Result<Box<dyn Read + Send>> {
    if path.as_os_str() == "-" {
        return Ok(Box::new(std::io::stdin()));
    }
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Box::new(file))
}

/// Reads a file, or the standard input for `-`.
fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut content = Vec::new();
    let read = open(path)?.read_to_end(&mut content);
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(content)
}

async fn watch(args: &ClientArgs) -> anyhow::Result<()> {
    let mut events = connect(args)?.watch(None).await?;
    while let Some(Event { name, data }) = events.next().await? {
        if args.output == Output::Json {
            let data: Value = serde_json::from_str(&data).context("invalid event from the sidecar")?;
            show(&format!("{}\n", serde_json::json!({"event": name, "data": data})))?;
            continue;
        }
        let text = match name.as_str() {
            "snapshot" => show::snapshot(&parse::<WatchSnapshot>(&data)?, args.output),
            "registry" => show::change(&parse::<WatchChange>(&data)?),
            "metagraph" => show::block(&parse::<WatchBlock>(&data)?),
            // A newer sidecar can send more types of events.
            _ => continue,
        };
        show(&text)?;
    }
    bail!("the sidecar closed the stream: it stopped or restarted")
}

fn parse<T: DeserializeOwned>(data: &str) -> anyhow::Result<T> {
    serde_json::from_str(data).context("invalid event from the sidecar: use the same version of client and sidecar")
}

fn read<T: DeserializeOwned>(value: &Value) -> anyhow::Result<T> {
    serde::Deserialize::deserialize(value)
        .context("invalid response from the sidecar: use the same version of client and sidecar")
}

fn show_json(value: &Value) -> anyhow::Result<()> {
    show(&format!("{value:#}\n"))
}

fn show(text: &str) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).context("cannot write the output")
}
