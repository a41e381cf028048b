//! `author`: shows who has written a value, and checks the proof.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use sidecar_store::proof::ProofError;
use sidecar_util::Hotkey;
use sidecar_util::proof::AuthorBody;

use super::client::{ClientArgs, Output, connect, get, open, read, show, show_json};
use super::output::{NONE, list};

/// Exit code of `author` if there is no valid proof.
const NOT_PROVEN: u8 = 2;

/// Maximum number of characters of a value to display.
const VALUE_CHARS: usize = 80;

/// Arguments of `author`.
#[derive(Debug, Clone, Args)]
pub(crate) struct AuthorArgs {
    /// Store key to check
    #[arg(required_unless_present = "file")]
    key: Option<String>,
    /// Verify the saved output of `author KEY -o json` from this file, or `-` for standard input. Does not require a
    /// running sidecar
    #[arg(long, conflicts_with = "key")]
    file: Option<PathBuf>,
    /// Connection to the sidecar.
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: &AuthorArgs) -> anyhow::Result<ExitCode> {
    let value = if let Some(path) = &args.file {
        serde_json::from_slice(&sidecar_util::to_utf8(&read_file(path)?)).context("--file: invalid JSON")?
    } else {
        let query = args.key.iter().map(|key| ("key", &**key)).collect();
        get(&connect(&args.client)?, "/v1/store/author", &query).await?
    };
    let body: AuthorBody = read(&value)?;
    let checked = sidecar_store::proof::check(&body);
    match args.client.output {
        Output::Json => show_json(&value)?,
        _ => show(&render(&body, checked)?)?,
    }
    Ok(if checked.is_ok() { ExitCode::SUCCESS } else { ExitCode::from(NOT_PROVEN) })
}

fn render(body: &AuthorBody, checked: Result<Hotkey, ProofError>) -> anyhow::Result<String> {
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

/// Reads a file, or the standard input for `-`.
fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut content = Vec::new();
    let read = open(path)?.read_to_end(&mut content);
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(content)
}
