//! Runs a sidecar as it would run in a pod: with a ServiceAccount, and a Lease that the operator has created.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::bench::chain::{Chain, NETUID};
use e2e::bench::free_ports;
use e2e::bench::process::Process;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::{Api, ListParams, PostParams};
use kube::{Client, ResourceExt as _};
use serde_json::json;
use sp_core::Pair as _;
use sp_core::sr25519::Pair;
use tempfile::TempDir;

use crate::api_server::ApiServer;
use crate::fleet::program;

/// After this time, the requests of the start are over, and a sidecar only renews its Lease.
pub(crate) const TIME_TO_IDLE: Duration = Duration::from_mins(1);

/// The node whose sidecar runs: a miner.
const NODE: usize = 101;
const NAMESPACE: &str = "bench-1";

/// Dropping the value kills the process.
pub(crate) struct Sidecar {
    child: Process,
    _folder: TempDir,
}

impl Sidecar {
    pub(crate) async fn start(server: &ApiServer, client: &Client, chain: &Chain) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let at = |name: &str| folder.path().join(name);
        let (_, seed) = Pair::from_string_with_seed(&format!("//Bench//hot{NODE}"), None)
            .map_err(|error| anyhow::anyhow!("{error:?}"))?;
        std::fs::write(at("hotkey"), format!("0x{}", hex::encode(seed.context("the key has no seed")?)))?;
        let network = json!({
            "network": "default",
            "endpoints": [chain.endpoint()],
            "netuid": NETUID,
            "genesis_hash": chain.genesis_hash,
            "allow_private_addresses": true,
            "minimum_stake": "1000",
            "verification_ttl_s": 60,
        });
        std::fs::write(at("network.json"), network.to_string())?;

        let account = format!("miner-node-{NODE}");
        let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), NAMESPACE);
        let request = TokenRequest {
            spec: TokenRequestSpec { expiration_seconds: Some(3600), ..TokenRequestSpec::default() },
            ..TokenRequest::default()
        };
        let token = accounts.create_token_request(&account, &PostParams::default(), &request).await?;
        let token = token.status.context("the API server gave no token")?.token;
        let mount = at("account");
        std::fs::create_dir(&mount)?;
        std::fs::write(mount.join("token"), token)?;
        std::fs::write(mount.join("namespace"), NAMESPACE)?;
        std::fs::copy(server.authority()?, mount.join("ca.crt"))?;

        let leases: Api<Lease> = Api::namespaced(client.clone(), NAMESPACE);
        let of_node = ListParams::default().labels(&format!("mycelium.network/node=node-{NODE}"));
        let lease = leases.list(&of_node).await?.items.pop().context("the operator made no Lease")?;

        let [http, peer] = free_ports()?;
        let flag = |name: &str, path: &Path| format!("--{name}={}", path.display());
        // Clients look for their service account at a fixed path, which this process gets in a mount namespace of its own.
        let script = "mount -t tmpfs tmpfs /run && mkdir -p /run/secrets/kubernetes.io && \
                      cp -r \"$0\" /run/secrets/kubernetes.io/serviceaccount && exec \"$@\"";
        let child = Command::new("unshare")
            .args(["--mount", "sh", "-c", script])
            .arg(&mount)
            .arg(program("MYCELIUM_SIDECAR")?)
            .args(["run", "--kind=miner", "--log=warn", "--probe-interval-s=0"])
            .args([format!("--listen=127.0.0.1:{http}"), format!("--peer-listen=127.0.0.1:{peer}")])
            .args([flag("config", &at("network.json")), flag("hotkey-file", &at("hotkey"))])
            .args([flag("data-dir", &at("data")), flag("socket", &at("sidecar.sock"))])
            .arg(format!("--lease={NAMESPACE}/{}", lease.name_any()))
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", server.port.to_string())
            .stdin(Stdio::null())
            .spawn()
            .map(Process)?;
        let mut sidecar = Self { child, _folder: folder };
        for _ in 0..60 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            ensure!(sidecar.child.try_wait()?.is_none(), "the sidecar has ended");
            let lease = leases.get(&lease.name_any()).await?;
            if lease.spec.and_then(|spec| spec.holder_identity).is_some_and(|holder| !holder.is_empty()) {
                return Ok(sidecar);
            }
        }
        anyhow::bail!("the sidecar did not take its Lease")
    }
}
