use std::collections::HashMap;

use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use warp::Filter as _;
use warp::http::Response;
use warp::path::FullPath;

use super::*;

const TAGS: [&str; 7] = ["1.10.0", "1.11.0-rc.1", "1.9.0", "2.0.0", "latest", "main", "v1.10.1"];

/// A mock registry whose behaviour depends on the repository name. Debian's registry supports neither pagination nor
/// rate limits.
fn respond(path: &str, last: Option<&String>) -> Response<String> {
    let with = |status: u16, body: String| Response::builder().status(status).body(body).unwrap();
    let page =
        |tags: Vec<&str>| with(200, json!({ "name": "x", "tags": (!tags.is_empty()).then_some(tags) }).to_string());
    let linked = |tags: Vec<&str>, token: &str| {
        let (mut response, link) =
            (page(tags), format!("<https://elsewhere.invalid{path}?last={token}>; rel=\"next\""));
        response.headers_mut().insert("link", link.parse().unwrap());
        response
    };
    match path.split('/').skip(2).collect::<Vec<_>>()[..] {
        ["limited", ..] => with(429, json!({ "errors": [{ "code": "TOOMANYREQUESTS" }] }).to_string()),
        ["proxied", ..] => with(429, "slow down".into()),
        ["private", ..] => with(401, String::new()),
        ["broken", ..] => with(503, "a secret of another server".into()),
        ["paged", "tags", _] => match last.map(String::as_str) {
            None => linked(TAGS[..2].into(), "opaque%3D"),
            Some("opaque=") => page(TAGS[2..].into()),
            Some(_) => with(400, "invalid token".into()),
        },
        ["unlinked", "tags", _] if last.is_none() => page(vec!["0.1.0"; PAGE]),
        ["unpaged" | "unlinked", "tags", _] => page(TAGS.into()),
        ["names", "tags", _] => page(vec!["latest", "12"]),
        ["prefixed", "tags", _] => page(vec!["latest", "release-1.2.0"]),
        ["most", "tags", _] => page([vec![""; TAGS_MAX - 1], vec!["2.0.0"]].concat()),
        ["too-many", "tags", _] => page([vec![""; TAGS_MAX], vec!["2.0.0"]].concat()),
        ["endless", "tags", _] => linked(Vec::new(), "more"),
        [_, "manifests", tag] if TAGS.contains(&tag) => {
            let digest = format!("sha256:{}", "1".repeat(64));
            Response::builder().header("docker-content-digest", digest).body(String::new()).unwrap()
        }
        _ => with(404, String::new()),
    }
}

#[tokio::test]
async fn each_answer_of_a_registry_gives_a_release_or_a_cause() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = listener.local_addr().unwrap().to_string();
    let routes = warp::path::full()
        .and(warp::query())
        .map(|path: FullPath, query: HashMap<String, String>| respond(path.as_str(), query.get("last")));
    let server = AbortOnDropHandle::new(tokio::spawn(warp::serve(routes).incoming(listener).run()));
    let answer = async |repository: &str, follows: &str| {
        let selector = follows.parse().map_or_else(|_| Selector::Tag(follows.into()), Selector::Versions);
        let feed =
            Feed { registry: registry.clone(), repository: repository.into(), selector, protocol: Protocol::Http };
        let answer = check(feed, RegistryAuth::Anonymous).await;
        answer.map_or_else(|problem| format!("{}: {}", problem.reason, problem.message), |release| release.tag)
    };
    for (repository, follows, start, words) in [
        ("paged", "^1", "v1.10.1", ""),
        ("unpaged", "*", "2.0.0", ""),
        ("unlinked", "*", "2.0.0", ""),
        ("paged", "latest", "latest", ""),
        ("paged", "gone", "ImageNotFound", "has no tag `gone`"),
        ("paged", "^3", "ImageNotFound", "the highest is `2.0.0`"),
        ("names", "^1", "ImageNotFound", "is a version such as"),
        ("prefixed", "^1", "ImageNotFound", "the tag `release-1.2.0` looks like a newer version"),
        ("most", "*", "2.0.0", ""),
        ("too-many", "*", "ImageNotFound", "more than 100000 tags"),
        ("endless", "^1", "ImageNotFound", "100 pages"),
        ("missing", "^1", "ImageNotFound", "no repository"),
        ("limited", "latest", "RegistryRateLimited", "updates.intervalSeconds"),
        ("proxied", "^1", "RegistryRateLimited", ""),
        ("private", "latest", "RegistryDenied", "imagePullSecrets"),
        ("broken", "latest", "RegistryUnreachable", "HTTP status 503: check"),
    ] {
        let answer = answer(repository, follows).await;
        assert!(answer.starts_with(start) && answer.contains(words), "{repository} {follows}: {answer}");
    }
    server.abort();
    server.await.unwrap_err();
    assert!(answer("paged", "latest").await.starts_with("RegistryUnreachable"));
}

