//! Runs a real API server and etcd on loopback, without a kubelet, scheduler or controllers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use e2e::bench::free_ports;
use e2e::cluster::pki::{self, Pki, Subject};
use e2e::cluster::programs::Programs;
use e2e::layout::Layout;
use e2e::wait::wait_until;
use kube::Client;
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use tempfile::TempDir;

const PATIENCE: Duration = Duration::from_mins(1);

/// The processes. Dropping the value kills them.
pub(crate) struct ApiServer {
    folder: TempDir,
    processes: Vec<Child>,
    pub(crate) port: u16,
}

/// A request from the audit log.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) user: String,
    pub(crate) verb: String,
    pub(crate) resource: String,
    pub(crate) name: String,
}

impl Request {
    pub(crate) fn is_write(&self) -> bool {
        !["get", "list", "watch"].contains(&self.verb.as_str())
    }
}

impl ApiServer {
    /// Starts the programs that `make up` has built.
    pub(crate) fn start() -> anyhow::Result<Self> {
        let home = std::env::var_os("MYCELIUM_HOME").map(PathBuf::from);
        let programs = Programs::chosen(&Layout::new(home)?)?;
        let folder = tempfile::tempdir()?;
        let home = folder.path().to_owned();
        let at = |name: &str| home.join(name);
        let keys = Pki::new(at("pki"));
        let authority = keys.authority("ca")?;
        let hosts = ["127.0.0.1".to_owned()];
        let subject = Subject { file: "server", user: "kube-apiserver", group: None, serves: &hosts };
        let (serving, tokens) = (keys.issue(&authority, &subject)?, keys.token_key()?);
        let [etcd, peers, port] = free_ports()?;
        let policy = json!({
            "apiVersion": "audit.k8s.io/v1",
            "kind": "Policy",
            "omitStages": ["RequestReceived", "ResponseStarted"],
            "rules": [
                { "level": "None", "users": ["bench", "system:apiserver"] },
                { "level": "Metadata" },
            ],
        });
        std::fs::write(at("audit.json"), policy.to_string())?;
        let flag = |name: &str, value: &Path| format!("--{name}={}", value.display());
        let log = |name: &str| File::create(at(name)).map(Stdio::from);
        let mut server = Self { port, processes: Vec::new(), folder };
        let client_url = format!("http://127.0.0.1:{etcd}");
        let peer_url = format!("http://127.0.0.1:{peers}");
        let etcd = Command::new(programs.path("etcd"))
            .args([flag("data-dir", &at("etcd")), "--log-level=warn".into(), "--unsafe-no-fsync".into()])
            .args([format!("--listen-client-urls={client_url}"), format!("--advertise-client-urls={client_url}")])
            .args([format!("--listen-peer-urls={peer_url}"), format!("--initial-advertise-peer-urls={peer_url}")])
            .arg(format!("--initial-cluster=default={peer_url}"))
            .stdout(Stdio::null())
            .stderr(log("etcd.log")?)
            .spawn()
            .context("cannot start etcd")?;
        server.processes.push(etcd);
        let api_server = Command::new(programs.path("kube-apiserver"))
            .args([format!("--etcd-servers={client_url}"), format!("--secure-port={port}")])
            .args(["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"])
            .args(["--service-cluster-ip-range=10.0.0.0/16", "--authorization-mode=AlwaysAllow"])
            .args(["--service-account-issuer=https://kubernetes.default.svc", "--profiling=false"])
            .args([flag("tls-cert-file", &serving.certificate), flag("tls-private-key-file", &serving.key)])
            .arg(flag("client-ca-file", &authority.certificate()))
            .arg(flag("service-account-key-file", &tokens.certificate))
            .arg(flag("service-account-signing-key-file", &tokens.key))
            .args([flag("audit-policy-file", &at("audit.json")), flag("audit-log-path", &at("audit.log"))])
            .stdout(Stdio::null())
            .stderr(log("kube-apiserver.log")?)
            .spawn()
            .context("cannot start kube-apiserver")?;
        server.processes.push(api_server);
        Ok(server)
    }

