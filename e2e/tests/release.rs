//! A release as its users see it: `mycelium-cluster release` publishes to a registry, and the commands of README.md install it on an empty cluster.
//!
//! The test supplies what README.md asks its reader for: the registry `registry.example`, a chain node `my-node.example`, a
//! registered hotkey in a wallet, and the image of a subnet. All of them run in the network namespace of the cluster, so no packet
//! leaves the machine. The test starts a cluster and removes it again.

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
    kubectl::Kubectl,
    layout::Layout,
    packages,
    wait::wait_until,
};
use serde_json::Value;

const PATIENCE: Duration = Duration::from_mins(3);

/// The image that the reader of README.md replaces.
const SUBNET_IMAGE: &str = "registry.example/my-subnet/validator:1.0";

/// The credentials in docs/release.md, `USER` and `PASSWORD`, as docker-registry stores them.
const LOGIN: &str = "USER:$2a$05$QdNJJipZ5Dmu1n0L2RQAYuKoyKQoSSWSzxOvFFZ5AI9aBiQifeFNe\n";

/// An empty cluster, with a registry and a chain beside it.
struct World {
    layout: Layout,
    checkout: PathBuf,
    gateway: Ipv4Addr,
    authority: PathBuf,
    serving: Pair,
}

impl World {
    fn new() -> Result<Self> {
        let checkout = fs::canonicalize(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))?;
        let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
        ensure!(
            !layout.cluster().exists() && !layout.kind_kubeconfig().exists(),
            "the cluster `{}` exists, and this test needs an empty one: run `make e2e`, which uses a cluster of its own",
            layout.name()
        );
        let mut cluster = Command::new(env!("CARGO_BIN_EXE_mycelium-cluster"));
        command::run(cluster.arg("start").env("CLUSTER", "local").current_dir(&checkout))?;
        let gateway = State::load(&layout)?.context("the cluster has no state")?.addresses()?.gateway();

        let pki = Pki::new(layout.cluster().join("release"));
        let authority = pki.authority("registry-ca")?;
        let serves = ["registry.example".to_owned(), gateway.to_string()];
        let subject = Subject { file: "registry", user: "registry", group: None, serves: &serves };
        let serving = pki.issue(&authority, &subject)?;
        let world = Self { layout, checkout, gateway, authority: authority.certificate(), serving };

        let names = format!("{gateway} registry.example my-node.example\n127.0.0.1 localhost\n");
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
    fn serve(&self, daemon: &Daemon, port: u16) -> Result<()> {
        let registry = Registry::new(&self.layout);
        registry.stop(&daemon.name, Duration::from_secs(5));
        registry.start(daemon)?;
        let connect =
            || std::net::TcpStream::connect((self.gateway, port)).map(drop).map_err(|error| error.to_string());
        registry.wait_healthy(&daemon.name, PATIENCE, connect)
    }

    fn daemon(&self, name: &str, program: PathBuf) -> Daemon {
        Daemon::new(name, program, &self.layout.cluster().join("network"))
    }

