//! Provides the manual's prerequisites: an empty cluster, the registry `registry.example`, the subtensor node
//! `my-node.example`, a wallet with a registered hotkey, and a subnet's image. Everything runs in the cluster's network
//! namespace, so no packet leaves the host.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use e2e::{
    cluster::State,
    cluster::daemon::{Daemon, Registry},
    cluster::pki::{Pair, Pki, Subject},
    command,
    layout::Layout,
    packages,
};

pub(crate) const PATIENCE: Duration = Duration::from_mins(3);

/// The image that the reader of docs/subnets.md replaces.
const PYTHON_IMAGE: &str = "python:3.12";
/// The fields that a subnet with an image does not need, and `updates`, because no registry has the test's image.
const FIELDS_FOR_GIT: [&str; 3] = ["source:", "command:", "updates:"];

/// The credentials in docs/reference/install.md, `USER` and `PASSWORD`, as docker-registry stores them.
const LOGIN: &str = "USER:$2a$05$QdNJJipZ5Dmu1n0L2RQAYuKoyKQoSSWSzxOvFFZ5AI9aBiQifeFNe\n";

/// An empty cluster, with a registry and a chain beside it.
pub(crate) struct World {
    pub(crate) layout: Layout,
    pub(crate) checkout: PathBuf,
    pub(crate) gateway: Ipv4Addr,
    authority: PathBuf,
    serving: Pair,
}

impl World {
    pub(crate) fn new() -> Result<Self> {
        Self::with_machines(1)
    }

    pub(crate) fn with_machines(count: u8) -> Result<Self> {
        let checkout = fs::canonicalize(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))?;
        let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
        ensure!(
            !layout.cluster().exists() && !layout.kind_kubeconfig().exists(),
            "the cluster `{}` exists, and this test needs an empty one: run `make test-all`, which uses a cluster of its own",
            layout.name()
        );
        let mut cluster = Command::new(env!("CARGO_BIN_EXE_mycelium-cluster"));
        command::run(
            cluster.args(["start", &format!("--nodes={count}")]).env("CLUSTER", "local").current_dir(&checkout),
        )?;
        let gateway = State::load(&layout)?.context("the cluster has no state")?.addresses()?.gateway();

        let pki = Pki::new(layout.cluster().join("release"));
        let authority = pki.authority("registry-ca")?;
        let serves = ["registry.example".to_owned(), gateway.to_string()];
        let subject = Subject { file: "registry", user: "registry", group: None, serves: &serves };
        let serving = pki.issue(&authority, &subject)?;
        let world = Self { layout, checkout, gateway, authority: authority.certificate(), serving };

