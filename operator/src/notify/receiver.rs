//! Sends a text to Discord, Slack or Telegram, and a heartbeat to any URL.
//!
//! The path of a URL shows its service, so a proxy of one's own works too. Each format keeps the text from mentioning or formatting
//! anything. No error has the URL or the response, which can repeat it.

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
            return Self::new(format!("the receiver has not responded in {} s", TIMEOUT.as_secs()));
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
    url.ok_or_else(|| Failure::new("the value is no URL: enter one that starts with https://"))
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
        let block = format!("```\n{}\n```", text.replace('`', "'"));
        json!({ "content": block, "allowed_mentions": { "parse": [] }, "flags": NO_PREVIEWS })
    } else if path.starts_with("/bot") {
        let chat = url.query_pairs().find(|(name, _)| name == "chat_id").filter(|_| path.ends_with("/sendMessage"));
        let chat = chat.ok_or_else(|| Failure::new("a URL of Telegram must end with /sendMessage?chat_id=NUMBER"))?.1;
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
    let status = response.status().as_u16();
    let cause = match status {
        200..300 => return Ok(()),
        429 => "the receiver limits its rate".into(),
        500.. => format!("the receiver fails with status {status}"),
        _ => format!(
            "the receiver refuses the request with status {status}: check the URL, and that its channel still exists"
        ),
    };
    // Slack has a header, Discord also a field, and Telegram only a nested field.
    let header = response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
    let body: Value =
        response.chunk().await.ok().flatten().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    let seconds = header.or(body["retry_after"].as_f64()).or(body["parameters"]["retry_after"].as_f64());
    let retry_after = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Err(Failure { cause, retry_after: retry_after.map(|wait| wait.min(RETRY_AFTER_MAX)) })
}

#[cfg(test)]
mod tests;
