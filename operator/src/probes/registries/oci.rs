//! Checks an OCI registry for a new image. It reads tags and digests with requests that Docker Hub does not count as
//! pulls, and fetches the image index of a new release.
//!
//! Error messages never quote a response body. The user of a namespace chooses the address, and the operator may be
//! able to reach servers that this user must not access.
//!
//! `oci-client` implements these requests, but reads bodies without a size limit and hides the link to the next page.

use crds::v1alpha1::conditions::reason;
use futures::future::BoxFuture;
use oci_client::Reference;
use oci_client::manifest::{
    IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE,
};
use oci_client::secrets::RegistryAuth;
use oci_http::{Client, Method, RequestBuilder, Response, Url};
use serde::Deserialize;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::Answer;
use super::body::{self, Body};
use crate::model::feed::{Feed, FeedProblem, Protocol, Ranking, Release, Selector, Versions};

/// Number of tags to request per page. A registry can send fewer.
const PAGE: usize = 1000;
/// Maximum number of tag pages that are requested for one repository.
const PAGES_MAX: usize = 100;
/// Maximum number of tags, on however many pages. One page could have millions, which take a minute to rank on a busy
/// server.
const TAGS_MAX: usize = PAGE * PAGES_MAX;
/// Size limit for a page of tags. Some registries send all tags at once, with details of each image.
const PAGE_MIB_MAX: usize = 16;
/// Size limit for tokens, manifests and indexes, which are normally a few kilobytes.
const OTHER_MIB_MAX: usize = 1;
/// Maximum length of a tag, from the OCI specification.
const NAME_BYTES_MAX: usize = 128;
/// Maximum length of a digest in an image index. Real digests are shorter.
const DIGEST_BYTES_MAX: usize = 256;
/// Maximum number of images for one architecture in an index.
const VARIANTS_MAX: usize = 16;

const MANIFEST_TYPES: [&str; 4] =
    [IMAGE_MANIFEST_MEDIA_TYPE, IMAGE_MANIFEST_LIST_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE];
const NO_REGISTRY: &str = "its response is not a valid registry response";

pub(super) fn check(feed: Feed, auth: RegistryAuth) -> BoxFuture<'static, Answer> {
    Box::pin(async move {
        let repository = Repository::open(&feed, auth).await?;
        let (tag, skipped) = match &feed.selector {
            Selector::Tag(tag) => (tag.clone(), None),
            Selector::Versions(versions) => {
                let ranking = repository.rank_tags(versions).await?;
                (feed.newest_tag(&ranking)?, ranking.skipped())
            }
            Selector::Platform { index, architecture } => {
                let digest = repository.of_platform(index, architecture).await?;
                return Ok(Release { tag: String::new(), digest, skipped: None });
            }
        };
        let release = Release { digest: repository.digest(&tag).await?, tag, skipped };
        match feed.image(&release).parse::<Reference>() {
            Ok(_) => Ok(release),
            Err(_) => Err(unreachable(&feed, "it has sent an invalid tag or digest")),
        }
    })
}

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

#[derive(Deserialize)]
struct TagPage<'a> {
    /// Kept as raw JSON, because a list of strings would use many times the memory of the page. Some registries send
    /// `null` for a page without tags.
    #[serde(borrow)]
    tags: Option<&'a RawValue>,
}

/// What a check needs from one page of tags to request the next one.
#[derive(Default)]
struct PageSummary<'a> {
    count: usize,
    last: Option<&'a str>,
}

impl<'a> PageSummary<'a> {
    /// Adds a JSON list of tags to `ranking`. It stops once it has exceeded [`TAGS_MAX`], and periodically yields to
    /// other tasks.
    async fn scan(raw_tags: &'a str, ranking: &mut Ranking<'_>) -> Self {
        let mut page = Self::default();
        // Splitting at quotes works because a tag contains neither quotes nor backslashes.
        let tags = raw_tags.split('"').skip(1).step_by(2).filter(|tag| tag.len() <= NAME_BYTES_MAX);
        for tag in tags.take(TAGS_MAX + 1) {
            page.count += 1;
            page.last = Some(tag);
            if page.count % PAGE == 0 {
                tokio::task::yield_now().await;
            }
            ranking.add(tag);
        }
        page
    }
}

#[derive(Deserialize)]
struct Index {
    /// The images that the index lists. Empty if the response is the manifest of a single image.
    #[serde(default)]
    manifests: Vec<IndexEntry>,
}

