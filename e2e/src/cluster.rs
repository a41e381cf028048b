//! Starts, repairs and removes a Kubernetes cluster whose components are plain processes on this host.
//!
//! Each run compares the desired processes with the running ones, and remembers nothing of earlier runs except the
//! files on disk. A first start, a second start and a repair therefore use the same code.

pub mod addresses;
pub mod choice;
mod control_plane;
pub mod daemon;
pub mod machine;
mod network;
mod node;
mod objects;
pub mod pki;
pub mod programs;
pub mod provisioner;
mod state;
pub mod store;
mod teardown;

use std::{
    fmt::Write as _,
    fs,
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

pub use self::network::BRIDGE;
pub use self::state::{NODES_MAX, State, StoreKind, Wanted};
use self::{
    addresses::Addresses,
    daemon::{Daemon, DaemonState, Registry},
    network::{Ensured, Network},
    pki::Pki,
    programs::Programs,
};
use crate::{
    command,
    image::{self, Workspace},
    kubectl::Kubectl,
    layout::{Layout, write_file},
    progress::{Progress, Step, megabytes},
    wait::wait_until,
};

/// Time for a process to become healthy. This takes seconds on an idle machine, and much longer next to a compiler.
const START_DEADLINE: Duration = Duration::from_mins(3);
/// Time for which a running process can fail its health check before it is restarted.
const HEALTH_GRACE: Duration = Duration::from_secs(15);
/// Time for a process to exit after SIGTERM.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
/// Timeout of an HTTP health check.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Settings shared by all parts of a cluster.
struct Site {
    layout: Layout,
    addresses: Addresses,
    network: Network,
    programs: Programs,
    /// Names of the nodes. The number of a node is its position, counted from 1.
    nodes: Vec<String>,
    store: StoreKind,
}

/// A process of the cluster and its health check.
struct Member {
    daemon: Daemon,
    health: Health,
}

/// Health check of a process.
enum Health {
    /// GET over HTTP that must return status 200: `host:port` and path.
    Http(String, &'static str),
    /// GET over HTTPS with the administrator's certificate: base URL and path.
    Api(String, &'static str),
    /// Version query to containerd on this socket.
    Containerd(PathBuf),
    /// Connection to this unix socket.
    Socket(PathBuf),
    /// No check: the process only has to run.
    Alive,
}

/// A cluster, running or not.
pub struct Cluster {
    site: Site,
    registry: Registry,
    state: State,
}

/// One line in the output of `status`.
pub struct MemberStatus {
    /// Name of the process.
    pub name: String,
    /// Process id, if the process is running.
    pub pid: Option<i32>,
    /// Resident memory.
    pub resident_bytes: Option<u64>,
}

impl Cluster {
    /// Loads the cluster and applies the requested settings.
    pub fn open(layout: &Layout, programs: Programs, wanted: &Wanted) -> Result<Self> {
        let state = State::settle(State::load(layout)?, wanted)?;
        let addresses = state.addresses()?;
        let network = Network::new(addresses, network_namespace(layout), layout.name());
        let site = Site {
            layout: layout.clone(),
            addresses,
            network,
            programs,
            nodes: state.node_names(),
            store: state.store,
        };
        Ok(Self { registry: Registry::new(layout), site, state })
    }

    /// `kubectl` with administrator rights.
    pub fn kubectl(&self) -> Kubectl {
        Kubectl::new(self.site.programs.path("kubectl"), self.site.layout.kubeconfig())
    }

    /// Addresses of the cluster's network.
    pub fn addresses(&self) -> Addresses {
        self.site.addresses
    }

    /// Names of the nodes.
    pub fn nodes(&self) -> &[String] {
        &self.site.nodes
    }

    /// Starts stopped processes, restarts broken and outdated ones, and does not touch the others.
    ///
    /// # Errors
    /// If a process does not become healthy, the error contains the end of its log.
    pub fn start(&mut self, progress: &Progress, workspace: &Workspace) -> Result<()> {
        progress.step("leftovers", |step| self.clear_leftovers(step))?;
        self.state.boot_id = daemon::boot_id();
        self.state.save(&self.site.layout)?;
        progress.step("network", |step| self.start_network(step))?;
        let pki = Pki::new(self.site.layout.pki());
        control_plane::administrator(&self.site, &pki)?;
        let site = &self.site;
        let pause = image::pause()?;
        let mut runtimes = match site.store {
            StoreKind::Etcd => vec![control_plane::etcd(site, &pki)?],
            StoreKind::Mycelium => control_plane::stores(site, &workspace.program("mycelium-sidecar")?)?,
        };
        node::write_cni(site)?;
        for name in &site.nodes {
            node::ensure_cgroup(site.layout.name(), name)?;
            self.machine(name)?.resume()?;
            runtimes.push(node::containerd(site, name, &pause.reference())?);
        }
        progress.step("store, containerd", |step| self.ensure(step, &runtimes))?;
        progress.step("kube-apiserver", |step| self.ensure(step, &[control_plane::api_server(site, &pki)?]))?;
        progress.step("base objects", |step| self.apply_base_objects(step))?;
        progress.step("controllers, nodes, DNS", |step| {
            let mut rest = vec![
                control_plane::controller_manager(site, &pki)?,
                control_plane::scheduler(site, &pki)?,
                control_plane::proxy(site, &pki)?,
                control_plane::dns(site, &pki)?,
                control_plane::volumes(site, &pki)?,
            ];
            for (name, number) in site.nodes.iter().zip(1..) {
                rest.push(node::kubelet(site, &pki, name, name, number)?);
            }
            self.ensure(step, &rest)
        })?;
        progress.step("pause image", |step| {
            let imported = image::import(step, &self.runtimes(), &[pause])?;
            if imported == 0 {
                step.unchanged("already imported");
            } else {
                step.changed("imported");
            }
            Ok(())
        })?;
        progress.step("nodes ready", |step| self.wait_for_nodes(step))?;
        progress.step("network policies", |step| self.ensure(step, &[control_plane::policies(site, &pki)?]))
    }

    /// containerd sockets of the nodes.
    pub fn runtimes(&self) -> Vec<PathBuf> {
        self.site.nodes.iter().map(|node| self.site.layout.containerd_socket(node)).collect()
    }

    /// Processes of the cluster and their memory.
    pub fn status(layout: &Layout) -> Result<Vec<MemberStatus>> {
        let entries = match fs::read_dir(layout.run()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.context("cannot read the directory of process files")?,
        };
        let registry = Registry::new(layout);
        let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut names: Vec<String> = names.filter_map(|name| name.strip_suffix(".pid").map(str::to_owned)).collect();
        names.sort();
        let member = |name: String| {
            let pid = registry.pid(&name);
            MemberStatus { name, pid, resident_bytes: pid.and_then(daemon::resident_bytes) }
        };
        Ok(names.into_iter().map(member).collect())
    }

    /// Removes the cluster and all its traces on the machine. Keeps built programs and images.
    pub fn remove(layout: &Layout, progress: &Progress) -> Result<()> {
        let state = State::load(layout).unwrap_or_default();
        let registry = Registry::new(layout);
        let addresses = state.as_ref().map_or(addresses::DEFAULT_NETWORK, |state| &state.network).parse()?;
        let network = Network::new(addresses, network_namespace(layout), layout.name());
        progress.step("processes", |step| {
            match teardown::processes(layout, &registry)? {
                0 => step.unchanged("none"),
                ended => step.changed(format!("{ended} stopped")),
            }
            Ok(())
        })?;
        progress.step("mounts, network, cgroups", |step| {
            let removed = network.remove()?;
            let mounts = teardown::mounts(&layout.cluster())?;
            teardown::cgroups(layout)?;
            teardown::shared_places(layout);
            if removed || mounts > 0 {
                step.changed("removed");
            } else {
                step.unchanged("none");
            }
            Ok(())
        })?;
        progress.step("files", |step| {
            if let Some(state) = &state {
                state.restore_kernel_settings();
            }
            match fs::remove_dir_all(layout.cluster()) {
                Err(error) if error.kind() == ErrorKind::NotFound => step.unchanged("none"),
                result => {
                    result.with_context(|| format!("cannot remove `{}`", layout.cluster().display()))?;
                    step.changed(format!("removed {}", layout.cluster().display()));
                }
            }
            Ok(())
        })
    }

    /// Removes the remains of an earlier boot or of a lost network namespace, which would prevent a new start.
    fn clear_leftovers(&self, step: &Step) -> Result<()> {
        let layout = &self.site.layout;
        let rebooted = self.state.boot_id != daemon::boot_id();
        if !rebooted && self.site.network.is_present() {
            step.unchanged("none");
            return Ok(());
        }
        step.say("stopping processes of the last run");
        let ended = teardown::processes(layout, &self.registry)?;
        self.site.network.remove()?;
        let mounts = teardown::mounts(&layout.cluster())?;
        teardown::shared_places(layout);
        // Sockets, process files and assigned addresses are useless without their processes. Data and images are kept.
        match fs::remove_dir_all(layout.run()) {
            Err(error) if error.kind() == ErrorKind::NotFound => step.unchanged("none"),
            result => {
                result.with_context(|| format!("cannot remove `{}`", layout.run().display()))?;
                step.changed(format!("removed {ended} processes, {mounts} mounts"));
            }
        }
        Ok(())
    }

    fn start_network(&self, step: &Step) -> Result<()> {
        match self.site.network.ensure(self.state.nodes)? {
            Ensured::Unchanged => step.unchanged(format!("already has {}", self.site.addresses)),
            Ensured::Repaired => step.changed("repaired"),
            Ensured::Created => step.changed(format!("created {}", self.site.addresses)),
        }
        Ok(())
    }

    /// Makes sure that these processes run, are healthy and have the current configuration. Starts them together, then
    /// waits for each one in order.
    fn ensure(&self, step: &Step, members: &[Member]) -> Result<()> {
        let mut started = Vec::new();
        for member in members {
            let name = &member.daemon.name;
            step.say(format!("checking {name}"));
            match self.registry.state(&member.daemon)? {
                DaemonState::Running(_) if self.is_healthy(member) => continue,
                DaemonState::Running(_) | DaemonState::Outdated(_) => {
                    step.say(format!("restarting {name}"));
                    self.registry.stop(name, STOP_PATIENCE);
                }
                DaemonState::Stopped => {}
            }
            let socket = node::device_socket_created();
            self.registry.start(&member.daemon)?;
            started.push(name.as_str());
            // Each kubelet replaces the same socket, and exits if another one does so at the same moment.
            if name.starts_with("kubelet-") {
                self.registry.wait_healthy(name, START_DEADLINE, || match node::device_socket_created() {
                    Some(created) if Some(created) != socket => Ok(()),
                    _ => Err(format!("it has not created {}", node::DEVICE_SOCKET)),
                })?;
            }
        }
        for member in members.iter().filter(|member| started.contains(&member.daemon.name.as_str())) {
            step.say(format!("waiting for {}", member.daemon.name));
            self.registry.wait_healthy(&member.daemon.name, START_DEADLINE, || self.probe(&member.health))?;
        }
        if started.is_empty() {
            step.unchanged("already running");
        } else if started.len() == members.len() {
            step.changed("started");
        } else {
            step.changed(format!("started {}", started.join(", ")));
        }
        Ok(())
    }

    /// Whether a running process is healthy. Retries for a while, because a busy machine responds slowly.
    fn is_healthy(&self, member: &Member) -> bool {
        let begun = Instant::now();
        while self.probe(&member.health).is_err() {
            if begun.elapsed() > HEALTH_GRACE {
                return false;
            }
            thread::sleep(Duration::from_millis(300));
        }
        true
    }

    fn probe(&self, health: &Health) -> Result<(), String> {
        match health {
            Health::Alive => Ok(()),
            Health::Http(address, path) => http_get(address, path),
            Health::Api(server, path) => {
                let server = format!("--server={server}");
                let answer = self.kubectl().run(&[&server, "--request-timeout=5s", "get", "--raw", path]);
                answer.map(drop).map_err(|error| error.to_string())
            }
            Health::Socket(socket) => UnixStream::connect(socket)
                .map(drop)
                .map_err(|error| format!("cannot connect to `{}`: {error}", socket.display())),
            Health::Containerd(socket) => {
                let mut ctr = Command::new("ctr");
                ctr.arg("--address").arg(socket).args(["--connect-timeout", "2s", "version"]);
                command::run(&mut ctr).map(drop).map_err(|error| error.to_string())
            }
        }
    }

    fn apply_base_objects(&self, step: &Step) -> Result<()> {
        let manifest = serde_json::to_vec(&objects::base(self.site.addresses))?;
        if self.kubectl().apply_changes(&manifest)? {
            step.changed("applied");
        } else {
            step.unchanged("already applied");
        }
        Ok(())
    }

    fn wait_for_nodes(&self, step: &Step) -> Result<()> {
        let kubectl = self.kubectl();
        let mut waited = false;
        wait_until(START_DEADLINE, "every node to be Ready", || {
            let list = kubectl.json(&["get", "nodes"])?;
            let missing = self.nodes().iter().filter(|name| !is_ready(&list, name));
            let missing: Vec<&str> = missing.map(String::as_str).collect();
            if missing.is_empty() {
                return Ok(());
            }
            waited = true;
            step.say(format!("waiting for {}", missing.join(", ")));
            bail!("not Ready: {}", missing.join(", "))
        })?;
        let text = format!("{} of {}", self.nodes().len(), self.nodes().len());
        if waited {
            step.changed(text);
        } else {
            step.unchanged(text);
        }
        Ok(())
    }
}

impl Site {
    /// A process that runs a built program.
    fn program(&self, name: &str, program: &str) -> Daemon {
        Daemon::new(name, self.programs.path(program), self.network.namespace())
    }

    /// A process that runs a program installed on the machine.
    fn system_program(&self, name: &str, program: &str) -> Result<Daemon> {
        let path = crate::packages::find(program).with_context(|| format!("`{program}` is not installed"))?;
        Ok(Daemon::new(name, path, self.network.namespace()))
    }

    /// Creates a copy of a program of the workspace, because compiling replaces the original file.
    fn copy_program(&self, name: &str, original: &Path) -> Result<PathBuf> {
        let content = fs::read(original).with_context(|| format!("cannot read `{}`", original.display()))?;
        // The file name contains a hash, so that a new version counts as a changed process.
        let path = self.layout.run().join(name).with_extension(&crate::sha256_hex(&content)[..12]);
        if write_file(&path, &content, 0o755)? {
            for entry in
                fs::read_dir(self.layout.run()).context("cannot read the directory of process files")?.flatten()
            {
                let is_copy = entry.path().file_stem().is_some_and(|stem| stem == name);
                let older = is_copy && entry.path() != path;
                if older {
                    daemon::remove_if_present(&entry.path())?;
                }
            }
        }
        Ok(path)
    }

    fn write_config(&self, name: &str, config: &Value) -> Result<PathBuf> {
        let path = self.layout.config().join(name);
        write_file(&path, &serde_json::to_vec_pretty(config)?, 0o644)?;
        Ok(path)
    }
}

/// Formats the output of `status`.
pub fn status_table(members: &[MemberStatus]) -> String {
    let mut text = format!("{:<28} {:>9} {:>10}\n", "PROCESS", "PID", "MEMORY");
    let mut total = 0;
    for member in members {
        let pid = member.pid.map_or_else(|| "stopped".to_owned(), |pid| pid.to_string());
        let memory = member.resident_bytes.map_or_else(|| "-".to_owned(), megabytes);
        total += member.resident_bytes.unwrap_or(0);
        let _ = writeln!(text, "{:<28} {pid:>9} {memory:>10}", member.name);
    }
    let _ = writeln!(text, "{:<28} {:>9} {:>10}", "total (shared pages twice)", "", megabytes(total));
    text
}

/// File of the network namespace in which the processes and pods of the cluster run.
pub fn network_namespace(layout: &Layout) -> PathBuf {
    layout.cluster().join("network")
}

fn is_ready(nodes: &Value, name: &str) -> bool {
    let items = nodes["items"].as_array().map_or_default(Vec::as_slice);
    items.iter().filter(|node| node["metadata"]["name"] == name).any(|node| {
        let conditions = node["status"]["conditions"].as_array().map_or_default(Vec::as_slice);
        conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    })
}

/// Minimal HTTP GET. The responses of local health checks are short, so no HTTP library is needed.
fn http_get(address: &str, path: &str) -> Result<(), String> {
    let socket: SocketAddr = address.parse().map_err(|error| format!("`{address}`: {error}"))?;
    let get = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&socket, PROBE_TIMEOUT)?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())?;
        let mut answer = String::new();
        stream.take(16 << 10).read_to_string(&mut answer)?;
        Ok(answer)
    };
    let answer = get().map_err(|error| format!("http://{address}{path}: {error}"))?;
    let status = answer.lines().next().unwrap_or_default();
    if status.split(' ').nth(1) == Some("200") { Ok(()) } else { Err(format!("http://{address}{path}: {status}")) }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use serde_json::json;

    use super::*;

    fn answering(answer: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 512];
            let _ = stream.read(&mut request).unwrap();
            stream.write_all(answer.as_bytes()).unwrap();
        });
        address
    }

    #[test]
    fn only_status_200_is_healthy() {
        assert_eq!(http_get(&answering("HTTP/1.0 200 OK\r\n\r\nok"), "/healthz"), Ok(()));
        let error = http_get(&answering("HTTP/1.1 503 Service Unavailable\r\n\r\n"), "/healthz").unwrap_err();
        assert!(error.contains("503"), "{error}");
        // The system gives the port of a bound socket to no other test.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        assert!(http_get(&closed.local_addr().unwrap().to_string(), "/").is_err());
    }

    #[test]
    fn node_is_ready_if_its_own_ready_condition_is_true() {
        let node = |name: &str, status: &str| {
            json!({
                "metadata": { "name": name },
                "status": { "conditions": [{ "type": "MemoryPressure", "status": "True" }, { "type": "Ready", "status": status }] },
            })
        };
        let list = json!({ "items": [node("a", "True"), node("b", "False")] });
        assert!(is_ready(&list, "a"));
        assert!(!is_ready(&list, "b"));
        assert!(!is_ready(&list, "c"));
    }
}
