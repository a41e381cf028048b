//! Installs Mycelium: runs preflight checks, shows a plan, asks for confirmation, and runs the k3s installer and Helm.
//!
//! Until the user confirms, files are only written to a temporary directory. The plan is derived from the current state
//! rather than from a record of earlier runs, so repeating the command resumes an interrupted installation.

mod check;
mod cluster;
mod helm;
mod holds;
mod images;
pub(crate) mod k3s;
mod old_pods;
mod release;
mod server;
mod values;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};

use self::check::{Check, Level};
use self::cluster::Cluster;
use self::helm::{Helm, Release};
use self::images::Images;
pub(crate) use self::images::Loader;
use self::k3s::PodNetwork;
use self::server::Server;
use self::values::Values;
use crate::cluster::disk;
use crate::cluster::kubectl::{Kubectl, k3s_kubeconfig};
use crate::cluster::wait::Timeout;
use crate::{host, output};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The temporary space needed for Helm and for the compressed and uncompressed images.
const SCRATCH_BYTES: u64 = disk::GIB;

/// The options of an installation.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Run the preflight checks and show the plan without changing anything.
    #[arg(long, alias = "dry-run")]
    check: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Chain endpoint shared by all subnets. Repeat to add fallbacks. Default: the endpoints already configured, or
    /// else the public endpoints.
    #[arg(long, value_name = "URL")]
    endpoint: Vec<String>,
    /// Set chart values, in the syntax of Helm's `--set`.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Read chart values from this file.
    #[arg(long, value_name = "FILE")]
    values: Vec<PathBuf>,
    /// URL or directory that contains the release files. Default: the location that `install.sh` downloaded this plugin
    /// from.
    #[arg(long, value_name = "URL|DIRECTORY")]
    from: Option<String>,
    /// Image archive that you built yourself, to use instead of the release images.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "registry"])]
    images: Vec<PathBuf>,
    /// Registry to pull the release images from. Default: the release's registry, unless the cluster is kind or k3s on
    /// this machine.
    #[arg(long, value_name = "HOST/PATH")]
    registry: Option<String>,
    /// Private /15 address range for pods and Services, used when installing k3s.
    #[arg(long, value_name = "CIDR", default_value = k3s::POD_NETWORK)]
    pod_network: PodNetwork,
    /// Allow installing over a newer version. This version may be unable to read data written by the newer one.
    #[arg(long)]
    allow_downgrade: bool,
    /// Description to show in `helm history`. Default: the plugin's version and git commit.
    #[arg(long, value_name = "TEXT", default_value = sidecar_util::version::text(), hide_default_value = true)]
    description: String,
    #[command(flatten)]
    timeout: Timeout,
}

impl Args {
    /// Returns whether to look for new images even if the installed images would work.
    fn wants_new_images(&self) -> bool {
        if !self.images.is_empty() || self.from.is_some() || self.registry.is_some() {
            return true;
        }
        let changes_values = !self.endpoint.is_empty() || !self.set.is_empty() || !self.values.is_empty();
        !changes_values && release::recorded("url").is_some()
    }
}

/// The current installation and the changes to make to it.
struct Plan {
    /// The cluster to install into, or `None` if k3s has to be installed first.
    cluster: Option<Cluster>,
    new_k3s: Option<k3s::Installation>,
    /// Settings to save for an existing k3s that only has them as command-line flags.
    k3s_config: Option<k3s::Config>,
    helm: Helm,
    crds: Release,
    main: Release,
    /// The new images, or `None` to keep the installed images.
    images: Option<Images>,
    values: Values,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    ensure!(kubectl.namespace.is_none(), "--namespace: Mycelium is installed in its own namespace: remove the flag");
    let scratch = tempfile::Builder::new().prefix("mycelium-install-").permissions(private()).tempdir();
    let scratch = scratch.context("cannot create a temporary directory: free some space, or set TMPDIR")?;
    let plan = Plan::make(kubectl, args, scratch.path())?;