    /// Writes a kubeconfig for this user and returns its path.
    pub(crate) fn kubeconfig(&self, user: &str) -> anyhow::Result<PathBuf> {
        let keys = Pki::new(self.folder.path().join("pki"));
        let authority = keys.authority("ca")?;
        let subject = Subject { file: user, user, group: Some("system:masters"), serves: &[] };
        let pair = keys.issue(&authority, &subject)?;
        let path = self.folder.path().join(format!("{user}.kubeconfig"));
        std::fs::write(&path, pki::kubeconfig(&self.url(), &authority, &pair, user)?)?;
        Ok(path)
    }

    /// Certificate of the authority, in PEM.
    pub(crate) fn authority(&self) -> anyhow::Result<PathBuf> {
        Ok(Pki::new(self.folder.path().join("pki")).authority("ca")?.certificate())
    }

    fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// A client for the benchmark itself, as soon as the server is ready.
    pub(crate) async fn client(&self) -> anyhow::Result<Client> {
        let config = Kubeconfig::read_from(self.kubeconfig("bench")?)?;
        let config = kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await?;
        let client = Client::try_from(config)?;
        let started = std::time::Instant::now();
        loop {
            let ready = client.request_text(http::Request::get("/readyz").body(Vec::new())?).await;
            match ready {
                Ok(_) => return Ok(client),
                Err(error) if started.elapsed() > PATIENCE => {
                    let log =
                        std::fs::read_to_string(self.folder.path().join("kube-apiserver.log")).unwrap_or_default();
                    let end = log.lines().rev().take(5).collect::<Vec<_>>().join("\n");
                    return Err(error).context(format!("the API server did not become ready:\n{end}"));
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Starts to count requests.
    pub(crate) fn mark(&self) -> u64 {
        std::fs::metadata(self.folder.path().join("audit.log")).map_or(0, |log| log.len())
    }

    /// All requests since a mark, except those of the benchmark.
    pub(crate) fn requests(&self, since: u64) -> anyhow::Result<Vec<Request>> {
        let mut log = File::open(self.folder.path().join("audit.log"))?;
        // The line that was being written at the mark belongs to the time before it.
        log.seek(SeekFrom::Start(since.saturating_sub(1)))?;
        let mut text = String::new();
        log.read_to_string(&mut text)?;
        let text = if since == 0 { &*text } else { text.split_once('\n').map_or("", |(_, rest)| rest) };
        // The last line may be incomplete.
        let complete = text.rsplit_once('\n').map_or("", |(complete, _)| complete);
        let request = |line: &str| -> anyhow::Result<Request> {
            let entry: Value = serde_json::from_str(line)?;
            let word = |pointer: &str| entry.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
            Ok(Request {
                user: word("/user/username"),
                verb: word("/verb"),
                resource: word("/objectRef/resource"),
                name: word("/objectRef/name"),
            })
        };
        complete.lines().map(request).collect()
    }

    /// Waits until a user has sent nothing but reads for `silence`.
    pub(crate) fn wait_for_silence(&self, user: &str, silence: Duration, patience: Duration) -> anyhow::Result<()> {
        let mut mark = (self.mark(), std::time::Instant::now());
        wait_until(patience, "the writes to end", || {
            let writes = self.requests(mark.0)?.into_iter().filter(|request| {
                // The leader renews its Lease all the time.
                request.user == user && request.is_write() && request.resource != "leases"
            });
            let mut by_kind = BTreeMap::<_, usize>::new();
            for request in writes {
                *by_kind.entry((request.verb, request.resource)).or_default() += 1;
            }
            if !by_kind.is_empty() {
                mark = (self.mark(), std::time::Instant::now());
                anyhow::bail!("the last writes were {by_kind:?}");
            }
            anyhow::ensure!(mark.1.elapsed() >= silence, "the writes have just ended");
            Ok(())
        })
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
