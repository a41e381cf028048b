//! Imports a validator or miner that is running on the host, for `adopt`. Returns what `import` would print.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Result, anyhow, ensure};
use crds::v1alpha1::{SourceSpec, UpdatesSpec, WalletMode, WalletSpec};
use k8s_openapi::api::core::v1::{Container, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::guard::Guard;
use super::ports::OpenedPort;
use super::service::Service;
use super::source::{Level, Place, Report, on_disk};
use super::summary::ImportSummary;
use super::text::{Origin, Text};
use super::{Args, Context, DataOrigin, Transfer, compose, git, pm2, yaml};
use crate::cluster::kubectl::Kubectl;

/// Environment variables that stay out of the Secret, because `import` reads their values and they are not secret.
const VISIBLE: [&str; 2] = ["HOME", "PYTHONPATH"];

pub(crate) struct Running {
    /// The name of the app or service that runs the validator or miner.
    pub(crate) name: String,
    /// The output of `pm2 jlist`, or a Compose file without variables.
    pub(crate) text: String,
    /// For Compose, the project directory and the PID of each service's first process.
    pub(crate) project: Option<(PathBuf, BTreeMap<String, u32>)>,
}

/// A Validator or a Miner.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Resource {
    api_version: String,
    kind: String,
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: ImportedSpec,
}

/// The spec fields that `adopt` reads or changes, which Validator and Miner have in common.
#[derive(Serialize, Deserialize)]
pub(crate) struct ImportedSpec {
    template: PodTemplateSpec,
    pub(crate) wallet: WalletSpec,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) source: Option<SourceSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) updates: Option<UpdatesSpec>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl ImportedSpec {
    /// Iterates over all containers, including init containers. The main container comes first.
    pub(crate) fn containers(&mut self) -> impl Iterator<Item = &mut Container> {
        let pod = self.template.spec.get_or_insert_default();
        pod.containers.iter_mut().chain(pod.init_containers.iter_mut().flatten())
    }

    pub(crate) fn has_hook(&self) -> bool {
        self.wallet.mode == WalletMode::Sidecar
    }
}

pub(crate) struct Imported {
    pub(crate) resource: Resource,
    /// The Network to create, or `None` if the user has named an existing Network.
    pub(crate) network: Option<Value>,
    /// The Secrets that the resource needs.
    pub(crate) objects: Vec<Value>,
    pub(crate) decided: ImportSummary,
    /// `validator/NAME` or `miner/NAME`.
    pub(crate) workload: String,
    pub(crate) hotkey_secret: String,
    pub(crate) hotkey_file: Option<PathBuf>,
    /// The other Secrets to create from files, each with its `--from-file` value.
    pub(crate) files: Vec<(String, String)>,
    pub(crate) ports: Vec<OpenedPort>,
    pub(crate) transfers: Vec<Transfer>,
    pub(crate) warnings: Vec<String>,
    /// The failed checks. The objects must not be applied unless this is empty.
    pub(crate) questions: Vec<String>,
}

impl Running {
    pub(crate) fn import(&self, kubectl: &Kubectl, args: &Args) -> Result<Imported> {
        self.check_flags(args)?;
        let others = args.service.iter().filter(|name| **name != self.name).cloned();
        let service = [self.name.clone()].into_iter().chain(others).collect();
        let args = &Args { service, ..args.clone() };
        let mut guard = Guard::new(args);
        self.convert(kubectl, args, &mut guard).map_err(|error| anyhow!(guard.redact(&format!("{error:#}"))))
    }

    fn check_flags(&self, args: &Args) -> Result<()> {
        let is_compose = self.project.is_some();
        for (flag, is_given, reason) in [
            ("--profile", !args.profile.is_empty(), "adopt reads the running configuration"),
            ("--project-name", args.project_name.is_some(), "adopt takes the project from the name PROJECT/SERVICE"),
            ("--with-data=false", !args.with_data, "adopt copies all data"),
            ("--git", args.git.is_some(), "adopt uses the clone's repository"),
            (
                "--env-file",
                is_compose && !args.env_file.is_empty(),
                "adopt reads the containers' environment variables",
            ),
            (
                "--keep-env",
                is_compose && !args.keep_env.is_empty(),
                "adopt keeps all of the containers' environment variables",
            ),
            ("--ref", is_compose && args.git_ref.is_some(), "Compose runs an image"),
            ("--revision", is_compose && args.revision.is_some(), "Compose runs an image"),
        ] {
            ensure!(!is_given, "{flag} has no effect here, because {reason}: remove the flag");
        }
        Ok(())
    }

    fn convert(&self, kubectl: &Kubectl, args: &Args, guard: &mut Guard) -> Result<Imported> {
        let (start, mut context) = (Place::of_running(&self.name), Context { is_running: true, ..Context::new(args) });
        let services = self.services(&start, &mut context);
        guard.remember(&context.variables.known);
        let services = services?;
        for service in &services {
            guard.remember(&service.environment);
        }
        let mut report = Report::default();
        let output = super::build(kubectl, services, (context, &start), guard, &mut report)?;

        let mut questions = super::errors(&report, guard);
        for (.., message) in report.messages.extract_if(.., |(level, ..)| *level == Level::Obstacle) {
            questions.push(guard.redact(&message));
        }
        let lines = report.lines(args.verbose).into_iter();
        let warnings = lines.map(|(level, text)| format!("{level}: {}", guard.redact(&text))).collect();
        let mut transfers = output.steps.transfers();
        for transfer in &mut transfers {
            if let DataOrigin::Host(path) = &mut transfer.from {
                *path = on_disk(path);
            }
        }
        let steps = output.steps;
        let files =
            steps.files.into_iter().map(|(name, (key, path))| (name, format!("{key}{}", on_disk(&path).display())));
        Ok(Imported {
            resource: serde_json::from_value(output.resource)?,
            network: output.network,
            objects: output.objects,
            decided: output.decided,
            workload: steps.workload,
            hotkey_secret: steps.hotkey.0,
            hotkey_file: steps.hotkey.1.as_deref().map(on_disk),
            files: files.collect(),
            ports: steps.ports,
            transfers,
            warnings,
            questions,
        })
    }

    fn services(&self, start: &Place, context: &mut Context) -> Result<Vec<Service>> {
        let Some((directory, pids)) = &self.project else {
            let processes = pm2::Processes::read(&self.text, start, context.args)?;
            let processes = processes.ok_or_else(|| start.error("pm2 did not print a process list"))?;
            context.read_dotenv(&processes.directory().join(".env"))?;
            context.repository = git::find(context.args, start, &processes.root())?;
            return processes.services(start, context);
        };
        context.is_compose = true;
        context.read_variables(&PathBuf::new())?;
        let of_flags = context.variables.known.clone();
        // `.env` is only read to learn which values are secret. Errors are ignored, because it may depend on variables
        // from a shell that has exited.
        let mut of_file = of_flags.clone();
        context.variables.read(&directory.join(".env"), &mut of_file).ok();

        let mut services = compose::services(&yaml::parse(&self.text, start)?, context)?;
        for service in &mut services {
            service.pid = pids.get(&service.name).copied();
            if service.name == self.name {
                service.environment.extend(of_flags.clone());
            }
            for (_, variable) in service.environment.iter_mut().filter(|(name, _)| !VISIBLE.contains(&name.as_str())) {
                variable.text = Text::new(&variable.text.reveal(), Origin::Secret);
            }
            let values: Vec<_> =
                service.environment.values().chain(of_file.values()).map(|one| one.text.reveal()).collect();
            service.conceal(values.into_iter());
        }
        Ok(services)
    }
}