    /// Starts or restarts the registry. A private one asks for a login.
    fn serve_registry(&self, private: bool) -> Result<()> {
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

    fn serve_chain(&self) -> Result<()> {
        // The development chain cannot reveal the commits of the SDK.
        let quickstart = fs::read_to_string(self.checkout.join("e2e/quickstart.genesis.json"))?;
        let genesis = self.layout.logs().join("genesis.json");
        fs::write(&genesis, quickstart.replace(r#""commit_reveal": true"#, r#""commit_reveal": false"#))?;
        let program = program("mycelium-devchain")?;
        let chain = self.daemon("chain", program).flag("listen", format!("{}:9944", self.gateway));
        // The weights of the genesis count for 555 blocks, and the validator must become Ready in that time.
        self.serve(&chain.flag("block-time", "500ms").flag("genesis", genesis), 9944)
    }

    /// Runs a script in a shell that resolves the names of this test and trusts its registry. Returns what it printed.
    fn shell(&self, script: &str, home: Option<&Path>) -> Result<String, String> {
        let target = program("mycelium-cluster").map_err(|error| format!("{error:#}"))?;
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
            .env("CARGO_TARGET_DIR", target.ancestors().nth(2).unwrap_or(&target))
            .env("SSL_CERT_FILE", &self.authority)
            .env("CURL_CA_BUNDLE", &self.authority)
            .env("PATH", format!("{}:{}", self.layout.bin().display(), std::env::var("PATH").unwrap_or_default()));
        if let Some(home) = home {
            shell.env("HOME", home);
        }
        let (status, output, errors) = command::finish(&mut shell, &[]).map_err(|error| format!("{error:#}"))?;
        let text = format!("{output}{errors}");
        if status.success() { Ok(text) } else { Err(text) }
    }

    /// The error of a command, which has to be one line.
    fn refused(&self, command: &str) -> Result<String> {
        let text = self.shell(command, None).err().with_context(|| format!("`{command}` succeeded"))?;
        let errors: Vec<&str> =
            text.lines().filter(|line| line.starts_with("error: ") || line.contains("***")).collect();
        ensure!(errors.len() == 1, "not one error, but {} in\n{text}", errors.len());
        Ok(errors[0].to_owned())
    }

    /// The tags of a repository below `mycelium/`.
    fn tags(&self, repository: &str) -> Result<Vec<String>> {
        let url = format!("https://registry.example/v2/mycelium/{repository}/tags/list");
        let text = self.shell(&format!("curl --silent --show-error --user USER:PASSWORD {url}"), None);
        let list: Value = serde_json::from_str(&text.map_err(anyhow::Error::msg)?)?;
        let tags = list["tags"].as_array().into_iter().flatten();
        Ok(tags.filter_map(|tag| tag.as_str().map(str::to_owned)).collect())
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

/// The commands of README.md that a reader copies.
fn readme_blocks(checkout: &Path) -> Result<Vec<String>> {
    let text = fs::read_to_string(checkout.join("README.md"))?;
    let blocks = text.split("<!-- test: install -->\n```sh\n").skip(1);
    Ok(blocks.filter_map(|block| block.split_once("```").map(|(commands, _)| commands.to_owned())).collect())
}

#[test]
#[ignore = "starts a cluster"]
fn readme_installs_a_ready_validator_from_the_registry() -> Result<()> {
    let world = World::new()?;
    let run = |script: &str, home: Option<&Path>| world.shell(script, home).map_err(anyhow::Error::msg);
    // `make release` runs this after the build. Cargo inside a test that cargo started would compile everything again.
    let cluster = env!("CARGO_BIN_EXE_mycelium-cluster");
    let release = |tag: &str| format!("{cluster} release --registry registry.example/mycelium --tag {tag}");

    ensure!(world.refused("make release TAG=0.1.0")?.contains("REGISTRY is not set"));
    let error = world.refused(&release("0.1.0"))?;
    ensure!(error.contains("cannot reach registry"), "{error}");

    world.serve_registry(false)?;
    let published = run(&release("0.1.0"), None)?;
    let repeated = run(&release("0.1.0"), None)?;
    let digests = |text: &str| -> Vec<String> {
        text.split_whitespace().filter(|word| word.starts_with("sha256:")).map(str::to_owned).collect()
    };
    ensure!(digests(&published).len() == 6 && digests(&published) == digests(&repeated), "{published}\n{repeated}");

    // The wallet of the reader.
    let home = tempfile::tempdir()?;
    let hotkeys = home.path().join(".bittensor/wallets/my-wallet/hotkeys");
    fs::create_dir_all(&hotkeys)?;
    let quickstart = fs::read_to_string(world.checkout.join("e2e/quickstart.yaml"))?;
    let hotkey =
        quickstart.lines().find(|line| line.contains("\"ss58Address\"")).context("no hotkey in the quickstart")?;
    fs::write(hotkeys.join("my-hotkey"), hotkey.trim())?;

    let subnet = run(&format!("{cluster} subnet-image bittensor-11"), None)?;
    let subnet = subnet.lines().next_back().context("the image of the subnet has no name")?;
    world.serve_chain()?;
    let mut output = String::new();
    let blocks = readme_blocks(&world.checkout)?;
    ensure!(blocks.len() == 2, "README.md has {} marked blocks", blocks.len());
    for block in &blocks {
        output = run(&block.replace(SUBNET_IMAGE, subnet), Some(home.path()))?;
    }
    let row = output.lines().find(|line| line.starts_with("my-validator")).context("no validator in the table")?;
    ensure!(row.split_whitespace().nth(1) == Some("True"), "{output}");
    run("kubectl wait --for=condition=WalletHook validator/my-validator --timeout=3m", None)?;

    // A private registry refuses what it does not know, and a new version arrives with the Secret.
    world.serve_registry(true)?;
    let error = world.refused(&release("0.2.0"))?;
    ensure!(error.contains("refuses the upload") && error.contains("docker login"), "{error}");
    ensure!(!world.tags("operator")?.contains(&"0.2.0".to_owned()), "a refused release published an image");
    let login = home.path().join("login");
    fs::create_dir(&login)?;
    // USER:PASSWORD in base64, as `docker login` stores it.
    fs::write(login.join("config.json"), r#"{"auths":{"registry.example":{"auth":"VVNFUjpQQVNTV09SRA=="}}}"#)?;
    let logged_in = format!("export DOCKER_CONFIG={}\n", login.display());
    run(&format!("{logged_in}{}", release("0.2.0")), None)?;
    let secret = "kubectl create secret docker-registry my-registry --docker-server=registry.example \
                  --docker-username=USER --docker-password=PASSWORD --namespace";
    let upgrade = blocks[0].lines().skip(1).collect::<Vec<_>>().join("\n").replace("helm install", "helm upgrade");
    run(
        &format!(
            "{secret} default\n{secret} mycelium-system\nhelm registry login registry.example --username USER --password PASSWORD\n\
             {} --set 'imagePullSecrets={{my-registry}}'",
            upgrade.trim_end()
        ),
        Some(home.path()),
    )?;
    let kubectl = Kubectl::of_running_cluster()?;
    wait_until(PATIENCE, "the validator to run the sidecar of 0.2.0", || {
        let pod = kubectl.json(&["get", "pod", "validator-my-validator"])?;
        // The status names another tag of the same image.
        let image = pod["spec"]["initContainers"][0]["image"].as_str().unwrap_or_default();
        let ready = &pod["status"]["initContainerStatuses"][0]["ready"];
        ensure!(image.ends_with("/sidecar:0.2.0") && ready == true, "{image}: {}", pod["status"]);
        Ok(())
    })?;

    // A tag keeps its content: here somebody else has published a chart under the next version.
    let manifests = "https://registry.example/v2/mycelium/mycelium/manifests";
    let manifest = "application/vnd.oci.image.manifest.v1+json";
    run(
        &format!(
            "curl --fail --silent --user USER:PASSWORD --header 'Accept: {manifest}' {manifests}/0.1.0 |\n\
             curl --fail --silent --user USER:PASSWORD --header 'Content-Type: {manifest}' --upload-file - {manifests}/0.3.0"
        ),
        None,
    )?;
    let error = world.shell(&format!("{logged_in}{}", release("0.3.0")), None).err().context("0.3.0 was replaced")?;
    ensure!(error.contains("tag 0.3.0 exists") && error.contains("other content (mycelium)"), "{error}");
    ensure!(!world.tags("operator")?.contains(&"0.3.0".to_owned()), "half of a refused release is visible");
    Ok(())
}
