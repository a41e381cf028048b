//! Runs the commands of `mycelium-cluster`.

use std::{
    fs,
    io::Write as _,
    path::PathBuf,
    process::Command as Process,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    args::{Args, ClusterArgs, Command, DistArgs, ReleaseArgs},
    cluster::choice::{Facts, Kind, choose},
    cluster::programs::{self, Programs},
    cluster::provisioner,
    cluster::{Cluster, Wanted, status_table},
    command,
    deploy::{Deployment, References, how_to_use},
    image::{self, Image, SubnetImage, Workspace},
    layout::{Layout, NAME_VARIABLE},
    packages,
    progress::Progress,
    release::{self, Target},
};

/// kubectl finds a plugin in PATH by this name.
const PLUGIN: &str = "kubectl-mycelium";

/// Runs the command of the command line.
pub fn run(args: Args) -> Result<()> {
    if let Command::Provisioner(args) = args.command {
        tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
        let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
        return runtime.block_on(provisioner::run(args.volumes));
    }
    let session = Session::new(&args)?;
    match args.command {
        Command::Up(args) => session.up(&args),
        Command::Down => session.down(),
        Command::Start(args) => session.start(&args),
        Command::Deploy => session.deploy(),
        Command::Images => session.images(),
        Command::SubnetImage { image } => session.subnet_image(image),
        Command::Fail { node, failure } => session.running_as_root()?.machine(&node)?.fail(failure),
        Command::Resume { node } => session.running_as_root()?.machine(&node)?.resume(),
        Command::Release(args) => session.release(&args),
        Command::Dist(args) => session.dist(&args),
        Command::Status => print(&status_table(&Cluster::status(&session.layout)?)),
        Command::Kubeconfig => print(&format!("{}\n", session.kubeconfig()?.display())),
        Command::Kubectl(args) => session.tool("kubectl", &args.arguments),
        Command::Helm(args) => session.tool("helm", &args.arguments),
        Command::Provisioner(_) => unreachable!("handled above"),
    }
}

struct Session {
    layout: Layout,
    workspace: Workspace,
    progress: Progress,
}

impl Session {
    fn new(args: &Args) -> Result<Self> {
        let layout = Layout::new(args.home.clone())?;
        let root = fs::canonicalize(&args.root).with_context(|| {
            format!("the checkout `{}` does not exist: set MYCELIUM_CHECKOUT to its path", args.root.display())
        })?;
        let target = args.target_dir.clone().unwrap_or_else(|| root.join("target"));
        let progress = match args.build_started {
            Some(seconds) => {
                Progress::after("build", UNIX_EPOCH.elapsed()?.saturating_sub(Duration::from_secs(seconds)))
            }
            None => Progress::new(),
        };
        Ok(Self { layout, workspace: Workspace { root, target }, progress })
    }

    fn up(&self, args: &ClusterArgs) -> Result<()> {
        let _lock = self.lock()?;
        match self.choose(args.cluster)? {
            Kind::Local => {
                let cluster = self.start_local(&args.wanted())?;
                let images = self.quickstart_images(&cluster)?;
                let deployment = self.local_deployment(&cluster, &images)?;
                let weights = deployment.run(&self.progress)?;
                self.progress.step("old images", |step| {
                    match image::prune(&cluster.runtimes(), &images)? {
                        0 => step.unchanged("none"),
                        removed => step.changed(format!("{removed} removed")),
                    }
                    Ok(())
                })?;
                self.finish(&deployment, &weights)
            }
            Kind::Kind => {
                let mut script = self.kind_script("up");
                script.envs(args.nodes.map(|nodes| ("NODES", nodes.to_string())));
                script.envs(args.kind_image.as_ref().map(|image| ("KIND_IMAGE", image)));
                let status = script.status().context("cannot run e2e/kind.sh")?;
                ensure!(status.success(), "cannot start the kind cluster: see the error above");
                Ok(())
            }
        }
    }

    fn start(&self, args: &ClusterArgs) -> Result<()> {
        let _lock = self.lock()?;
        if self.choose(args.cluster)? == Kind::Kind {
            bail!("`start` does not support kind: use CLUSTER=local, or run `up`");
        }
        self.start_local(&args.wanted())?;
        self.report_changes();
        print(&self.progress.summary())
    }

    fn deploy(&self) -> Result<()> {
        let _lock = self.lock()?;
        let cluster = self.running()?;
        let images = self.quickstart_images(&cluster)?;
        let deployment = self.local_deployment(&cluster, &images)?;
        let weights = deployment.run(&self.progress)?;
        self.finish(&deployment, &weights)
    }

    fn images(&self) -> Result<()> {
        let _lock = self.lock()?;
        let images = if self.layout.state_file().exists() {
            self.local_images(&self.running()?)?
        } else {
            self.progress.step("images", |step| image::workspace(step, &self.layout, &self.workspace))?
        };
        print(&image::table(&images))
    }

