//! Sends notifications to Discord, Slack or Telegram, and heartbeats to any URL.
//!
//! The service is detected from the URL's path, so a self-hosted proxy works too. Each request format prevents mentions
//! and markup in the text. Status 200 does not always mean success, so the response body is checked as well. An error
//! quotes only the service's explanation field, and never any part of the URL.

use std::time::Duration;

use oci_http::redirect::Policy;
use oci_http::{Client, Response, Url};
use serde_json::{Value, json};

use crate::probes::registries::root_cause;

/// Request timeout. It fits within the operator's shutdown grace period.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum text length in UTF-16 code units, which any of the services may count in. Discord accepts 2,000 characters,
/// and the others accept more.
const TEXT_UNITS_MAX: usize = 1900;
/// Upper limit for the retry delay that a receiver requests.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
/// Number of bytes after which reading a response stops. Error responses are short, but a successful response can echo
/// the message.
const ANSWER_BYTES_MAX: usize = 32 << 10;
const QUOTE_CHARS_MAX: usize = 200;
/// Minimum length of a part of the URL for it to be redacted from error messages. Shorter parts are not secret, and can
/// occur in ordinary words by chance.
const SECRET_BYTES_MIN: usize = 5;
/// Discord's `SUPPRESS_EMBEDS` message flag.
const NO_PREVIEWS: u8 = 4;

#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(super) struct Failure {
    pub(super) cause: String,
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    fn new(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), retry_after: None }
    }
}

impl From<oci_http::Error> for Failure {
    fn from(error: oci_http::Error) -> Self {
        if error.is_timeout() {
            return Self::new(format!("the receiver did not respond within {} s", TIMEOUT.as_secs()));
        }
        Self::new(format!("cannot reach the receiver: {}", root_cause(&error.without_url())))
    }
}

pub(super) async fn send(url: &str, text: &str) -> Result<(), Failure> {
    let (url, body) = request(parse(url)?, &shorten(text))?;
    check(client()?.post(url).json(&body).send().await?).await
}

pub(super) async fn beat(url: &str) -> Result<(), Failure> {
    check(client()?.get(parse(url)?).send().await?).await
}

/// Builds a client that does not follow redirects, because a redirect would turn the POST into a GET that succeeds.
fn client() -> oci_http::Result<Client> {
    Client::builder().user_agent("mycelium").timeout(TIMEOUT).redirect(Policy::none()).build()
}

fn parse(url: &str) -> Result<Url, Failure> {
    let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| Failure::new("the value is not a URL: enter one that starts with https://"))
}

fn shorten(text: &str) -> String {
    let mut units = 0;
    for (index, c) in text.char_indices() {
        units += c.len_utf16();
        if units > TEXT_UNITS_MAX {
            return format!("{}…\nkubectl mycelium status -A shows the rest.", &text[..index]);
        }
    }
    text.into()
}

fn request(mut url: Url, text: &str) -> Result<(Url, Value), Failure> {
    let path = url.path().trim_end_matches('/').to_owned();
    let body = if path.starts_with("/api/") && path.contains("/webhooks/") {
        // Guides for other tools add the `/slack` suffix, but that format cannot disable mentions.
        url.set_path(&with_discord_version(&url, path.trim_end_matches("/slack")));
        // Without `wait`, Discord does not report an error when it fails to save a message.
        if url.query_pairs().all(|(name, _)| name != "wait") {
            url.query_pairs_mut().append_pair("wait", "true");
        }
        let block = format!("```\n{}\n```", text.replace('`', "'"));
        json!({ "content": block, "allowed_mentions": { "parse": [] }, "flags": NO_PREVIEWS })
    } else if path.starts_with("/bot") {
        let chat = url.query_pairs().find(|(name, _)| name == "chat_id").filter(|_| path.ends_with("/sendMessage"));
        let chat = chat.ok_or_else(|| Failure::new("a Telegram URL must end with /sendMessage?chat_id=NUMBER"))?.1;
        // Outside a preformatted block, Telegram detects mentions and links automatically.
        let block = json!({ "type": "pre", "offset": 0, "length": text.encode_utf16().count() });
        json!({ "chat_id": chat, "text": text, "entities": [block] })
    } else {
        // Other services that accept Slack's format treat `@all` as a mention, unless a zero-width space splits it.
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}");
        json!({ "text": text, "mrkdwn": false, "unfurl_links": false })
    };
    Ok((url, body))
}

/// Returns a webhook's path with API version 10. Discord defaults to version 6, which gives retry delays in milliseconds
/// instead of seconds. The path of a proxy is unchanged, because the proxy may not know versioned paths.
fn with_discord_version(url: &Url, path: &str) -> String {
    let host = url.host_str().unwrap_or_default();
    let domain = host.strip_prefix("canary.").or(host.strip_prefix("ptb.")).unwrap_or(host);
    match path.split_once("/webhooks/") {
        Some((_, webhook)) if ["discord.com", "discordapp.com"].contains(&domain) => {
            format!("/api/v10/webhooks/{webhook}")
        }
        _ => path.to_owned(),
    }
}

async fn check(mut response: Response) -> Result<(), Failure> {
    let mut bytes = Vec::new();
    while bytes.len() < ANSWER_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes.extend(chunk);
    }
    let text = String::from_utf8_lossy(&bytes);
    let body: Value = serde_json::from_str(&text).unwrap_or_default();

    let status = response.status().as_u16();
    let mut cause = match (status, text.trim(), body["parameters"]["migrate_to_chat_id"].as_i64()) {
        (_, _, Some(chat)) => format!("the group has become a supergroup: enter chat_id={chat} in the URL"),
        // Healthchecks.io reports these two errors with status 200.
        (200, "OK (not found)", _) => "the service does not know this check: copy its URL again".into(),
        (200, "OK (rate limited)", _) | (429, ..) => "the receiver is rate-limiting requests".into(),
        (200..300, ..) if body["ok"] != false => return Ok(()),
        (500.., ..) => format!("the receiver failed with status {status}"),
        _ => format!(
            "the receiver rejected the request with status {status}: check the URL, and that its channel still exists"
        ),
    };
    // Telegram and Discord explain an error in a JSON field. Slack responds with a single word.
    let is_word = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let explanation = body["description"].as_str().or(body["message"].as_str()).or(is_word.then_some(&*text));
    if let Some(explanation) = explanation.filter(|explanation| !explanation.is_empty()) {
        cause = format!("{cause}. Its response was `{}`", quote(explanation, response.url()));
    }

    // Slack sends the delay in a header, Discord also in a field, and Telegram only in a nested field.
    let header = response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
    let seconds = header.or(body["retry_after"].as_f64()).or(body["parameters"]["retry_after"].as_f64());
    let retry_after = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Err(Failure { cause, retry_after: retry_after.map(|wait| wait.min(RETRY_AFTER_MAX)) })
}

fn quote(answer: &str, url: &Url) -> String {
    let mut answer = answer.to_owned();
    // In a Telegram URL, the token directly follows the prefix `bot`.
    let parts = url.as_str().split(['/', ':', '@', '?', '&', '=']).map(|part| part.trim_start_matches("bot"));
    for part in parts.filter(|part| part.len() >= SECRET_BYTES_MIN && *part != "chat_id") {
        answer = answer.replace(part, "…");
    }
    answer.chars().take(QUOTE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests;
