//! Checks a git repository with the `ls-refs` command of git protocol version 2, which needs neither a clone nor a
//! hosting service's API.
//!
//! `gix-protocol` implements this command, but would add its own transport and ten crates. As with registries, error
//! messages never quote a response.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::source::{is_commit, is_ref_name};
use oci_client::secrets::RegistryAuth;
use oci_http::{Client, RequestBuilder, Response, Url};

use super::oci::root_cause;
use super::{Answer, body};
use crate::model::feed::{Feed, FeedProblem, HEAD, Ranking, Release, Selector};

/// Size limit for the list of refs, enough for about 40,000 annotated tags.
const RESPONSE_MIB_MAX: usize = 4;
const NO_GIT: &str = "its response does not use git protocol version 2";
const BRANCHES: &str = "refs/heads/";
const TAGS: &str = "refs/tags/";

pub(super) async fn check(feed: Feed, auth: RegistryAuth) -> Answer {
    match newest(&feed, &auth).await {
        // Like git, read a public repository even if the credentials have expired.
        Err(problem) if problem.reason == reason::REGISTRY_DENIED && auth != RegistryAuth::Anonymous => {
            newest(&feed, &RegistryAuth::Anonymous).await
        }
        answer => answer,
    }
}

async fn newest(feed: &Feed, auth: &RegistryAuth) -> Answer {
    match &feed.selector {
        Selector::Tag(name) => {
            let is_full = name == HEAD || name.starts_with("refs/");
            let names =
                if is_full { vec![name.clone()] } else { vec![format!("{BRANCHES}{name}"), format!("{TAGS}{name}")] };
            // Look up the exact name, because the server matches by prefix: `main` also returns `main-old`.
            let mut refs = list(feed, auth, &names).await?;
            names.iter().find_map(|name| refs.remove(name)).ok_or_else(|| FeedProblem {
                reason: reason::IMAGE_NOT_FOUND,
                message: format!(
                    "`{}` has no branch or tag `{name}`: set source.ref to an existing one, or to the full hash of a commit",
                    feed.name()
                ),
            })
        }
        Selector::Platform { .. } => Err(unreachable(feed, "it is not a registry")),
        Selector::Versions(versions) => {
            let refs = list(feed, auth, &[TAGS.into()]).await?;
            let mut ranking = Ranking::new(versions);
            refs.keys().filter_map(|name| name.strip_prefix(TAGS)).for_each(|tag| ranking.add(tag));
            let newest = refs[&format!("{TAGS}{}", feed.newest_tag(&ranking)?)].clone();
            Ok(Release { skipped: ranking.skipped(), ..newest })
        }
    }
}

/// Lists the refs with these prefixes, keyed by their full names.
async fn list(feed: &Feed, auth: &RegistryAuth, prefixes: &[String]) -> Result<BTreeMap<String, Release>, FeedProblem> {
    let failed = |error: oci_http::Error| unreachable(feed, &root_cause(&error));
    // Some servers use the git protocol only if the user agent starts with `git/`.
    let client = Client::builder().user_agent("git/mycelium").build().map_err(failed)?;
    let first = Url::parse(&format!("{}/info/refs?service=git-upload-pack", feed.name()));
    let first = first.map_err(|_| unreachable(feed, "its URL is invalid"))?;

    // Resolve redirects first. A renamed repository redirects, which would turn the POST into a GET.
    let found = send(feed, client.get(first.clone()), auth).await?.url().clone();
    if !found.path().ends_with("/info/refs") {
        return Err(refusal(feed, 401));
    }
    let auth = if found.origin() == first.origin() { auth } else { &RegistryAuth::Anonymous };
    let url = found.join("../git-upload-pack").map_err(|_| unreachable(feed, NO_GIT))?;
    let request =
        client.post(url).header("Content-Type", "application/x-git-upload-pack-request").body(command(prefixes));
    let body = body::read(send(feed, request, auth).await?, "list of refs", RESPONSE_MIB_MAX).await;
    parse(&body.map_err(|cause| unreachable(feed, &cause))?.bytes).ok_or_else(|| unreachable(feed, NO_GIT))
}

async fn send(feed: &Feed, mut request: RequestBuilder, auth: &RegistryAuth) -> Result<Response, FeedProblem> {
    if let RegistryAuth::Basic(user, password) = auth {
        request = request.basic_auth(user, Some(password));
    }
    match request.header("Git-Protocol", "version=2").send().await {
        Ok(response) if response.status().is_success() => Ok(response),
        Ok(response) => Err(refusal(feed, response.status().as_u16())),
        Err(error) => Err(unreachable(feed, &root_cause(&error))),
    }
}

/// Encodes an `ls-refs` request in pkt-line format. Each line starts with its total length as four hexadecimal digits.
/// `0001` precedes the arguments, and `0000` ends the request.
fn command(prefixes: &[String]) -> String {
    let mut body = "0013command=ls-refs00010008peel000bsymrefs".to_owned();
    for prefix in prefixes {
        let line = format!("ref-prefix {prefix}");
        write!(body, "{:04x}{line}", line.len() + 4).expect("a string takes any text");
    }
    body + "0000"
}

/// Parses an `ls-refs` response. Returns `None` if it is invalid or truncated, because a truncated list may lack the
/// newest tag.
fn parse(mut body: &[u8]) -> Option<BTreeMap<String, Release>> {
    let mut refs = BTreeMap::new();
    loop {
        let length = usize::from_str_radix(str::from_utf8(body.get(..4)?).ok()?, 16).ok()?;
        if length == 0 {
            return Some(refs);
        }
        let line = String::from_utf8_lossy(body.get(4..length)?);
        body = &body[length..];
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let [hash, name, ref attributes @ ..] = words[..] else { return None };
        let attribute = |prefix: &str| attributes.iter().find_map(|word| word.strip_prefix(prefix));
        // An annotated tag has its own hash, so use the commit that it points to.
        let commit = attribute("peeled:").unwrap_or(hash);
        if !is_commit(commit) {
            return None;
        }
        let full = attribute("symref-target:").unwrap_or(name);
        let short = full.strip_prefix(BRANCHES).or(full.strip_prefix(TAGS)).filter(|short| is_ref_name(short));
        refs.insert(
            name.to_owned(),
            Release { tag: short.unwrap_or(HEAD).into(), digest: commit.to_lowercase(), skipped: None },
        );
    }
}

pub(super) fn unreachable(feed: &Feed, cause: &str) -> FeedProblem {
    let message = format!(
        "cannot read the repository `{}`: {cause}: check source.repository, and that the operator may connect to it",
        feed.name()
    );
    FeedProblem { reason: reason::REGISTRY_UNREACHABLE, message }
}

fn refusal(feed: &Feed, status: u16) -> FeedProblem {
    let name = feed.name();
    let (reason, message) = match status {
        429 => (
            reason::REGISTRY_RATE_LIMITED,
            format!(
                "`{}` is rate-limiting update checks: raise updates.intervalSeconds, or set source.secretRef",
                feed.registry
            ),
        ),
        // Hosting services do not distinguish a private repository from a missing one.
        401 | 403 | 404 => (
            reason::REGISTRY_DENIED,
            format!(
                "`{name}` does not exist, or refuses access: correct source.repository, or the login in source.secretRef"
            ),
        ),
        _ => return unreachable(feed, &format!("HTTP status {status}")),
    };
    FeedProblem { reason, message }
}

#[cfg(test)]
mod tests;