    fn subnet_image(&self, image: SubnetImage) -> Result<()> {
        let _lock = self.lock()?;
        let cluster = self.running()?;
        let image = self.progress.step("image", |step| image.create(step, &self.layout, &self.workspace))?;
        continue_as_root(&self.layout)?;
        self.import(&cluster, std::slice::from_ref(&image))?;
        print(&format!("{}\n", image.reference()))
    }

    fn release(&self, args: &ReleaseArgs) -> Result<()> {
        let target = Target::new(&args.registry, &args.tag)?;
        release::log_in(&target)?;
        let images = self.progress.step("images", |step| image::workspace(step, &self.layout, &self.workspace))?;
        let artifacts =
            self.progress.step("compress", |_| release::artifacts(&self.workspace.root, &images, &target))?;
        release::publish(&self.progress, &artifacts, &target)?;
        print(&release::table(&artifacts, &target))
    }

    fn dist(&self, args: &DistArgs) -> Result<()> {
        let images = self.progress.step("images", |step| image::workspace(step, &self.layout, &self.workspace))?;
        self.progress.step("files", |_| release::write(&self.workspace.root, &images, &args.registry, &args.directory))
    }

    fn down(&self) -> Result<()> {
        let _lock = self.lock()?;
        if self.layout.kind_kubeconfig().exists() {
            self.progress.step("kind cluster", |step| {
                command::run(&mut self.kind_script("down"))?;
                step.changed("deleted");
                Ok(())
            })?;
        }
        if self.layout.cluster().exists() {
            continue_as_root(&self.layout)?;
            Cluster::remove(&self.layout, &self.progress)?;
        }
        if self.progress.changes().is_empty() {
            self.progress.note("There was no cluster.");
        } else {
            let home = self.layout.home().display();
            self.progress.note(&format!("The cluster was removed. Built programs and images are kept in `{home}`."));
        }
        Ok(())
    }

    fn tool(&self, name: &str, arguments: &[String]) -> Result<()> {
        use std::os::unix::process::CommandExt as _;
        let own = self.layout.bin().join(name);
        // A kind cluster uses the tools in PATH.
        let path = if own.exists() { own } else { PathBuf::from(name) };
        let error = Process::new(&path).args(arguments).env("KUBECONFIG", self.kubeconfig()?).exec();
        Err(error).with_context(|| format!("cannot run `{}`: run `make up` first", path.display()))
    }

    fn start_local(&self, wanted: &Wanted) -> Result<Cluster> {
        let programs = self.programs()?;
        if !rustix::process::geteuid().is_root() {
            // Create the images before the change to root, so that the files in the cache belong to the user.
            self.progress.step("images", |step| image::workspace(step, &self.layout, &self.workspace))?;
            continue_as_root(&self.layout)?;
        }
        self.progress.step("packages", packages::ensure)?;
        let mut cluster = Cluster::open(&self.layout, programs, wanted)?;
        cluster.start(&self.progress, &self.workspace)?;
        Ok(cluster)
    }

    /// Opens the cluster that an earlier run started.
    fn running(&self) -> Result<Cluster> {
        if !self.layout.state_file().exists() {
            bail!("there is no cluster in `{}`: run `make up` first", self.layout.home().display());
        }
        Cluster::open(&self.layout, Programs::chosen(&self.layout)?, &Wanted::default())
    }

    fn running_as_root(&self) -> Result<Cluster> {
        let cluster = self.running()?;
        continue_as_root(&self.layout)?;
        Ok(cluster)
    }

    fn programs(&self) -> Result<Programs> {
        let sources = self.workspace.root.join("e2e/programs");
        self.progress.step("programs", |step| programs::ensure(step, &self.layout, &sources))
    }

    fn local_images(&self, cluster: &Cluster) -> Result<Vec<Image>> {
        let images = self.progress.step("images", |step| image::workspace(step, &self.layout, &self.workspace))?;
        self.import(cluster, &images)?;
        Ok(images)
    }

    /// Creates and imports the images of the workspace, and the image of the unmodified programs.
    fn quickstart_images(&self, cluster: &Cluster) -> Result<Vec<Image>> {
        let images = self.progress.step("images", |step| {
            let subnet = SubnetImage::Bittensor11.create(step, &self.layout, &self.workspace)?;
            let mut images = Vec::new();
            for image in image::workspace(step, &self.layout, &self.workspace)? {
                // crds/examples/local-cluster.yaml needs a fixed tag.
                images.push(if image.name == "mycelium/devchain" { image.with_alias("dev") } else { image });
            }
            images.push(subnet);
            Ok(images)
        })?;
        self.import(cluster, &images)?;
        Ok(images)
    }

