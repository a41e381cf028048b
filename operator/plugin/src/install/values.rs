//! Merges the chart values. In increasing order of precedence, they come from the plugin's defaults, the installed
//! values, `--values`, `--set`, `--endpoint` and the images.

use std::ffi::OsString;
use std::fs;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use sidecar_util::Endpoint;

use super::Args;
use super::check::Check;
use super::helm::{Helm, Release};
use super::images::Images;
use crate::host;

const PUBLIC_ENDPOINTS: [&str; 2] = ["wss://entrypoint-finney.opentensor.ai:443", FALLBACK];
/// The Bittensor SDK's fallback endpoint, which a third party operates.
const FALLBACK: &str = "wss://lite.sub.latent.to:443";
/// Two names for the same server, so that one is no fallback for the other.
const ALIASES: [&str; 2] = ["wss://entrypoint-finney.opentensor.ai", "wss://lite.chain.opentensor.ai"];
/// The default priority class of the operator and the gateway on k3s. The kubelet does not evict pods of this class.
const PRIORITY_CLASS: &str = "system-cluster-critical";

#[derive(Default)]
pub(super) struct Values {
    /// The flags that pass the values to Helm.
    pub(super) flags: Vec<OsString>,
    /// The values that Helm computes from these flags, without the chart's defaults.
    pub(super) merged: Value,
}

impl Values {
    pub(super) fn merge(
        helm: &Helm,
        args: &Args,
        release: &Release,
        images: Option<&Images>,
        is_k3s: bool,
    ) -> Result<Self> {
        let mut flags = Vec::from(helm.values_file("installed.json", &release.values)?);
        flags.extend(args.values.iter().flat_map(|path| ["--values".into(), path.into()]));
        flags.extend(args.set.iter().map(|text| format!("--set={text}").into()));
        let own = merged(helm, &flags)?;

        if !args.endpoint.is_empty() {
            let escaped: Vec<String> = args.endpoint.iter().map(|url| url.replace(',', "\\,")).collect();
            flags.push(format!("--set-string=gateway.endpoints={{{}}}", escaped.join(",")).into());
        }
        let has_devchain = own["devchain"]["enabled"] == true;
        ensure!(
            !has_devchain || images.is_none_or(|images| images.names.contains_key("devchain")),
            "--images: devchain.enabled needs an image `devchain`: add its archive"
        );
        for (part, (repository, tag)) in images.iter().flat_map(|images| &images.names) {
            flags.push(format!("--set-string={part}.image.repository={repository},{part}.image.tag={tag}").into());
        }
        flags.splice(..0, helm.values_file("defaults.json", &defaults(&own, release.is_new(), is_k3s))?);
        Ok(Self { merged: merged(helm, &flags)?, flags })
    }

    /// Checks the chain endpoints. Problems are only warnings, because an endpoint may be reachable only from the
    /// cluster.
    pub(super) fn endpoint_checks(&self) -> Vec<Check> {
        let lists = ["gateway", "network"].map(|section| self.merged[section]["endpoints"].as_array());
        let urls: Vec<_> = lists.into_iter().flatten().flatten().filter_map(Value::as_str).collect();
        urls.iter().map(|url| endpoint_check(&Endpoint::from(*url))).chain(fallback_check(&urls)).collect()
    }
}

fn fallback_check(urls: &[&str]) -> Option<Check> {
    if urls.contains(&FALLBACK) {
        let text = format!(
            "Latent Holdings operates {FALLBACK}. An endpoint is trusted with your hotkey's account: use --endpoint to choose others"
        );
        return Some(Check::ok("fallback", text));
    }
    if urls.len() < 2 || !urls.iter().all(|url| ALIASES.iter().any(|alias| url.starts_with(alias))) {
        return None;
    }
    let text = format!(
        "your endpoints all point to the same server. To fall back on the endpoint of Latent Holdings, pass --endpoint {}",
        PUBLIC_ENDPOINTS.join(" --endpoint ")
    );
    Some(Check::warning("fallback", text))
}

pub(super) fn check_endpoints(urls: &[String]) -> Result<()> {
    urls.iter().try_for_each(|url| Endpoint::from(url.as_str()).check().context("--endpoint"))
}