    let steps = plan.steps()?;
    if steps.is_empty() {
        output::print(&format!("\nMycelium {VERSION} is already installed with these values. Nothing to do.\n"))?;
    } else {
        let lines = (1..).zip(&steps).map(|(number, step)| format!("  {number}. {}\n", output::line(step)));
        output::print(&format!("\nPlan:\n{}\n", lines.collect::<String>()))?;
    }
    if let Some(new) = &plan.new_k3s {
        output::print(&new.firewall_rules())?;
    }
    if args.check {
        return Ok(ExitCode::SUCCESS);
    }
    host::confirm(args.yes || steps.is_empty())?;
    plan.run(kubectl, args, scratch.path())?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the permissions for the temporary directory, which will contain the cluster's credentials.
fn private() -> std::fs::Permissions {
    std::os::unix::fs::PermissionsExt::from_mode(0o700)
}

impl Plan {
    /// Runs and prints the preflight checks, and builds the plan if none of them fails.
    fn make(kubectl: &Kubectl, args: &Args, scratch: &Path) -> Result<Self> {
        values::check_endpoints(&args.endpoint)?;
        let cluster = Cluster::find(kubectl, scratch)?;
        let server = if cluster.is_none() { Some(Server::read()?) } else { None };
        let mut checks = server.as_ref().map_or_default(|server| server.checks(args.pod_network));
        checks.extend(cluster.iter().flat_map(Cluster::checks));
        if let Some(cluster) = &cluster
            && checks.iter().all(|check| check.level != Level::Failed)
        {
            checks
                .extend(old_pods::checks(&cluster.kubectl).context("cannot check the existing validators and miners")?);
        }
        let mut k3s_config = None;
        if cluster.as_ref().is_some_and(Cluster::includes_local_k3s) {
            let flags = k3s::ServiceFlags::read();
            checks.extend(flags.check());
            checks.extend(k3s::LowInotifyLimit::read().map(k3s::LowInotifyLimit::check));
            k3s_config = flags.missing_config(server::cgroup_controllers().is_none());
        }
        let free = disk::free_at(scratch)?;
        if free < SCRATCH_BYTES {
            let text = format!("the temporary directory has {} free: free 1 GiB, or set TMPDIR", disk::size(free));
            checks.push(Check::failed("downloads", text));
        }
        check::report(&checks)?;

        let helm = Helm::get(scratch)?;
        let (mut crds, mut main) = helm.releases(cluster.as_ref())?;
        let keeps_images = match &cluster {
            Some(cluster) if !args.wants_new_images() => {
                helm.has_chart_of(cluster, &crds)? && helm.has_chart_of(cluster, &main)?
            }
            _ => false,
        };
        let images = if keeps_images { None } else { Some(Images::get(args, cluster.as_ref(), scratch)?) };
        let is_k3s = cluster.as_ref().is_none_or(Cluster::is_k3s);
        let values = Values::merge(&helm, args, &main, images.as_ref(), is_k3s)?;
        let kubernetes = cluster.as_ref().map_or(k3s::VERSION, |cluster| &cluster.version);
        helm.compare(cluster.as_ref(), &mut crds, &Values::default(), kubernetes)?;
        helm.compare(cluster.as_ref(), &mut main, &values, kubernetes)
            .context("Helm rejected the values: correct --set or --values")?;

        let mut checks = vec![main.version_check(args.allow_downgrade)];
        if let Some(cluster) = &cluster
            && main.is_downgrade()
        {
            checks.extend(holds::checks(&cluster.kubectl)?);
        }
        checks.extend(values.endpoint_checks());
        if images.as_ref().is_some_and(Images::needs_root) && !main.is_current {
            checks.push(server::root_check());
        }
        check::report(&checks)?;
        let new_k3s =
            server.map(|server| k3s::Installation::download(server, args.pod_network, scratch)).transpose()?;
        Ok(Self { cluster, new_k3s, k3s_config, helm, crds, main, images, values })
    }

    fn steps(&self) -> Result<Vec<String>> {
        let mut steps: Vec<String> = self.new_k3s.iter().flat_map(k3s::Installation::steps).collect();
        if self.new_k3s.is_some() || self.cluster.as_ref().is_some_and(Cluster::lacks_kubeconfig) {
            steps.push(format!("Copy the kubeconfig to {}, with mode 0600", k3s_kubeconfig()?.display()));
        }
        if let Some(path) = self.helm.destination(self.keeps_helm_as_root()) {
            steps.push(format!("Save Helm {} as {}", helm::VERSION, path.display()));
        }
        if !self.main.is_current {
            steps.push(self.images.as_ref().map_or_else(|| "Keep the installed images".into(), Images::describe));
        }
        steps.extend([&self.crds, &self.main].into_iter().filter(|release| !release.is_current).map(Release::describe));
        steps.extend(self.k3s_config.as_ref().map(k3s::Config::describe));
        Ok(steps)
    }

    /// Returns whether the downloaded Helm binary may be saved as root. This is only allowed if importing the images
    /// needs root anyway, because saving Helm alone does not justify a password prompt.
    fn keeps_helm_as_root(&self) -> bool {
        self.images.as_ref().is_some_and(Images::needs_root) && !self.main.is_current
    }

    fn run(self, kubectl: &Kubectl, args: &Args, scratch: &Path) -> Result<()> {
        let is_root_needed = self.keeps_helm_as_root();
        if is_root_needed {
            host::run(&mut host::as_root("true")).context("k3s needs root, and nothing was changed")?;
        }
        let cluster = match (self.cluster, &self.new_k3s) {
            (Some(cluster), _) => cluster,
            (None, new) => {
                new.iter().try_for_each(k3s::Installation::run)?;
                Cluster::until_new_k3s(kubectl, scratch, &args.timeout)?
            }
        };
        if self.new_k3s.is_some() || cluster.lacks_kubeconfig() {
            k3s::copy_kubeconfig()?;
        }
        self.helm.keep(is_root_needed)?;
        if let Some(images) = &self.images
            && !self.main.is_current
        {
            images.load()?;
        }
        if !self.crds.is_current {
            self.helm.upgrade(&cluster, &self.crds, &Values::default(), &args.description)?;
        }
        if !self.main.is_current {
            cluster.until_crds()?;
            let upgraded = self.helm.upgrade(&cluster, &self.main, &self.values, &args.description);
            // Do not roll back if the images changed, because that could start an old operator on newer data.
            if upgraded.is_err() && self.images.is_none() {
                self.helm.roll_back(&cluster, &self.main);
            }
            upgraded?;
        }
        // This comes after the charts, so that a user without root can still change a value.
        if let Some(config) = &self.k3s_config {
            config.write().context("the charts are applied, but it is not safe to upgrade k3s yet")?;
        }
        cluster.until_ready(&self.main, &args.timeout)?;

        output::print(&format!("The operator is running in namespace {}.\n", self.main.namespace))?;
        if cluster.is_without_context && !host::is_root() {
            let export = format!("export KUBECONFIG={}", output::shell([&*k3s_kubeconfig()?.to_string_lossy()]));
            output::print(&format!("To use kubectl, run this line and add it to ~/.bashrc:\n  {export}\n"))?;
        }
        Ok(())
    }
}