    fn import(&self, cluster: &Cluster, images: &[Image]) -> Result<()> {
        self.progress.step("images on nodes", |step| {
            match image::import(step, &cluster.runtimes(), images)? {
                0 => step.unchanged("already imported"),
                imported => step.changed(format!("imported {imported}")),
            }
            Ok(())
        })
    }

    fn local_deployment(&self, cluster: &Cluster, images: &[Image]) -> Result<Deployment> {
        let reference = |name: &str| {
            let image = images.iter().find(|image| image.name == name);
            image.map(Image::reference).with_context(|| format!("the image `{name}` was not created"))
        };
        let images = References {
            operator: reference("mycelium/operator")?,
            sidecar: reference("mycelium/sidecar")?,
            devchain: reference("mycelium/devchain")?,
            example: reference(image::EXAMPLE.0)?,
            subnet: reference(image::SUBNET.0)?,
        };
        Ok(Deployment {
            kubectl: cluster.kubectl(),
            helm: self.layout.bin().join("helm"),
            kubeconfig: self.layout.kubeconfig(),
            root: self.workspace.root.clone(),
            images,
        })
    }

    /// The script that manages a kind cluster. make calls it directly, so that kind needs no Rust.
    fn kind_script(&self, command: &str) -> Process {
        let mut script = Process::new(self.workspace.root.join("e2e/kind.sh"));
        script.arg(command).env("MYCELIUM_HOME", self.layout.home());
        script
    }

    fn choose(&self, wanted: Option<Kind>) -> Result<Kind> {
        choose(Facts {
            wanted,
            local_exists: self.layout.state_file().exists(),
            kind_exists: self.layout.kind_kubeconfig().exists(),
        })
    }

    fn kubeconfig(&self) -> Result<PathBuf> {
        let paths = [self.layout.kubeconfig(), self.layout.kind_kubeconfig()];
        let path = paths.into_iter().find(|path| path.exists());
        path.with_context(|| format!("there is no cluster in `{}`: run `make up` first", self.layout.home().display()))
    }

    /// Waits for other runs of this program, because two runs at the same time would start every process twice.
    fn lock(&self) -> Result<fs::File> {
        let path = self.layout.lock_file();
        fs::create_dir_all(self.layout.home()).with_context(|| {
            format!("cannot create `{}`: set MYCELIUM_HOME to a writable directory", self.layout.home().display())
        })?;
        let file = fs::File::create(&path).with_context(|| format!("cannot open `{}`", path.display()))?;
        if file.try_lock().is_err() {
            self.progress.note("Waiting for another run of `mycelium-cluster` to end.");
            file.lock().with_context(|| format!("cannot lock `{}`", path.display()))?;
        }
        Ok(file)
    }

    fn report_changes(&self) {
        if self.progress.changes().is_empty() {
            self.progress.note("The cluster is up to date: nothing was changed.");
        }
    }

    fn finish(&self, deployment: &Deployment, weights: &str) -> Result<()> {
        programs::point(&self.layout.bin().join(PLUGIN), &self.workspace.program(PLUGIN)?)?;
        self.report_changes();
        let status = deployment.status(&self.layout.bin())?;
        let use_it = how_to_use(&deployment.kubeconfig, &self.layout.bin());
        print(&format!("{}\n{weights}$ kubectl mycelium status -A\n{status}\n{use_it}", self.progress.summary()))
    }
}

/// Restarts this program as root with the same arguments. Containers and networks need root, compiling does not.
fn continue_as_root(layout: &Layout) -> Result<()> {
    use std::os::unix::process::CommandExt as _;
    /// Environment variables that the new process keeps.
    const VARIABLES: [&str; 7] =
        ["CARGO_TARGET_DIR", NAME_VARIABLE, "MYCELIUM_CHECKOUT", "MYCELIUM_NETWORK", "CLUSTER", "NODES", "STORE"];
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let sudo = packages::find("sudo")
        .context("root is required to create containers and networks: run this command as root, or install `sudo`. `make demo` needs no root")?;
    let mut command = Process::new(sudo);
    command.args(["--", "env"]).arg(format!("MYCELIUM_HOME={}", layout.home().display()));
    // The PATH of a user often lacks the directories with the tools for networks.
    command.arg(format!("PATH={}:/usr/local/sbin:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default()));
    for name in VARIABLES {
        if let Ok(value) = std::env::var(name) {
            command.arg(format!("{name}={value}"));
        }
    }
    let program = std::env::current_exe().context("cannot determine the path of `mycelium-cluster`")?;
    Err(command.arg(program).args(std::env::args_os().skip(1)).exec()).context("cannot start `sudo`")
}

fn print(text: &str) -> Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        // The reader, for example `head`, needs no more lines.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        result => result.context("cannot write to standard output"),
    }
}
