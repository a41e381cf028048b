//! Finds credentials for git servers, and for registries in a pod's pull secrets as the kubelet does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use crds::v1alpha1::conditions::reason;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::{Api, Client};
use oci_client::secrets::RegistryAuth;
use serde_json::{Map, Value};

use crate::model::feed::{Feed, FeedProblem};

/// Maximum number of logins that one check tries. Each costs requests, which count towards the registry's rate limit.
const LOGINS_MAX: usize = 16;

/// The location of a pod's pull secrets.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PullSecrets {
    pub(crate) namespace: String,
    pub(crate) names: Vec<String>,
    /// The user's own ServiceAccount, which can list additional pull secrets.
    pub(crate) account: Option<String>,
}

/// Returns the logins for the feed's repository in the order in which the kubelet tries them: the most specific address
/// first, and then in the order of the Secrets. Like the kubelet, this ignores missing or invalid Secrets.
pub(super) async fn find(
    client: &Client,
    secrets: Option<&PullSecrets>,
    feed: &Feed,
) -> Result<Vec<RegistryAuth>, FeedProblem> {
    let Some(PullSecrets { namespace, names, account }) = secrets else { return Ok(Vec::new()) };
    let unreadable = |error: kube::Error| FeedProblem {
        reason: reason::REGISTRY_DENIED,
        message: format!("cannot read the pull secrets in namespace {namespace}: {error}: the operator tries again"),
    };
    let mut names = names.clone();
    if let Some(account) = account {
        let found =
            Api::<ServiceAccount>::namespaced(client.clone(), namespace).get_opt(account).await.map_err(unreadable)?;
        names.extend(found.and_then(|found| found.image_pull_secrets).into_iter().flatten().map(|secret| secret.name));
    }
    let mut matching = Vec::new();
    for name in names {
        let found = Api::<Secret>::namespaced(client.clone(), namespace).get_opt(&name).await.map_err(unreadable)?;
        for (address, entry) in found.as_ref().and_then(entries).unwrap_or_default() {
            let address = Address::parse(&address);
            if address.covers(feed)
                && let Some(login) = login(&entry)
            {
                matching.push((address, login));
            }
        }
    }
    matching.sort_by(|(one, _), (other, _)| other.cmp(one));

    let mut logins = Vec::new();
    for (_, login) in matching {
        if logins.len() < LOGINS_MAX && !logins.contains(&login) {
            logins.push(login);
        }
    }
    Ok(logins)
}

/// Returns the git credentials from `source.secretRef`, which is the only Secret in `secrets`.
pub(super) async fn of_git(client: &Client, secrets: &PullSecrets) -> Result<RegistryAuth, FeedProblem> {
    let Some(name) = secrets.names.first() else { return Ok(RegistryAuth::Anonymous) };
    let denied = |cause: &str| FeedProblem {
        reason: reason::REGISTRY_DENIED,
        message: format!("source.secretRef: the Secret `{name}` {cause}: it needs the keys `username` and `password`"),
    };
    let found = Api::<Secret>::namespaced(client.clone(), &secrets.namespace).get_opt(name).await;
    let secret = found.map_err(|error| denied(&format!("cannot be read: {error}")))?;
    let data = secret.ok_or_else(|| denied("does not exist"))?.data.unwrap_or_default();
    let text = |key: &str| Some(str::from_utf8(&sidecar_util::to_utf8(&data.get(key)?.0)).ok()?.trim().to_owned());
    let password = text("password").ok_or_else(|| denied("has no password in UTF-8"))?;
    // A token needs a username too, so supply a default.
    Ok(RegistryAuth::Basic(text("username").filter(|name| !name.is_empty()).unwrap_or("git".into()), password))
}

/// Returns the entries of a pull secret, by address.
fn entries(secret: &Secret) -> Option<Map<String, Value>> {
    let file =
        |key: &str| serde_json::from_slice::<Value>(&sidecar_util::to_utf8(&secret.data.as_ref()?.get(key)?.0)).ok();
    let entries =
        file(".dockerconfigjson").and_then(|file| file.get("auths").cloned()).or_else(|| file(".dockercfg"))?;
    entries.as_object().cloned()
}