#[derive(Deserialize)]
struct IndexEntry {
    digest: String,
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    architecture: String,
}

/// A feed's repository, with the credentials that its registry expects.
struct Repository<'a> {
    feed: &'a Feed,
    client: Client,
    /// Base URL of the registry API, ending with `/v2/`.
    api: String,
    auth: RegistryAuth,
}

impl<'a> Repository<'a> {
    /// Connects to the registry, and exchanges the credentials for a bearer token if the registry asks for one.
    async fn open(feed: &'a Feed, auth: RegistryAuth) -> Result<Self, FeedProblem> {
        let failed = |error: oci_http::Error| unreachable(feed, &root_cause(&error));
        let scheme = if feed.protocol == Protocol::Http { "http" } else { "https" };
        let name = Reference::with_tag(feed.registry.clone(), feed.repository.clone(), "latest".into());
        let api = format!("{scheme}://{}/v2/", name.resolve_registry());
        let client = Client::builder().user_agent("mycelium").build().map_err(failed)?;
        let challenge = client.get(&api).send().await.map_err(failed)?;
        let repository = Self { feed, client, api, auth };
        let Some((realm, service)) = token_server(&challenge) else { return Ok(repository) };

        let scope = format!("repository:{}:pull", feed.repository);
        let request = repository.client.get(realm).query(&[("scope", Some(scope)), ("service", service)]);
        let response = repository.send(request, None).await.map_err(|problem| match problem.reason {
            reason::IMAGE_NOT_FOUND => refusal(feed, None, 401),
            _ => problem,
        })?;
        let body = repository.read(response, "token", OTHER_MIB_MAX).await?;
        let Token { token, access_token } = repository.parse(&body)?;
        let token = token.or(access_token).ok_or_else(|| unreachable(feed, NO_REGISTRY))?;
        Ok(Self { auth: RegistryAuth::Bearer(token), ..repository })
    }

    /// Sends an authenticated request. `tag` is reported as missing if the registry responds with 404.
    async fn send(&self, request: RequestBuilder, tag: Option<&str>) -> Result<Response, FeedProblem> {
        let request = match &self.auth {
            RegistryAuth::Bearer(token) => request.bearer_auth(token),
            RegistryAuth::Basic(user, password) => request.basic_auth(user, Some(password)),
            RegistryAuth::Anonymous => request,
        };
        match request.send().await {
            Ok(response) if response.status().is_success() => Ok(response),
            Ok(response) => Err(refusal(self.feed, tag, response.status().as_u16())),
            Err(error) => Err(unreachable(self.feed, &root_cause(&error))),
        }
    }

    async fn read(&self, response: Response, what: &str, mib_max: usize) -> Result<Body, FeedProblem> {
        body::read(response, what, mib_max).await.map_err(|cause| unreachable(self.feed, &cause))
    }

    fn parse<'b, T: Deserialize<'b>>(&self, body: &'b Body) -> Result<T, FeedProblem> {
        serde_json::from_slice(&body.bytes).map_err(|_| unreachable(self.feed, NO_REGISTRY))
    }

    fn manifest(&self, method: Method, name: &str) -> RequestBuilder {
        let url = format!("{}{}/manifests/{name}", self.api, self.feed.repository);
        self.client.request(method, url).header("accept", MANIFEST_TYPES.join(", "))
    }

    async fn digest(&self, tag: &str) -> Result<String, FeedProblem> {
        let head = self.send(self.manifest(Method::HEAD, tag), Some(tag)).await;
        match head.map(|head| head.headers().get("docker-content-digest").cloned()) {
            Ok(Some(digest)) => return Ok(String::from_utf8_lossy(digest.as_bytes()).into_owned()),
            Err(problem) if problem.reason == reason::REGISTRY_RATE_LIMITED => return Err(problem),
            // Fall back to GET, because a registry may omit the digest header, and a proxy may not support HEAD.
            _ => {}
        }
        let response = self.send(self.manifest(Method::GET, tag), Some(tag)).await?;
        let manifest = self.read(response, "manifest", OTHER_MIB_MAX).await?;
        Ok(format!("sha256:{}", hex::encode(Sha256::digest(&manifest.bytes))))
    }

