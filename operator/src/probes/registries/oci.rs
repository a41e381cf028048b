//! One check of a registry. It reads tags and digests, with requests that Docker Hub does not count as pulls, and the index of a new release.
//!
//! No message repeats the body of a response: the user of a namespace chooses the address, and the operator may reach servers that
//! this user may not.

use std::collections::BTreeSet;

use crds::v1alpha1::conditions::reason;
use futures::future::BoxFuture;
use oci_client::client::{ClientConfig, ClientProtocol};
use oci_client::errors::{OciDistributionError as OciError, OciErrorCode};
use oci_client::manifest::OciManifest;
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference, RegistryOperation};
use oci_http::Url;
use serde::Deserialize;

use super::Answer;
use crate::model::feed::{Feed, FeedProblem, Protocol, Release, Selector};

/// Tags per request. A registry can send fewer.
const PAGE: usize = 1000;
/// Requests for the tags of one repository.
const PAGES_MAX: usize = 100;
const NO_REGISTRY: &str = "its response is not that of a registry";

pub(super) fn check(feed: Feed, auth: RegistryAuth) -> BoxFuture<'static, Answer> {
    Box::pin(async move {
        // A client keeps the first login for a registry, so checks cannot share one.
        let protocol = if feed.protocol == Protocol::Http { ClientProtocol::Http } else { ClientProtocol::Https };
        let client = Client::try_from(ClientConfig { protocol, ..ClientConfig::default() });
        let client = client.map_err(|error| problem(&feed, None, &error))?;
        let tag = match &feed.selector {
            Selector::Tag(tag) => tag.clone(),
            Selector::Versions(range) => feed.highest(range, &tags(&client, &feed, &auth).await?)?,
            Selector::Platform { index, architecture } => {
                let digest = of_platform(&client, &feed, &auth, index, architecture).await?;
                return Ok(Release { tag: String::new(), digest });
            }
        };
        let digest = client.fetch_manifest_digest(&reference(&feed, &tag), &auth).await;
        let release = Release { digest: digest.map_err(|error| problem(&feed, Some(&tag), &error))?, tag };
        match feed.image(&release).parse::<Reference>() {
            Ok(_) => Ok(release),
            Err(_) => Err(unreachable(&feed, "it has sent an invalid tag or digest")),
        }
    })
}

/// An index can also change with its attestations, or with the image of another architecture.
async fn of_platform(
    client: &Client,
    feed: &Feed,
    auth: &RegistryAuth,
    index: &str,
    architecture: &str,
) -> Result<String, FeedProblem> {
    let image = Reference::with_digest(feed.registry.clone(), feed.repository.clone(), index.to_owned());
    let (manifest, _) = client.pull_manifest(&image, auth).await.map_err(|error| problem(feed, None, &error))?;
    let OciManifest::ImageIndex(list) = manifest else { return Ok(index.to_owned()) };
    let fits = list
        .manifests
        .into_iter()
        .filter(|entry| entry.platform.as_ref().is_some_and(|platform| platform.architecture == architecture));
    // An architecture can have several variants.
    let digests: Vec<String> = fits.map(|entry| entry.digest).collect();
    Ok(if digests.is_empty() { index.to_owned() } else { digests.join(" ") })
}

fn reference(feed: &Feed, tag: &str) -> Reference {
    Reference::with_tag(feed.registry.clone(), feed.repository.clone(), tag.to_owned())
}

#[derive(Deserialize)]
struct TagPage {
    /// Some registries send `null` for a page without tags.
    tags: Option<Vec<String>>,
}

/// The library does not show the header that links to the next page, and some registries have opaque tokens in that link.
async fn tags(client: &Client, feed: &Feed, auth: &RegistryAuth) -> Result<Vec<String>, FeedProblem> {
    let failed = |error: OciError| problem(feed, None, &error);
    let repository = reference(feed, "latest");
    let token = client.auth(&repository, auth, RegistryOperation::Pull).await.map_err(failed)?;
    let http = oci_http::Client::builder().build().map_err(|error| failed(error.into()))?;
    let scheme = if feed.protocol == Protocol::Http { "http" } else { "https" };
    let first = format!("{scheme}://{}/v2/{}/tags/list?n={PAGE}", repository.resolve_registry(), feed.repository);
    let first = Url::parse(&first).map_err(|_| unreachable(feed, "its name is invalid"))?;

    let (mut url, mut tags) = (first.clone(), BTreeSet::new());
    for _ in 0..PAGES_MAX {
        let request = match (&token, auth) {
            (Some(token), _) => http.get(url).bearer_auth(token),
            (None, RegistryAuth::Basic(user, password)) => http.get(url).basic_auth(user, Some(password)),
            (None, _) => http.get(url),
        };
        let response = request.send().await.map_err(|error| failed(error.into()))?;
        if !response.status().is_success() {
            return Err(refusal(feed, None, response.status().as_u16()));
        }
        let next = next_query(&response);
        let page =
            response.json::<TagPage>().await.map_err(|_| unreachable(feed, NO_REGISTRY))?.tags.unwrap_or_default();
        // Only the query of a link is used, so the login goes to no other address.
        url = first.clone();
        match (next, page.last()) {
            (Some(query), _) => url.set_query(Some(&query)),
            // A registry need not send the link.
            (None, Some(last)) if page.len() == PAGE && !tags.contains(last) => {
                url.query_pairs_mut().append_pair("last", last);
            }
            (None, _) => return Ok(tags.into_iter().chain(page).collect()),
        }
        tags.extend(page);
    }
    let message = format!("`{}` has more than {PAGES_MAX} pages of tags: follow a tag with updates.tag", feed.name());
    Err(FeedProblem { reason: reason::IMAGE_NOT_FOUND, message })
}