/// Docker Hub and GitHub require a token even for public images. This uses a mock, because Debian's registry has no
/// token server.
#[tokio::test]
async fn registry_with_tokens_gets_the_login_of_the_pull_secret() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = listener.local_addr().unwrap().to_string();
    let challenge = format!(r#"Bearer realm="http://{registry}/token",service="registry""#);
    let request = warp::path::full().and(warp::query()).and(warp::header::optional("authorization"));
    let routes = request.map(move |path: FullPath, query: HashMap<String, String>, login: Option<String>| {
        let scope = query.get("scope").map(String::as_str);
        match (path.as_str(), scope, login.as_deref()) {
            // The Basic credentials are `user:password`.
            ("/token", Some("repository:unpaged:pull"), None)
            | ("/token", Some("repository:paged:pull"), Some("Basic dXNlcjpwYXNzd29yZA==")) => {
                Response::new(json!({ "token": "opaque" }).to_string())
            }
            (path, _, Some("Bearer opaque")) => respond(path, query.get("last")),
            _ => Response::builder().status(401).header("www-authenticate", &challenge).body(String::new()).unwrap(),
        }
    });
    let _server = AbortOnDropHandle::new(tokio::spawn(warp::serve(routes).incoming(listener).run()));
    let login = |password: &str| RegistryAuth::Basic("user".into(), password.into());
    for (repository, auth, expected) in [
        ("unpaged", RegistryAuth::Anonymous, Ok("2.0.0")),
        ("paged", login("password"), Ok("2.0.0")),
        ("paged", login("wrong"), Err(reason::REGISTRY_DENIED)),
        ("paged", RegistryAuth::Anonymous, Err(reason::REGISTRY_DENIED)),
    ] {
        let selector = Selector::Versions("*".parse().unwrap());
        let feed =
            Feed { registry: registry.clone(), repository: repository.into(), selector, protocol: Protocol::Http };
        let answer = check(feed, auth).await;
        assert_eq!(answer.as_ref().map(|release| &*release.tag).map_err(|problem| problem.reason), expected);
    }
}

#[tokio::test]
async fn each_response_has_a_limit() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = listener.local_addr().unwrap().to_string();
    let challenge = format!(r#"Bearer realm="http://{registry}/token""#);
    // The repository name selects which response is large, and gives its size.
    let routes = warp::path::full().and(warp::query()).map(move |path: FullPath, query: HashMap<String, String>| {
        let (name, part, body) = match path.as_str().split('/').skip(1).collect::<Vec<_>>()[..] {
            ["token"] => (query["scope"].split(':').nth(1).unwrap(), "token", r#"{"access_token":"t"}"#),
            ["v2", name, "tags", _] => (name, "tags", r#"{"tags":["1.0.0"]}"#),
            ["v2", name, "manifests", _] => (name, "manifest", "{}"),
            _ => return Response::builder().header("www-authenticate", &challenge).body(String::new()).unwrap(),
        };
        let bytes = name.strip_prefix(part).map_or(0, |bytes| bytes.parse().unwrap());
        Response::new(body.to_owned() + &" ".repeat(usize::saturating_sub(bytes, body.len())))
    });
    let _server = AbortOnDropHandle::new(tokio::spawn(warp::serve(routes).incoming(listener).run()));
    let versions = Selector::Versions("*".parse().unwrap());
    let platform = Selector::Platform { index: "sha256:1".into(), architecture: "amd64".into() };
    for (part, selector, mib) in
        [("token", &versions, 1), ("tags", &versions, 16), ("manifest", &versions, 1), ("manifest", &platform, 1)]
    {
        for (bytes, fits) in [(mib << 20, true), ((mib << 20) + 1, false), ((10 * mib) << 20, false)] {
            let (repository, selector) = (format!("{part}{bytes}"), selector.clone());
            let feed = Feed { registry: registry.clone(), repository, selector, protocol: Protocol::Http };
            match check(feed, RegistryAuth::Anonymous).await {
                Ok(_) => assert!(fits, "{part} {bytes}"),
                Err(FeedProblem { reason, message }) => {
                    assert!(!fits && message.contains(&format!("larger than {mib} MiB")), "{message}");
                    assert_eq!(reason, reason::REGISTRY_UNREACHABLE);
                }
            }
        }
    }
}

#[tokio::test]
async fn other_tasks_run_while_a_long_page_of_tags_is_scanned() {
    let tags = json!([vec!["main"; 2 * PAGE], TAGS.into()].concat()).to_string();
    // The test's runtime has only one thread.
    let other = tokio::spawn(async {});
    let versions = "^1".parse().unwrap();
    let mut ranking = Ranking::new(&versions);
    PageSummary::scan(&tags, &mut ranking).await;
    assert!(other.is_finished());
    assert_eq!(ranking.chosen().unwrap().name, "v1.10.1");
    assert_eq!(ranking.highest.unwrap().name, "2.0.0");
}