    /// Returns the digests of one architecture's images in an index, or the index's own digest if there are no usable
    /// entries. The index digest alone also changes with attestations and with other architectures' images.
    async fn of_platform(&self, index: &str, architecture: &str) -> Result<String, FeedProblem> {
        let response = self.send(self.manifest(Method::GET, index), None).await?;
        let Index { manifests } = self.parse(&self.read(response, "index", OTHER_MIB_MAX).await?)?;
        let fits = |entry: &IndexEntry| entry.platform.as_ref().is_some_and(|one| one.architecture == architecture);
        let digests: Vec<String> = manifests.into_iter().filter(fits).map(|entry| entry.digest).collect();
        let is_usual =
            (1..=VARIANTS_MAX).contains(&digests.len()) && digests.iter().all(|one| one.len() <= DIGEST_BYTES_MAX);
        Ok(if is_usual { digests.join(" ") } else { index.to_owned() })
    }

    /// Reads all pages of tags.
    async fn rank_tags<'b>(&self, versions: &'b Versions) -> Result<Ranking<'b>, FeedProblem> {
        let feed = self.feed;
        let first = Url::parse(&format!("{}{}/tags/list?n={PAGE}", self.api, feed.repository));
        let first = first.map_err(|_| unreachable(feed, "its name is invalid"))?;
        let mut url = first.clone();
        let mut ranking = Ranking::new(versions);
        let mut tags = 0;
        for _ in 0..PAGES_MAX {
            let response = self.send(self.client.get(url.clone()), None).await?;
            let next = next_query(&response);
            let body = self.read(response, "page of tags", PAGE_MIB_MAX).await?;
            let raw_tags = self.parse::<TagPage<'_>>(&body)?.tags.map_or("", RawValue::get);
            let page = PageSummary::scan(raw_tags, &mut ranking).await;
            tags += page.count;
            if tags > TAGS_MAX {
                break;
            }

            // Use only the link's query, which can contain an opaque token, so that the credentials are never sent to
            // another address.
            let mut following = first.clone();
            match (next, page.last) {
                (Some(query), _) => following.set_query(Some(&query)),
                // A registry may omit the link, so continue after the last tag of a full page.
                (None, Some(last)) if page.count == PAGE => {
                    following.query_pairs_mut().append_pair("last", last);
                    if following == url {
                        return Ok(ranking);
                    }
                }
                (None, _) => return Ok(ranking),
            }
            url = following;
        }
        let message = format!(
            "`{}` has more than {TAGS_MAX} tags or {PAGES_MAX} pages of tags: follow a tag with updates.tag",
            feed.name()
        );
        Err(FeedProblem { reason: reason::IMAGE_NOT_FOUND, message })
    }
}

/// Returns the realm and service from a `WWW-Authenticate: Bearer` header.
fn token_server(response: &Response) -> Option<(String, Option<String>)> {
    let challenges = http_auth::parse_challenges(response.headers().get("www-authenticate")?.to_str().ok()?).ok()?;
    let bearer = challenges.iter().find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;
    let parameter = |name: &str| {
        let (_, value) = bearer.params.iter().find(|(found, _)| found.eq_ignore_ascii_case(name))?;
        Some(value.to_unescaped())
    };
    Some((parameter("realm")?, parameter("service")))
}

/// Returns the query string of the URL in a `Link: <…>; rel="next"` header.
fn next_query(response: &oci_http::Response) -> Option<String> {
    let headers = response.headers().get_all("link").iter().filter_map(|header| header.to_str().ok());
    let mut links = headers.flat_map(|header| header.split('<')).filter_map(|link| link.split_once('>'));
    let (address, _) = links.find(|(_, parameters)| parameters.contains("next"))?;
    Some(address.split_once('?')?.1.to_owned())
}

pub(super) fn unreachable(feed: &Feed, cause: &str) -> FeedProblem {
    let message = format!(
        "cannot read the registry `{}`: {cause}: check its address, and that the operator may connect to it. \
         A registry without TLS needs updates.plainHttp, \
         and one with your own certificate authority needs the chart value caBundle",
        feed.registry
    );
    FeedProblem { reason: reason::REGISTRY_UNREACHABLE, message }
}

/// Returns the message of the innermost error. The outer errors only repeat the URL.
pub(crate) fn root_cause(error: &oci_http::Error) -> String {
    let cause = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source()).last();
    cause.map_or_default(ToString::to_string)
}

fn refusal(feed: &Feed, tag: Option<&str>, status: u16) -> FeedProblem {
    let (registry, name) = (&feed.registry, feed.name());
    let (reason, message) = match (status, tag) {
        (429, _) => (
            reason::REGISTRY_RATE_LIMITED,
            format!(
                "the registry `{registry}` is rate-limiting update checks: raise updates.intervalSeconds, or add a pull secret"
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
mod tests;
