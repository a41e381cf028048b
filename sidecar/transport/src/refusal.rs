//! Recognises the various errors with which endpoints refuse a call because of a rate limit.

use std::time::Duration;

use jsonrpsee::types::error::INVALID_PARAMS_CODE;

/// Error code that a gateway returns when no endpoint is available. The message can quote an endpoint's refusal.
pub const GATEWAY_UNAVAILABLE: i32 = -32090;

/// Error code that a gateway returns when it forwarded a submission but received no answer, so the outcome is unknown.
pub const GATEWAY_OUTCOME_UNKNOWN: i32 = -32091;

/// Error codes with which a subtensor node's transaction pool rejects an extrinsic.
pub const POOL_CODES: std::ops::Range<i32> = 1000..1100;

/// Rate-limit error codes used by, in order: public endpoints, some providers, some proxies, and subtensor nodes.
const CODES: [i32; 4] = [-32005, -32029, 429, -32999];

/// Phrases that identify an error as a rate-limit refusal, even if its code is not in `CODES`.
const WORDS: [&str; 6] = ["too many requests", "rate limit", "ratelimit", "request limit", "quota", "throttl"];

/// Error code with which public endpoints refuse a call that exceeds their separate limit on expensive calls.
const WORK_CODE: i32 = -32004;
/// Phrases that identify an error as the refusal of an expensive call.
const WORK_WORDS: [&str; 2] = ["storage work", "historical work"];

/// Error codes of Substrate's methods.
const NODE_CODES: std::ops::Range<i32> = 1000..10_000;

/// Message prefixes of errors that come from the subtensor node itself rather than a rate limit. After the last two
/// prefixes, an EVM contract controls the rest of the text.
const NODE_PREFIXES: [&str; 3] = ["Client error", "VM Exception", "execution reverted"];

/// The calls that a refusal applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All calls must wait, because the endpoint is receiving too many.
    Endpoint,
    /// This call is too expensive, either temporarily or permanently. The endpoint still accepts other calls.
    Call,
}

/// A rate-limit error from an endpoint. The subtensor node has not executed the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal {
    /// The calls that must wait.
    pub scope: Scope,
    /// The pause that the endpoint requests.
    pub pause: Option<Duration>,
}

impl Refusal {
    /// Parses a JSON-RPC error as a refusal. Returns `None` if the error does not come from a rate limit.
    pub fn parse(code: i32, message: &str, data: Option<&str>) -> Option<Self> {
        // Exclude the subtensor node's own errors. They can mention on-chain rate limits or quote a client's
        // parameters, and would then match the words below.
        let is_of_node = NODE_CODES.contains(&code)
            || code == INVALID_PARAMS_CODE
            || NODE_PREFIXES.iter().any(|start| message.starts_with(start));
        if is_of_node || code == GATEWAY_UNAVAILABLE {
            return None;
        }
        let pause = data.and_then(requested_pause);
        let text = format!("{message} {}", data.unwrap_or_default()).to_ascii_lowercase().replace(['_', '-'], " ");
        let has_any = |words: &[&str]| words.iter().any(|word| text.contains(word));
        if code == WORK_CODE || has_any(&WORK_WORDS) {
            Some(Self { scope: Scope::Call, pause })
        } else if CODES.contains(&code) || has_any(&WORDS) || pause.is_some() {
            Some(Self { scope: Scope::Endpoint, pause })
        } else {
            None
        }
    }
}

/// Extracts the requested pause from an error's `data`. The field is `retry_after` in any spelling, with an optional
/// unit suffix.
fn requested_pause(data: &str) -> Option<Duration> {
    let data: serde_json::Value = serde_json::from_str(data).ok()?;
    data.as_object()?.iter().find_map(|(field, value)| {
        let per_second = match field.to_ascii_lowercase().replace(['_', '-'], "").strip_prefix("retryafter")? {
            "" | "s" | "sec" | "secs" | "seconds" => 1.0,
            "ms" | "millis" | "milliseconds" => 1e3,
            _ => return None,
        };
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok())?;
        Duration::try_from_secs_f64(number / per_second).ok()
    })
}

/// Parses the `Retry-After` header of an HTTP response as a number of seconds. The date form is not supported, because
/// proxies in front of subtensor nodes do not use it and it needs synchronised clocks.
pub(crate) fn retry_after(response: &[u8]) -> Option<Duration> {
    let text = String::from_utf8_lossy(response).to_ascii_lowercase();
    let mut headers = text.lines().take_while(|line| !line.is_empty());
    headers.find_map(|line| line.strip_prefix("retry-after:")?.trim().parse().ok()).map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_found_by_code_words_or_pause() {
        for (code, message, data, scope) in [
            (-32029, "", None, Some(Scope::Endpoint)),
            (-32000, "Too Many Requests", None, Some(Scope::Endpoint)),
            (-32603, "You are rate-limited", None, Some(Scope::Endpoint)),
            (-1, "later", Some(r#"{"retry_after_seconds":3}"#), Some(Scope::Endpoint)),
            (-32004, "", None, Some(Scope::Call)),
            (-32005, "Historical work rate limit exceeded", None, Some(Scope::Call)),
            (-32005, "refused", Some(r#"{"policy":"storage_work"}"#), Some(Scope::Call)),
            (-32601, "Method not found", None, None),
            (1010, "Invalid Transaction", Some(r#""RateLimitExceeded""#), None),
            (-32000, "Client error: Exported method rate_limit is not found", None, None),
            (GATEWAY_UNAVAILABLE, "its rate limit refused the connection", None, None),
        ] {
            assert_eq!(Refusal::parse(code, message, data).map(|refusal| refusal.scope), scope, "{code} {message}");
        }
    }

    #[test]
    fn pause_of_a_refusal_is_read_in_all_its_forms() {
        let forms = [
            r#"{"retry_after":1.5}"#,
            r#"{"retry_after_seconds":1.5}"#,
            r#"{"retryAfter":"1.5"}"#,
            r#"{"retry_after_ms":1500}"#,
            r#"{"policy":"a","retryAfterMs":1500}"#,
        ];
        for data in forms {
            assert_eq!(requested_pause(data), Some(Duration::from_millis(1500)), "{data}");
        }
        for data in [r#"{"retry_after":-1}"#, r#"{"retry_after":1e99}"#, r#"{"retry_after":"NaN"}"#, "[1]", "[", "{}"] {
            assert_eq!(requested_pause(data), None, "{data}");
        }
    }

    #[test]
    fn retry_after_is_read_from_headers_only() {
        let answer = b"HTTP/1.1 429 Too Many Requests\r\nServer: x\r\nretry-after: 17\r\n\r\nRetry-After: 3";
        assert_eq!(retry_after(answer), Some(Duration::from_secs(17)));
        assert_eq!(retry_after(b"HTTP/1.1 429\r\n\r\nRetry-After: 3"), None);
        assert_eq!(retry_after(b"HTTP/1.1 429\r\nRetry-After: Fri, 31 Dec 1999 23:59:59 GMT\r\n\r\n"), None);
        assert_eq!(retry_after(b"\xff\xfe"), None);
    }
}
