//! Tests against a mock server that follows each service's documented format, limits and errors.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket};
use warp::Filter as _;
use warp::http::Response as Reply;

use super::*;

const HOSTILE: &str = "@everyone <!channel> <@U1> *bold* ``` [a](https://a.example) & @all";

/// Returns the status and body for a request. A path that contains `limited` simulates a rate-limited client.
fn answer(path: &str, body: &Value) -> (u16, Value) {
    let fits = |field: &str, limit: usize| {
        body[field].as_str().is_some_and(|text| (1..=limit).contains(&text.encode_utf16().count()))
    };
    match path {
        "/api/webhooks/1/limited" => {
            (429, json!({ "message": "You are being rate limited.", "retry_after": 64.5, "global": false }))
        }
        "/botlimited/sendMessage" => {
            (429, json!({ "ok": false, "error_code": 429, "parameters": { "retry_after": 35 } }))
        }
        "/services/T/B/limited" => (429, json!("rate_limited")),
        "/api/webhooks/1/hidden" if fits("content", 2000) => (204, Value::Null),
        "/bothidden/sendMessage" if fits("text", 4096) && body["chat_id"] == "-100" => (200, json!({ "ok": true })),
        "/services/T/B/hidden" if fits("text", 40_000) => (200, json!("ok")),
        "/botmoved/sendMessage" => {
            let description = "Bad Request: group chat was upgraded to a supergroup chat";
            (400, json!({ "ok": false, "description": description, "parameters": { "migrate_to_chat_id": -1007 } }))
        }
        "/bothidden/sendMessage" => {
            (400, json!({ "ok": false, "description": "Bad Request: chat not found (hidden)" }))
        }
        "/api/webhooks/2/hidden" => (404, json!({ "message": "Unknown Webhook", "code": 10_015 })),
        "/services/T/gone/hidden" => (410, json!("channel_is_archived")),
        "/ping/known" => (200, json!("OK")),
        "/ping/hidden" => (200, json!("OK (not found)")),
        _ => (404, json!(format!("{path} is unknown"))),
    }
}

/// Starts the mock server. Returns its URL and a handle to the last request body.
async fn server() -> (String, Arc<Mutex<Value>>) {
    let (listener, last) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::default()));
    let (url, seen) = (format!("http://{}", listener.local_addr().unwrap()), Arc::clone(&last));
    let body = warp::get().map(|| Value::Null).or(warp::post().and(warp::body::json())).unify();
    let route = warp::path::full().and(body).map(move |path: warp::path::FullPath, body| {
        let (status, text) = answer(path.as_str(), &body);
        *seen.lock() = body;
        let header = if path.as_str().starts_with("/services") { "retry-after" } else { "x-other" };
        Reply::builder()
            .status(status)
            .header(header, "30")
            .body(text.as_str().map_or_else(|| text.to_string(), String::from))
            .unwrap()
    });
    tokio::spawn(warp::serve(route).incoming(listener).run());
    (url, last)
}

#[tokio::test]
async fn long_and_hostile_text_stays_text_in_each_service() {
    let (url, last) = server().await;
    let sent = async |path: &str| {
        send(&format!("{url}{path}"), &format!("{HOSTILE}{}", "😀".repeat(3000))).await.unwrap();
        last.lock().clone()
    };
    for path in ["/api/webhooks/1/hidden", "/api/webhooks/1/hidden/slack"] {
        let discord = sent(path).await;
        let content = discord["content"].as_str().unwrap();
        assert!(
            content.starts_with("```\n@everyone") && content.ends_with("\n```") && content.matches('`').count() == 6
        );
        assert_eq!(discord["allowed_mentions"], json!({ "parse": [] }));
    }
    let telegram = sent("/bothidden/sendMessage?chat_id=-100").await;
    assert_eq!(telegram["entities"][0]["length"], telegram["text"].as_str().unwrap().encode_utf16().count());
    let slack = sent("/services/T/B/hidden").await;
    let text = slack["text"].as_str().unwrap();
    assert!(
        slack["mrkdwn"] == false && !text.contains(['<', '>']) && !text.contains("@all") && text.contains("&amp; "),
        "{text}"
    );
}

#[tokio::test]
async fn each_service_names_its_pause() {
    let (url, _) = server().await;
    for (path, seconds) in [
        ("/api/webhooks/1/limited", 64.5),
        ("/botlimited/sendMessage?chat_id=1", 35.0),
        ("/services/T/B/limited", 30.0),
    ] {
        let failure = send(&format!("{url}{path}"), "a").await.unwrap_err();
        assert_eq!(failure.retry_after, Some(Duration::from_secs_f64(seconds)), "{path}");
    }
}

#[tokio::test]
async fn failure_has_the_answer_of_the_service_but_not_the_url() {
    let (url, _) = server().await;
    // Bind without listening, so that connections are refused and no other test can get this port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = socket.local_addr().unwrap();
    for (url, part) in [
        (format!("{url}/hidden"), "status 404"),
        (format!("{url}/bothidden/sendMessage"), "chat_id=NUMBER"),
        (format!("http://hidden@{closed}/hidden"), "cannot reach"),
        ("hidden".into(), "not a URL"),
        (format!("{url}/bothidden/sendMessage?chat_id=1"), "chat not found"),
        (format!("{url}/botmoved/sendMessage?chat_id=1"), "enter chat_id=-1007"),
        (format!("{url}/api/webhooks/2/hidden"), "Unknown Webhook"),
        (format!("{url}/services/T/gone/hidden"), "channel_is_archived"),
    ] {
        let failure = format!("{:?}", send(&url, "a").await.unwrap_err());
        assert!(failure.contains(part) && !failure.contains("hidden"), "{failure}");
    }
}

#[tokio::test]
async fn unknown_check_is_a_failure_despite_its_status() {
    let (url, _) = server().await;
    beat(&format!("{url}/ping/known")).await.unwrap();
    assert!(beat(&format!("{url}/ping/hidden")).await.unwrap_err().cause.contains("does not know this check"));
}

#[test]
fn discord_is_asked_for_the_result() {
    for (query, expected) in [("", "wait=true"), ("?thread_id=7", "thread_id=7&wait=true"), ("?wait=true", "wait=true")]
    {
        let url = parse(&format!("https://chat.example/api/webhooks/1/a{query}")).unwrap();
        assert_eq!(request(url, "a").unwrap().0.query(), Some(expected));
    }
}

#[test]
fn discord_is_asked_in_the_version_that_counts_seconds() {
    for (url, expected) in [
        ("discord.com/api/webhooks/1/a", "/api/v10/webhooks/1/a"),
        ("canary.discordapp.com/api/v6/webhooks/1/a/slack", "/api/v10/webhooks/1/a"),
        ("proxy.example/api/webhooks/1/a", "/api/webhooks/1/a"),
    ] {
        assert_eq!(request(parse(&format!("https://{url}")).unwrap(), "a").unwrap().0.path(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn silent_receiver_ends_with_a_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let failure = beat(&format!("http://{}", silent.local_addr().unwrap())).await.unwrap_err();
    assert!(failure.cause.contains("did not respond within 8 s"), "{failure}");
}