/// Returns the login in an entry of a pull secret. `auth` takes priority over `username` and `password`.
fn login(entry: &Value) -> Option<RegistryAuth> {
    let field = |name: &str| entry[name].as_str().map(str::trim).filter(|text| !text.is_empty());
    let Some(auth) = field("auth") else {
        return Some(RegistryAuth::Basic(field("username")?.into(), entry["password"].as_str()?.into()));
    };
    // `base64` wraps its output, and some tools omit the padding.
    let joined = String::from_utf8(STANDARD_NO_PAD.decode(auth.replace(['\r', '\n', '='], "")).ok()?).ok()?;
    joined.split_once(':').map(|(user, password)| RegistryAuth::Basic(user.into(), password.into()))
}

/// The address of an entry in a pull secret. A more specific address is greater.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Address {
    /// The hostname and port. The hostname can contain `*`.
    host: String,
    /// A prefix of the repository, or empty for the whole registry.
    path: String,
}

impl Address {
    fn parse(address: &str) -> Self {
        let address = address.split_once("://").map_or(address, |(_, rest)| rest);
        let (host, path) = address.split_once('/').unwrap_or((address, ""));
        let host = if ["index.docker.io", "registry-1.docker.io"].contains(&host) { "docker.io" } else { host };
        // The version of the registry API is not part of a repository's name.
        let path = path.strip_prefix("v1/").or(path.strip_prefix("v2/")).unwrap_or(path);
        Self { host: host.into(), path: path.into() }
    }

    fn covers(&self, feed: &Feed) -> bool {
        let (host, port) = self.host.split_once(':').unwrap_or((&self.host, ""));
        let (wanted_host, wanted_port) = feed.registry.split_once(':').unwrap_or((&feed.registry, ""));
        let (labels, wanted) = (host.split('.'), wanted_host.split('.'));
        port == wanted_port
            && labels.clone().count() == wanted.clone().count()
            && labels.zip(wanted).all(|(pattern, label)| matches(pattern, label))
            && feed.repository.starts_with(&self.path)
    }
}

/// Returns whether a label of a hostname matches a pattern, in which `*` stands for any text.
fn matches(pattern: &str, label: &str) -> bool {
    let mut pieces = pattern.split('*');
    let Some(mut rest) = label.strip_prefix(pieces.next().unwrap_or_default()) else { return false };
    let Some(last) = pieces.next_back() else { return rest.is_empty() };
    for piece in pieces {
        let Some((_, after)) = rest.split_once(piece) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use k8s_openapi::ByteString;
    use serde_json::json;

    use super::*;
    use crate::fixtures::api_server::ApiServer;
    use crate::model::feed::{Protocol, Selector};

    #[tokio::test]
    async fn a_repository_gets_all_of_its_logins_and_no_others() {
        let (server, client) = ApiServer::start();
        let put = |name: &str, auths: Value| {
            let data = json!({ ".dockerconfigjson": ByteString(json!({ "auths": auths }).to_string().into()) });
            let secret = json!({ "metadata": { "name": name }, "data": data });
            server.put(&format!("/api/v1/namespaces/a/secrets/{name}"), secret);
        };
        let of = |user: &str| json!({ "username": user, "password": "a:b" });
        let hub = json!({ "username": "", "password": "", "auth": STANDARD.encode("hub:a:b") });
        put("first", json!({ "https://index.docker.io/v1/": hub, "ghcr.io": of("any"), "ghcr.io/red": of("red") }));
        put("second", json!({ "ghcr.io": of("other"), "ghcr.io/blue": of("blue"), "e*.registry.example": of("own") }));
        let account = json!({ "metadata": { "name": "own" }, "imagePullSecrets": [{ "name": "second" }] });
        server.put("/api/v1/namespaces/a/serviceaccounts/own", account);
        let names = vec!["missing".into(), "first".into(), "first".into()];
        let secrets = PullSecrets { namespace: "a".into(), names, account: Some("own".into()) };

        for (image, users) in [
            ("docker.io/library/redis", &["hub"][..]),
            ("ghcr.io/blue/validator", &["blue", "any", "other"]),
            ("ghcr.io/green/validator", &["any", "other"]),
            ("eu.registry.example/x", &["own"]),
            ("us.registry.example/x", &[]),
            ("eu.registry.example:5000/x", &[]),
            ("eu.registry.example.other/x", &[]),
        ] {
            let (registry, repository) = image.split_once('/').unwrap();
            let selector = Selector::Tag("latest".into());
            let feed =
                Feed { registry: registry.into(), repository: repository.into(), selector, protocol: Protocol::Https };
            let expected = users.iter().map(|user| RegistryAuth::Basic((*user).into(), "a:b".into())).collect();
            assert_eq!(find(&client, Some(&secrets), &feed).await, Ok(expected), "{image}");
        }
    }
}
