//! The forms in which endpoints refuse a call because of a rate limit.

use std::time::Duration;

/// JSON-RPC error codes: two of the public endpoints, that of some proxies, and that of a node's own limiter.
pub const CODES: [i32; 4] = [-32005, -32004, 429, -32999];

/// Fields of an error's `data` that contain the requested pause, with their number of units in a second.
const PAUSE_FIELDS: [(&str, f64); 4] =
    [("retry_after", 1.0), ("retryAfter", 1.0), ("retry_after_ms", 1e3), ("retryAfterMs", 1e3)];

/// The pause that the `data` of a refusal requests.
pub fn requested_pause(data: &str) -> Option<Duration> {
    let data: serde_json::Value = serde_json::from_str(data).ok()?;
    PAUSE_FIELDS.iter().find_map(|(field, per_second)| {
        let number = data[field].as_f64().or_else(|| data[field].as_str()?.parse().ok())?;
        Duration::try_from_secs_f64(number / per_second).ok()
    })
}

/// Seconds of the `Retry-After` header in an HTTP response. The header can also contain a date. Proxies in front of
/// nodes do not use this form, and it needs synchronized clocks.
pub(crate) fn retry_after(response: &[u8]) -> Option<Duration> {
    let text = String::from_utf8_lossy(response).to_ascii_lowercase();
    let mut headers = text.lines().take_while(|line| !line.is_empty());
    headers.find_map(|line| line.strip_prefix("retry-after:")?.trim().parse().ok()).map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_of_a_refusal_is_read_in_all_its_forms() {
        let forms = [
            r#"{"retry_after":1.5}"#,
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