/// The query of the address in `Link: <…>; rel="next"`.
fn next_query(response: &oci_http::Response) -> Option<String> {
    let headers = response.headers().get_all("link").iter().filter_map(|header| header.to_str().ok());
    let mut links = headers.flat_map(|header| header.split('<')).filter_map(|link| link.split_once('>'));
    let (address, _) = links.find(|(_, parameters)| parameters.contains("next"))?;
    Some(address.split_once('?')?.1.to_owned())
}

pub(super) fn unreachable(feed: &Feed, cause: &str) -> FeedProblem {
    let message = format!(
        "cannot read the registry `{}`: {cause}: check its address, and that the operator may connect to it. \
         A registry without TLS needs updates.plainHttp, and one with your own certificate authority needs caBundle of the chart",
        feed.registry
    );
    FeedProblem { reason: reason::REGISTRY_UNREACHABLE, message }
}

fn problem(feed: &Feed, tag: Option<&str>, error: &OciError) -> FeedProblem {
    let status = match error {
        OciError::ServerError { code, .. } => *code,
        OciError::UnauthorizedError { .. } | OciError::AuthenticationFailure(_) => 401,
        OciError::RegistryError { envelope, .. } => match envelope.errors.first().map(|error| &error.code) {
            Some(OciErrorCode::Toomanyrequests) => 429,
            Some(OciErrorCode::Unauthorized | OciErrorCode::Denied) => 401,
            Some(OciErrorCode::ManifestUnknown | OciErrorCode::NameUnknown | OciErrorCode::NotFound) => 404,
            _ => 400,
        },
        OciError::RequestError(error) => {
            return unreachable(feed, &root_cause(error));
        }
        _ => return unreachable(feed, NO_REGISTRY),
    };
    refusal(feed, tag, status)
}

/// The outer errors only repeat the URL.
pub(crate) fn root_cause(error: &oci_http::Error) -> String {
    let cause = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source()).last();
    cause.map(ToString::to_string).unwrap_or_default()
}

fn refusal(feed: &Feed, tag: Option<&str>, status: u16) -> FeedProblem {
    let (registry, name) = (&feed.registry, feed.name());
    let (reason, message) = match (status, tag) {
        (429, _) => (
            reason::REGISTRY_RATE_LIMITED,
            format!(
                "the registry `{registry}` limits the rate of checks: raise updates.intervalSeconds, or add a pull secret"
            ),
        ),
        (401 | 403, _) => (
            reason::REGISTRY_DENIED,
            format!(
                "the registry refuses access to `{name}`: correct the image, or name a Secret with a login for `{registry}` in template.spec.imagePullSecrets"
            ),
        ),
        (404, Some(tag)) => {
            (reason::IMAGE_NOT_FOUND, format!("`{name}` has no tag `{tag}`: follow another one with updates.tag"))
        }
        (404, None) => (reason::IMAGE_NOT_FOUND, format!("the registry has no repository `{name}`: correct the image")),
        _ => return unreachable(feed, &format!("HTTP status {status}")),
    };
    FeedProblem { reason, message }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde_json::json;
    use tokio::net::TcpListener;
    use tokio_util::task::AbortOnDropHandle;
    use warp::Filter as _;
    use warp::http::Response;
    use warp::path::FullPath;

    use super::*;

    const TAGS: [&str; 7] = ["1.10.0", "1.11.0-rc.1", "1.9.0", "2.0.0", "latest", "main", "v1.10.1"];

    /// A registry that misbehaves as the name of the repository says. Debian's registry neither pages nor limits its rate.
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
            ["names", "tags", _] => page(vec!["latest", "1.2"]),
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

    /// Docker Hub and GitHub want a token also for public images. Debian's registry has no server that issues tokens.
    #[tokio::test]
    async fn registry_with_tokens_gets_the_login_of_the_pull_secret() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let registry = listener.local_addr().unwrap().to_string();
        let challenge = format!(r#"Bearer realm="http://{registry}/token",service="registry""#);
        let request = warp::path::full().and(warp::query()).and(warp::header::optional("authorization"));
        let routes = request.map(move |path: FullPath, query: HashMap<String, String>, login: Option<String>| {
            let scope = query.get("scope").map(String::as_str);
            match (path.as_str(), scope, login.as_deref()) {
                // The second one is `user:password`.
                ("/token", Some("repository:unpaged:pull"), None)
                | ("/token", Some("repository:paged:pull"), Some("Basic dXNlcjpwYXNzd29yZA==")) => {
                    Response::new(json!({ "token": "opaque" }).to_string())
                }
                (path, _, Some("Bearer opaque")) => respond(path, query.get("last")),
                _ => {
                    Response::builder().status(401).header("www-authenticate", &challenge).body(String::new()).unwrap()
                }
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
}