        let names = format!("{gateway} registry.example my-node.example git.example\n127.0.0.1 localhost\n");
        fs::write(world.layout.hosts(), names)?;
        let settings = world.layout.registries().join("registry.example");
        fs::create_dir_all(&settings)?;
        let authority = world.authority.display();
        fs::write(
            settings.join("hosts.toml"),
            format!("server = \"https://{gateway}\"\n[host.\"https://{gateway}\"]\nca = \"{authority}\"\n"),
        )?;
        Ok(world)
    }

    /// Starts a process in the network of the cluster. `mycelium-cluster down` ends it.
    pub(crate) fn serve(&self, daemon: &Daemon, port: u16) -> Result<()> {
        let registry = Registry::new(&self.layout);
        registry.stop(&daemon.name, Duration::from_secs(5));
        registry.start(daemon)?;
        let connect =
            || std::net::TcpStream::connect((self.gateway, port)).map(drop).map_err(|error| error.to_string());
        registry.wait_healthy(&daemon.name, PATIENCE, connect)
    }

    pub(crate) fn daemon(&self, name: &str, program: PathBuf) -> Daemon {
        Daemon::new(name, program, &self.layout.cluster().join("network"))
    }

    /// Starts or restarts the registry. A private one asks for a login.
    pub(crate) fn serve_registry(&self, private: bool) -> Result<()> {
        let folder = self.layout.cluster().join("release");
        let login = folder.join("htpasswd");
        fs::write(&login, LOGIN)?;
        let access = format!("auth: {{ htpasswd: {{ realm: registry, path: {} }} }}\n", login.display());
        let config = format!(
            "version: 0.1\nstorage: {{ filesystem: {{ rootdirectory: {} }} }}\n\
             http: {{ addr: '{}:443', tls: {{ certificate: {}, key: {} }} }}\n{}",
            folder.join("storage").display(),
            self.gateway,
            self.serving.certificate.display(),
            self.serving.key.display(),
            if private { &access } else { "" }
        );
        let file = folder.join("registry.yaml");
        fs::write(&file, config)?;
        let program = packages::unpacked("docker-registry", "docker-registry")?;
        self.serve(&self.daemon("registry", program).arg("serve").arg(file), 443)
    }

    pub(crate) fn serve_chain(&self, genesis: &Path) -> Result<()> {
        let program = program("mycelium-devchain")?;
        let chain = self.daemon("chain", program).flag("listen", format!("{}:9944", self.gateway));
        // The weights of the genesis count for 555 blocks, and the validator must become Ready in that time.
        self.serve(&chain.flag("block-time", "500ms").flag("genesis", genesis), 9944)
    }

    /// A shell for this script that resolves the names of this test and trusts its registry.
    pub(crate) fn bash(&self, script: &str, home: Option<&Path>) -> Command {
        let target = Path::new(env!("CARGO_BIN_EXE_mycelium-cluster"));
        let mut shell = Command::new("unshare");
        shell
            .args([
                "--mount",
                "--",
                "bash",
                "-c",
                "mount --bind \"$1\" /etc/hosts && exec bash -euo pipefail -c \"$2\" 2>&1",
                "-",
            ])
            .arg(self.layout.hosts())
            .arg(script)
            .current_dir(&self.checkout)
            .env("KUBECONFIG", self.layout.kubeconfig())
            .env("CARGO_TARGET_DIR", target.ancestors().nth(2).unwrap_or(target))
            .env("SSL_CERT_FILE", &self.authority)
            .env("CURL_CA_BUNDLE", &self.authority)
            .env("PATH", format!("{}:{}", self.layout.bin().display(), std::env::var("PATH").unwrap_or_default()));
        if let Some(home) = home {
            shell.env("HOME", home);
        }
        shell
    }

    /// Runs a script in [`Self::bash`], and returns what it printed.
    pub(crate) fn shell(&self, script: &str, home: Option<&Path>) -> Result<String, String> {
        let (status, output, errors) =
            command::finish(&mut self.bash(script, home), &[]).map_err(|error| format!("{error:#}"))?;
        let text = format!("{output}{errors}");
        if status.success() { Ok(text) } else { Err(text) }
    }

    /// The commands of a page that a reader copies: the blocks with the mark `<!-- test: NAME -->`.
    pub(crate) fn blocks(&self, page: &str, name: &str) -> Result<Vec<String>> {
        let text = fs::read_to_string(self.checkout.join(page))?;
        let mark = format!("<!-- test: {name} -->\n```sh\n");
        let blocks = text.split(&mark).skip(1).filter_map(|block| block.split_once("```"));
        let blocks: Vec<String> = blocks.map(|(commands, _)| commands.to_owned()).collect();
        ensure!(!blocks.is_empty(), "{page} has no block for the test `{name}`");
        Ok(blocks)
    }

    /// Starts the chain, and runs the commands that install Mycelium and then those of the first validator in docs/subnets.md.
    pub(crate) fn first_validator(&self, install: &str, home: &Path) -> Result<()> {
        let run = |script: &str, home| self.shell(script, home).map_err(anyhow::Error::msg);
        let hotkeys = home.join(".bittensor/wallets/owner/hotkeys");
        fs::create_dir_all(&hotkeys)?;
        let quickstart = fs::read_to_string(self.checkout.join("e2e/quickstart.yaml"))?;
        let hotkey =
            quickstart.lines().find(|line| line.contains("\"ss58Address\"")).context("no hotkey in the quickstart")?;
        fs::write(hotkeys.join("hot"), hotkey.trim())?;

        let subnet = run(&format!("{} subnet-image bittensor-11", env!("CARGO_BIN_EXE_mycelium-cluster")), None)?;
        let subnet = subnet.lines().next_back().context("the image of the subnet has no name")?;
        self.serve_chain(&self.checkout.join("e2e/quickstart.genesis.json"))?;
        run(install, Some(home))?;
        let commands = self.blocks("docs/subnets.md", "validator")?.concat();
        let is_for_git = |line: &&str| FIELDS_FOR_GIT.iter().any(|field| line.trim_start().starts_with(field));
        let commands: String = commands.split_inclusive('\n').filter(|line| !is_for_git(line)).collect();
        let output = run(&commands.replace(PYTHON_IMAGE, subnet).replace("--timeout=6h", "--timeout=5m"), Some(home))?;
        let row = output.lines().find(|line| line.starts_with("sn1")).context("no validator in the table")?;
        ensure!(row.split_whitespace().nth(1) == Some("True"), "{output}");
        run("kubectl wait --for=condition=WalletHook validator/sn1 --timeout=3m", None).map(drop)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let mut cluster = Command::new(env!("CARGO_BIN_EXE_mycelium-cluster"));
        let _ = command::run(cluster.arg("down").current_dir(&self.checkout));
    }
}

fn program(name: &str) -> Result<PathBuf> {
    let folder = Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")).parent().context("a program without a folder")?;
    let program = folder.join(name);
    ensure!(program.exists(), "`{}` does not exist: run `make build` first", program.display());
    Ok(program)
}
