//! Installs the charts that are embedded in the plugin. There is no Rust library for Helm, so this runs the binary.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{cmp, env};

use anyhow::{Context as _, Result};
use crds::v1alpha1::GROUP;
use flate2::read::GzDecoder;
use include_dir::{Dir, include_dir};
use semver::Version;
use serde::Deserialize;
use serde_json::Value;

use super::check::Check;
use super::cluster::Cluster;
use super::release;
use super::values::Values;
use crate::{host, output};

/// The Helm version that the tests use. `SUMS` contains its published checksums.
pub(super) const VERSION: &str = "3.19.0";
const SUMS: [(&str, &str); 4] = [
    ("darwin-amd64", "09a108c0abda42e45af172be65c49125354bf7cd178dbe10435e94540e49c7b9"),
    ("darwin-arm64", "31513e1193da4eb4ae042eb5f98ef9aca7890cfa136f4707c8d4f70e2115bef6"),
    ("linux-amd64", "a7f81ce08007091b86d8bd696eb4d86b8d0f2e1b9f6c714be62f82f96a594496"),
    ("linux-arm64", "440cf7add0aee27ebc93fada965523c1dc2e0ab340d4348da2215737fc0d76ad"),
];

/// The name and files of each chart.
static CHARTS: [(&str, Dir<'_>); 2] = [
    ("mycelium", include_dir!("$CARGO_MANIFEST_DIR/../../charts/mycelium")),
    ("mycelium-crds", include_dir!("$CARGO_MANIFEST_DIR/../../charts/mycelium-crds")),
];

pub(super) struct Helm {
    program: PathBuf,
    pub(super) scratch: PathBuf,
}

/// A chart, and the state of its Helm release in the cluster.
pub(super) struct Release {
    chart: &'static str,
    pub(super) name: String,
    pub(super) namespace: String,
    last: Option<Revision>,
    /// The number of the last Helm revision that the cluster did not reject.
    accepted: Option<u32>,
    /// The chart values that the user has set in the `accepted` revision.
    pub(super) values: Value,
    /// Whether an upgrade would change nothing.
    pub(super) is_current: bool,
}

/// An entry of `helm history`.
#[derive(Deserialize)]
struct Revision {
    #[serde(rename = "revision")]
    number: u32,
    status: String,
    app_version: String,
    description: String,
}

impl Revision {
    /// Returns whether the cluster rejected the revision. A revision that only failed while Helm was waiting for its
    /// pods is still in effect. `charts/install.sh` uses the same rule.
    fn was_rejected(&self) -> bool {
        let waits = ["context deadline exceeded", "context canceled", "timed out waiting", "not ready"];
        self.status == "failed" && !waits.iter().any(|text| self.description.contains(text))
    }
}

impl Helm {
    /// Unpacks the charts, and downloads Helm unless it is already installed.
    pub(super) fn get(scratch: &Path) -> Result<Self> {
        for (name, chart) in &CHARTS {
            let directory = scratch.join(name);
            fs::create_dir_all(&directory)?;
            chart.extract(directory)?;
        }
        let program = match host::find("helm").or(beside_plugin().filter(|path| path.is_file())) {
            Some(program) => program,
            None => download(scratch)?,
        };
        Ok(Self { program, scratch: scratch.into() })
    }

    /// Returns where to save a downloaded Helm, or `None` if it was not downloaded or cannot be saved.
    pub(super) fn destination(&self, as_root: bool) -> Option<PathBuf> {
        let path = beside_plugin()?;
        (self.program.starts_with(&self.scratch) && (as_root || can_write(&path))).then_some(path)
    }

    pub(super) fn keep(&self, as_root: bool) -> Result<()> {
        let Some(path) = self.destination(as_root) else { return Ok(()) };
        let mut install = if can_write(&path) { Command::new("install") } else { host::as_root("install") };
        host::run(install.args(["-m", "755"]).args([&self.program, &path])).map(drop)
    }

    /// Builds a `helm template` command for an unpacked chart. `KUBECONFIG` points to a file that does not exist,
    /// because Helm would otherwise warn about the user's kubeconfig.
    pub(super) fn template(&self, name: &str, chart: &str) -> Command {
        let mut helm = Command::new(&self.program);
        helm.args(["template", name]).arg(self.scratch.join(chart)).env("KUBECONFIG", self.scratch.join("none"));
        helm
    }

    fn on(&self, cluster: &Cluster, release: &Release, words: &[&str]) -> Command {
        let mut helm = Command::new(&self.program);
        helm.args(words).arg(&release.name).args(["--namespace", &release.namespace]);
        helm.arg("--kubeconfig").arg(&cluster.kubeconfig).args(["--kube-context", &cluster.context]);
        helm.args(cluster.kubectl.impersonate.iter().map(|user| format!("--kube-as-user={user}")));
        helm
    }

    /// Returns the CRD release and the operator release. An existing installation keeps its release names, because Helm
    /// refuses to move objects to another release.
    pub(super) fn releases(&self, cluster: Option<&Cluster>) -> Result<(Release, Release)> {
        let (mut of_crds, mut of_main) = (None, None);
        if let Some(cluster) = cluster {
            of_crds = cluster.owner(&format!("crd/validators.{GROUP}"))?;
            of_main = cluster.owner("clusterrole/mycelium-operator")?;
            // Fall back to the Network, which outlives its release. Ignore errors, because the CRDs may be missing.
            of_main = of_main.or_else(|| cluster.owner(&format!("networks.{GROUP}/default")).ok()?);
        }
        let of_main = of_main.unwrap_or_else(|| ("mycelium".into(), "mycelium-system".into()));
        let of_crds = of_crds.unwrap_or_else(|| ("mycelium-crds".into(), of_main.1.clone()));
        Ok((self.read(cluster, "mycelium-crds", of_crds)?, self.read(cluster, "mycelium", of_main)?))
    }

    fn read(
        &self,
        cluster: Option<&Cluster>,
        chart: &'static str,
        (name, namespace): (String, String),
    ) -> Result<Release> {
        let mut release =
            Release { chart, name, namespace, last: None, accepted: None, values: Value::Null, is_current: false };
        let Some(cluster) = cluster else { return Ok(release) };
        let history = match host::run(self.on(cluster, &release, &["history"]).arg("--output=json")) {
            Err(error) if error.to_string().ends_with("release: not found") => return Ok(release),
            history => history?,
        };
        let mut history: Vec<Revision> = serde_json::from_str(&history)?;
        release.accepted = history.iter().rfind(|revision| !revision.was_rejected()).map(|revision| revision.number);
        release.last = history.pop();
        let Some(number) = release.accepted else { return Ok(release) };
        // Read the values explicitly, because `--reuse-values` would also keep the earlier chart's defaults.
        let words = ["get", "values", "--output=json", &format!("--revision={number}")];
        let values = host::run(&mut self.on(cluster, &release, &words))?;
        release.values = serde_json::from_str(&values)?;
        Ok(release)
    }

    fn render(&self, release: &Release, flags: &[OsString], kubernetes: &str) -> Result<Vec<Value>> {
        let mut helm = self.template(&release.name, release.chart);
        helm.args(["--namespace", &release.namespace, "--kube-version", kubernetes]).args(flags);
        objects(&host::run(&mut helm)?)
    }

    /// Returns whether the Helm release was installed from the same chart that this plugin embeds. Only then do the
    /// installed images match the embedded chart.
    pub(super) fn has_chart_of(&self, cluster: &Cluster, release: &Release) -> Result<bool> {
        let Some(number) = release.accepted else { return Ok(false) };
        let installed =
            host::run(&mut self.on(cluster, release, &["get", "manifest", &format!("--revision={number}")]))?;
        let installed = objects(&installed)?;
        let flags = self.values_file("installed.json", &release.values)?;
        Ok(self.render(release, &flags, &cluster.version).is_ok_and(|own| own == installed))
    }

    /// Writes values to a temporary file, and returns the flag that passes them to Helm.
    pub(super) fn values_file(&self, name: &str, values: &Value) -> Result<[OsString; 2]> {
        let path = self.scratch.join(name);
        fs::write(&path, if values.is_null() { String::new() } else { values.to_string() })?;
        Ok(["--values".into(), path.into()])
    }

    /// Undoes the part of a rejected upgrade that Helm had already applied.
    pub(super) fn roll_back(&self, cluster: &Cluster, release: &Release) {
        let Some(number) = release.accepted else { return };
        match host::run(self.on(cluster, release, &["rollback"]).arg(number.to_string())) {
            Ok(_) => output::note("restored the previous values"),
            Err(error) => output::note(&format!("warning: some of the new values may be in effect: {error:#}")),
        }
    }

    /// Renders the chart, which detects invalid values, and sets `is_current` if the cluster matches the result.
    pub(super) fn compare(
        &self,
        cluster: Option<&Cluster>,
        release: &mut Release,
        values: &Values,
        kubernetes: &str,
    ) -> Result<()> {
        let wanted = self.render(release, &values.flags, kubernetes)?;
        let is_deployed = release.last.as_ref().is_some_and(|last| last.status == "deployed");
        let Some(cluster) = cluster.filter(|_| is_deployed) else { return Ok(()) };
        let installed = objects(&host::run(&mut self.on(cluster, release, &["get", "manifest"]))?)?;
        let deployments = wanted.iter().filter(|object| object["kind"] == "Deployment").count();
        release.is_current = wanted == installed
            && (values.flags.is_empty() || values.merged == release.values)
            && cluster.deployments(release)?.len() >= deployments;
        Ok(())
    }

    pub(super) fn upgrade(
        &self,
        cluster: &Cluster,
        release: &Release,
        values: &Values,
        description: &str,
    ) -> Result<()> {
        output::note(&format!("applying the chart {}", release.chart));
        if let Some(last) = release.unfinished() {
            // Helm refuses all changes while this pending record exists. Its values have already been read.
            let record = format!("secret/sh.helm.release.v1.{}.v{}", release.name, last.number);
            cluster.kubectl.in_namespace(&release.namespace).run(&["delete", &record, "--ignore-not-found"])?;
        }
        let mut helm = self.on(cluster, release, &["upgrade", "--install", "--create-namespace"]);
        helm.arg(self.scratch.join(release.chart)).arg(format!("--description={description}")).args(&values.flags);
        let failed =
            || format!("Helm cannot apply the chart {}: correct the cause, and repeat the command", release.chart);
        host::run(&mut helm).map(drop).with_context(failed)
    }
}

impl Release {
    pub(super) fn is_new(&self) -> bool {
        self.accepted.is_none()
    }

    fn unfinished(&self) -> Option<&Revision> {
        self.last.as_ref().filter(|last| last.status.starts_with("pending"))
    }

    pub(super) fn describe(&self) -> String {
        let verb = if self.is_new() { "Install" } else { "Upgrade" };
        let text = format!("{verb} the Helm release {} in the namespace {}", self.name, self.namespace);
        match self.unfinished() {
            Some(last) => format!("{text}, replacing its unfinished revision {}", last.number),
            None => text,
        }
    }

    /// Returns the installed version, and that of this plugin.
    fn versions(&self) -> (Option<Version>, Version) {
        let installed = self.last.as_ref().and_then(|last| Version::parse(&last.app_version).ok());
        (installed, Version::parse(super::VERSION).expect("cargo checks the version of a package"))
    }

    pub(super) fn is_downgrade(&self) -> bool {
        let (installed, own) = self.versions();
        installed.is_some_and(|installed| own < installed)
    }

    pub(super) fn version_check(&self, allows_downgrade: bool) -> Check {
        let (installed, own) = self.versions();
        compare_versions(installed.as_ref(), &own, allows_downgrade)
    }
}

fn compare_versions(installed: Option<&Version>, own: &Version, allows_downgrade: bool) -> Check {
    let Some(installed) = installed else { return Check::ok("version", own.to_string()) };
    let text = format!("{own} over {installed}");
    match own.cmp(installed) {
        cmp::Ordering::Less if allows_downgrade => Check::warning("version", format!("{text} is a downgrade")),
        cmp::Ordering::Less => Check::failed(
            "version",
            format!(
                "{text} is a downgrade, which may not read the newer data: use a newer plugin, or pass --allow-downgrade"
            ),
        ),
        _ if own.major == installed.major && own.minor > installed.minor + 1 => Check::warning(
            "version",
            format!(
                "{text} skips a version, so the validators of a group may be unable to communicate: install each minor version in turn"
            ),
        ),
        _ => Check::ok("version", text),
    }
}

fn objects(manifest: &str) -> Result<Vec<Value>> {
    let mut objects: Vec<Value> = serde_saphyr::from_multiple(manifest).context("cannot read the output of Helm")?;
    objects.retain(|object| !object.is_null());
    Ok(objects)
}

fn beside_plugin() -> Option<PathBuf> {
    Some(env::current_exe().ok()?.with_file_name("helm"))
}

fn can_write(file: &Path) -> bool {
    file.parent().is_some_and(|directory| rustix::fs::access(directory, rustix::fs::Access::WRITE_OK).is_ok())
}

fn download(scratch: &Path) -> Result<PathBuf> {
    let system = if cfg!(target_os = "macos") { "darwin" } else { env::consts::OS };
    let platform = format!("{system}-{}", release::architecture());
    let (_, sum) = SUMS.iter().find(|(name, _)| *name == platform).context("Helm is not installed: install it")?;
    let archive = scratch.join(format!("helm-v{VERSION}-{platform}.tar.gz"));
    release::download(&format!("https://get.helm.sh/helm-v{VERSION}-{platform}.tar.gz"), &archive)?;
    release::verify(&archive, sum)?;
    tar::Archive::new(GzDecoder::new(File::open(archive)?)).unpack(scratch).context("cannot unpack Helm")?;
    Ok(scratch.join(platform).join("helm"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::install::check::Level;

    #[test]
    fn downgrade_needs_its_flag() {
        let own = Version::new(0, 3, 0);
        for (installed, flag, level) in [
            ("0.2.5", false, Level::Ok),
            ("0.3.0-rc.1", false, Level::Ok),
            ("0.3.0", false, Level::Ok),
            ("0.1.0", false, Level::Warning),
            ("0.3.1", false, Level::Failed),
            ("0.10.0", true, Level::Warning),
        ] {
            assert_eq!(compare_versions(Some(&installed.parse().unwrap()), &own, flag).level, level, "{installed}");
        }
    }

    #[test]
    fn slow_pods_do_not_count_as_rejected_values() {
        let failed = |text: &str| Revision {
            number: 2,
            status: "failed".into(),
            app_version: String::new(),
            description: text.into(),
        };
        assert!(failed(r#"Upgrade "mycelium" failed: namespaces "typo" not found"#).was_rejected());
        assert!(!failed(r#"Upgrade "mycelium" failed: context deadline exceeded"#).was_rejected());
    }

    #[test]
    fn pinned_helm_is_the_tested_one() {
        let packages = include_str!("../../../../e2e/programs/packages.txt");
        assert!(packages.contains(&format!("kubernetes-helm={VERSION}\n")));
    }
}
