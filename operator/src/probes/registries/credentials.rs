//! Finds credentials for git servers, and for registries in a pod's pull secrets as the kubelet does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crds::v1alpha1::conditions::reason;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::{Api, Client};
use oci_client::secrets::RegistryAuth;
use serde_json::Value;

use crate::model::feed::FeedProblem;

/// The location of a pod's pull secrets.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PullSecrets {
    pub(crate) namespace: String,
    pub(crate) names: Vec<String>,
    /// The user's own ServiceAccount, which can list additional pull secrets.
    pub(crate) account: Option<String>,
}

/// Returns the first credentials that match the registry. Like the kubelet, this ignores missing or invalid Secrets.
pub(super) async fn find(
    client: &Client,
    secrets: Option<&PullSecrets>,
    registry: &str,
) -> Result<RegistryAuth, FeedProblem> {
    let Some(PullSecrets { namespace, names, account }) = secrets else { return Ok(RegistryAuth::Anonymous) };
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
    for name in names {
        let found = Api::<Secret>::namespaced(client.clone(), namespace).get_opt(&name).await.map_err(unreadable)?;
        if let Some(login) = found.and_then(|secret| login(&secret, registry)) {
            return Ok(login);
        }
    }
    Ok(RegistryAuth::Anonymous)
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
    let text = |key: &str| Some(str::from_utf8(sidecar_util::without_bom(&data.get(key)?.0)).ok()?.trim().to_owned());
    let password = text("password").ok_or_else(|| denied("has no password in UTF-8"))?;
    // A token needs a username too, so supply a default.
    Ok(RegistryAuth::Basic(text("username").filter(|name| !name.is_empty()).unwrap_or("git".into()), password))
}

fn login(secret: &Secret, registry: &str) -> Option<RegistryAuth> {
    let file =
        |key: &str| serde_json::from_slice::<Value>(sidecar_util::without_bom(&secret.data.as_ref()?.get(key)?.0)).ok();
    let logins =
        file(".dockerconfigjson").and_then(|file| file.get("auths").cloned()).or_else(|| file(".dockercfg"))?;
    let (_, login) = logins.as_object()?.iter().find(|(address, _)| is_of(address, registry))?;
    if let Some((user, password)) = login["username"].as_str().zip(login["password"].as_str()) {
        return Some(RegistryAuth::Basic(user.into(), password.into()));
    }
    let joined = String::from_utf8(STANDARD.decode(login["auth"].as_str()?).ok()?).ok()?;
    joined.split_once(':').map(|(user, password)| RegistryAuth::Basic(user.into(), password.into()))
}

/// Returns whether an address in a Docker config matches the registry. The address can include a scheme and a path, and
/// can use `*` for a part of the hostname.
fn is_of(address: &str, registry: &str) -> bool {
    let host = address.rsplit("://").next().and_then(|rest| rest.split('/').next()).unwrap_or_default();
    let host = if ["index.docker.io", "registry-1.docker.io"].contains(&host) { "docker.io" } else { host };
    let (parts, wanted) = (host.split('.'), registry.split('.'));
    parts.clone().count() == wanted.clone().count()
        && parts.zip(wanted).all(|(part, wanted)| part == "*" || part == wanted)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use serde_json::json;

    use super::*;
    use crate::fixtures::api_server::ApiServer;

    #[tokio::test]
    async fn a_login_goes_only_to_its_registry() {
        let (server, client) = ApiServer::start();
        let auths = json!({ "auths": {
            "https://index.docker.io/v1/": { "auth": STANDARD.encode("hub:a:b") },
            "*.registry.example": { "username": "own", "password": "c" },
        }});
        let data = json!({ ".dockerconfigjson": ByteString(auths.to_string().into()) });
        server.put("/api/v1/namespaces/a/secrets/pull", json!({ "metadata": { "name": "pull" }, "data": data }));
        let account = json!({ "metadata": { "name": "own" }, "imagePullSecrets": [{ "name": "pull" }] });
        server.put("/api/v1/namespaces/a/serviceaccounts/own", account);
        let secrets = PullSecrets { namespace: "a".into(), names: vec!["missing".into()], account: Some("own".into()) };
        for (registry, expected) in [
            ("docker.io", RegistryAuth::Basic("hub".into(), "a:b".into())),
            ("eu.registry.example", RegistryAuth::Basic("own".into(), "c".into())),
            ("eu.registry.example:5000", RegistryAuth::Anonymous),
            ("eu.registry.example.other", RegistryAuth::Anonymous),
        ] {
            assert_eq!(find(&client, Some(&secrets), registry).await, Ok(expected), "{registry}");
        }
    }
}
