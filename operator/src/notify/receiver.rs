//! Sends a text to Discord, Slack or Telegram, and a heartbeat to any URL.
//!
//! The path of a URL shows its service, so a proxy of one's own works too. Each format keeps the text from mentioning or formatting
//! anything. A status of 200 is not always a success, so the answer is read. An error quotes only
//! the field in which a service explains it, and no part of the URL.

use std::time::Duration;

use oci_http::redirect::Policy;
use oci_http::{Client, Response, Url};
use serde_json::{Value, json};

use crate::probes::registries::root_cause;

/// Within the grace period of an operator that stops.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Discord accepts 2,000 characters, and the others more. All of them may count in UTF-16.
const TEXT_UNITS_MAX: usize = 1900;
/// Limits what a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
/// The answers with an error are short. That of a success can repeat the message.
const ANSWER_BYTES_MAX: usize = 32 << 10;
const QUOTE_CHARS_MAX: usize = 200;
/// Shorter parts of a URL are no secret, and occur in words by chance.
const SECRET_BYTES_MIN: usize = 5;
/// The flag `SUPPRESS_EMBEDS` of Discord.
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

/// A redirect would turn the POST into a GET that succeeds.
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
        // Guides for other tools add this ending, whose format cannot turn mentions off.
        url.set_path(path.trim_end_matches("/slack"));
        // Without this, Discord reports no error for a message that it does not save.
        if url.query_pairs().all(|(name, _)| name != "wait") {
            url.query_pairs_mut().append_pair("wait", "true");
        }
        let block = format!("```\n{}\n```", text.replace('`', "'"));
        json!({ "content": block, "allowed_mentions": { "parse": [] }, "flags": NO_PREVIEWS })
    } else if path.starts_with("/bot") {
        let chat = url.query_pairs().find(|(name, _)| name == "chat_id").filter(|_| path.ends_with("/sendMessage"));
        let chat = chat.ok_or_else(|| Failure::new("a Telegram URL must end with /sendMessage?chat_id=NUMBER"))?.1;
        // Outside of such a block, Telegram finds mentions and links by itself.
        let block = json!({ "type": "pre", "offset": 0, "length": text.encode_utf16().count() });
        json!({ "chat_id": chat, "text": text, "entities": [block] })
    } else {
        // Other services with Slack's format mention `@all`, unless a zero-width space splits it.
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}");
        json!({ "text": text, "mrkdwn": false, "unfurl_links": false })
    };
    Ok((url, body))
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
        // These two are from Healthchecks.io.
        (200, "OK (not found)", _) => "the service does not know this check: copy its URL again".into(),
        (200, "OK (rate limited)", _) | (429, ..) => "the receiver is rate-limiting requests".into(),
        (200..300, ..) if body["ok"] != false => return Ok(()),
        (500.., ..) => format!("the receiver failed with status {status}"),
        _ => format!(
            "the receiver rejected the request with status {status}: check the URL, and that its channel still exists"
        ),
    };
    // Telegram and Discord explain an error in a field, and Slack in one word.
    let is_word = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let explanation = body["description"].as_str().or(body["message"].as_str()).or(is_word.then_some(&*text));
    if let Some(explanation) = explanation.filter(|explanation| !explanation.is_empty()) {
        cause = format!("{cause}. Its response was `{}`", quote(explanation, response.url()));
    }

    // Slack has a header, Discord also a field, and Telegram only a nested field.
    let header = response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
    let seconds = header.or(body["retry_after"].as_f64()).or(body["parameters"]["retry_after"].as_f64());
    let retry_after = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Err(Failure { cause, retry_after: retry_after.map(|wait| wait.min(RETRY_AFTER_MAX)) })
}

fn quote(answer: &str, url: &Url) -> String {
    let mut answer = answer.to_owned();
    // Telegram's token follows the word `bot`.
    let parts = url.as_str().split(['/', ':', '@', '?', '&', '=']).map(|part| part.trim_start_matches("bot"));
    for part in parts.filter(|part| part.len() >= SECRET_BYTES_MIN && *part != "chat_id") {
        answer = answer.replace(part, "…");
    }
    answer.chars().take(QUOTE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests;
