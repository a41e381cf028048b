//! The last step of `prepare` for code from git: checks that the new environment can load the program's libraries. See
//! `load_check.py` for the design.

use anyhow::{Result, ensure};
use crds::v1alpha1::source;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

use super::OtherPackages;
use crate::cluster::pod_spec::containers;
use crate::output;

pub(crate) const NAME: &str = "mycelium-check";
const SCRIPT: &str = include_str!("load_check.py");

#[derive(clap::Args)]
pub(crate) struct Flags {
    /// Skip the check that the libraries load, for example if a library needs the GPU.
    #[arg(long)]
    pub(crate) skip_libraries: bool,
    /// Python module that is not tracked by git, and that you will add later with `copy`.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) copied_module: Vec<String>,
    /// Fail if an installed package version differs from source.initialRequirements.
    #[arg(long)]
    pub(crate) same_packages: bool,
}

impl Flags {
    /// Returns the container that checks whether the program's libraries load. It starts Python in the same way as the
    /// program's container, but is based on the init container that installs the code, which has neither the wallet nor
    /// the sidecar's socket.
    pub(crate) fn container(&self, pod: &PodSpec) -> Option<Container> {
        let installer = containers(pod).find(|one| one.name == source::INSTALL)?;
        let launcher = installer.command.as_ref()?;
        let has_launcher = |one: &&Container| one.command.iter().flatten().take(3).eq(launcher.iter().take(3));
        let program = pod.containers.iter().find(has_launcher)?;
        let mut words: Vec<String> = program.command.iter().chain(&program.args).flatten().cloned().collect();
        let mut own = words.split_off(launcher.len());
        if self.skip_libraries {
            own.clear();
        }
        // Escape `$`, because the kubelet expands `$(NAME)`.
        words.extend(["python", "-c", &SCRIPT.replace('$', "$$"), &self.copied_module.join(",")].map(String::from));
        words.extend(own);
        Some(Container {
            name: NAME.into(),
            command: Some(words),
            working_dir: program.working_dir.clone(),
            ..installer.clone()
        })
    }

    /// Prints the packages that differ from the old environment. With `--same-packages`, any difference is an error.
    pub(crate) fn report(&self, pod: &Pod) -> Result<()> {
        let mut steps = pod.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
        let message = steps.find(|step| step.name == NAME).and_then(|step| step.state.clone()?.terminated?.message);
        let differences = message.unwrap_or_default();
        for line in differences.lines() {
            output::note(&output::line(&format!("warning: {line}")));
        }
        ensure!(!self.same_packages || differences.is_empty(), OtherPackages);
        Ok(())
    }
}