/// Returns the plugin's default values, which depend on the user's values in `own`.
fn defaults(own: &Value, is_new: bool, is_k3s: bool) -> Value {
    let mut defaults = json!({});
    if is_k3s {
        defaults["operator"]["priorityClassName"] = json!(PRIORITY_CLASS);
        defaults["gateway"]["priorityClassName"] = json!(PRIORITY_CLASS);
    }
    let chains = [&own["gateway"]["endpoints"], &own["gateway"]["endpointsSecret"], &own["network"]["endpoints"]];
    if is_new && chains.iter().all(|value| value.is_null()) && own["devchain"]["enabled"] != true {
        defaults["gateway"]["endpoints"] = json!(PUBLIC_ENDPOINTS);
        // `import` creates a Network for each subnet.
        if own["network"].is_null() {
            defaults["network"]["create"] = json!(false);
        }
    }
    defaults
}

/// Merges the values by rendering a chart that prints them, because only Helm can parse its `--set` syntax.
fn merged(helm: &Helm, flags: &[OsString]) -> Result<Value> {
    let chart = helm.scratch.join("values");
    fs::create_dir_all(chart.join("templates"))?;
    fs::write(chart.join("Chart.yaml"), "apiVersion: v2\nname: values\nversion: 1.0.0\n")?;
    fs::write(chart.join("templates/values.yaml"), "values: {{ toJson .Values }}\n")?;
    let text =
        host::run(helm.template("values", "values").args(flags)).context("Helm cannot read --set or --values")?;
    let values = text.lines().find_map(|line| line.strip_prefix("values: "));
    Ok(serde_json::from_str(values.context("Helm did not print any values")?)?)
}

fn endpoint_check(endpoint: &Endpoint) -> Check {
    let uri: Option<axum::http::Uri> = endpoint.url().parse().ok();
    let host = uri.as_ref().and_then(|uri| uri.host()).unwrap_or_default().trim_matches(['[', ']']);
    if host.split('.').any(|label| label == "svc") {
        return Check::ok("endpoint", format!("{endpoint} is inside the cluster"));
    }
    let port = uri.as_ref().and_then(axum::http::Uri::port_u16).unwrap_or(if endpoint.has_tls() { 443 } else { 80 });
    let addresses: Vec<_> = (host, port).to_socket_addrs().into_iter().flatten().take(4).collect();
    if !addresses.is_empty() && addresses.iter().all(|address| address.ip().is_loopback()) {
        return Check::warning(
            "endpoint",
            format!("{endpoint} would refer to the pod itself: use the machine's address"),
        );
    }
    if addresses.iter().any(|address| TcpStream::connect_timeout(address, Duration::from_secs(3)).is_ok()) {
        return Check::ok("endpoint", format!("{endpoint} accepts connections"));
    }
    Check::warning(
        "endpoint",
        format!("{endpoint} cannot be reached from here: check it, or choose another one with --endpoint"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_names_who_operates_the_fallback_and_warns_about_aliases() {
        use crate::install::check::Level;

        let level = |urls: &[&str]| fallback_check(urls).map(|check| (check.level, check.text.contains("Latent")));
        assert_eq!(level(&PUBLIC_ENDPOINTS), Some((Level::Ok, true)));
        assert_eq!(level(&[PUBLIC_ENDPOINTS[0], "wss://lite.chain.opentensor.ai:443"]), Some((Level::Warning, true)));
        assert_eq!(level(&["wss://node.example", PUBLIC_ENDPOINTS[0]]), None);
    }

    #[test]
    fn public_chain_is_the_default_only_for_a_new_release_without_a_chain() {
        let public = |own: Value, is_new| !defaults(&own, is_new, false)["gateway"]["endpoints"].is_null();
        assert!(public(json!({ "operator": { "replicas": 1 } }), true));
        assert!(!public(json!({}), false));
        assert!(!public(json!({ "devchain": { "enabled": true } }), true));
        assert!(!public(json!({ "gateway": { "endpointsSecret": { "name": "a" } } }), true));
        assert_eq!(defaults(&json!({}), true, false)["network"], json!({ "create": false }));
        assert!(defaults(&json!({ "network": { "netuid": 7 } }), true, false)["network"].is_null());
    }
}
