//! Converts a Compose file or a pm2 app into Kubernetes resources, without needing a cluster.
//!
//! `compose` and `pm2` parse their formats into services. `selection` finds the main service, which runs the validator
//! or miner, and `settings` reads its netuid and wallet. `guard` looks for keys, and `resources` builds the objects.
//! All services share the workload's pod, so that several subnets in one namespace can each use a hostname such as
//! `redis`.

mod args;
mod chain;
mod compose;
mod copied;
mod docker;
mod dotenv;
mod firewall;
mod flags;
mod git;
mod guard;
mod host_services;
mod javascript;
mod numbers;
mod order;
mod pm2;
mod pod;
mod ports;
mod process;
mod python;
mod resources;
mod running;
mod selection;
mod service;
mod settings;
mod source;
mod steps;
mod summary;
mod text;
mod tree;
mod variables;
mod volumes;
mod wallet;
mod watchtower;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{env, io};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;

pub(crate) use self::args::{Args, Role, container_directory};
pub(crate) use self::chain::{is_own_node, is_testnet};
pub(crate) use self::compose::is_active_label;
pub(crate) use self::copied::obstacle as copy_obstacle;
pub(crate) use self::git::{root as clone_of, split_login};
use self::guard::Guard;
pub(crate) use self::host_services::CHAIN_PORTS;
pub(crate) use self::ports::OpenedPort;
use self::resources::Output;
pub(crate) use self::running::{Imported, ImportedSpec, Running};
use self::service::Service;
pub(crate) use self::source::normalised;
use self::source::{Place, Report};
pub(crate) use self::steps::Transfer;
pub(crate) use self::text::slug;
use self::text::{Origin, Text};
use self::tree::Node;
use self::variables::{Environment, Variable, Variables};
pub(crate) use self::volumes::Origin as DataOrigin;
use crate::cluster::kubectl::Kubectl;
use crate::output;

/// State shared by the readers of all input formats.
struct Context<'a> {
    args: &'a Args,
    variables: Variables,
    /// The assignments in the `.env` files, if a pm2 app reads those files itself.
    dotenv: Vec<dotenv::Assignment>,
    report: Report,
    is_compose: bool,
    /// Whether the input describes running processes, as read by `adopt`.
    is_running: bool,
    repository: Option<git::Repository>,
}

/// The result of an import.
pub(crate) struct Manifest {
    pub(crate) objects: Vec<Value>,
    /// The lines that tell the user what to do next.
    pub(crate) steps: Vec<String>,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<Manifest> {
    let mut guard = Guard::new(args);
    convert(kubectl, args, &mut guard).map_err(|error| {
        let message = format!("{error:#}");
        let redacted = guard.redact(&message);
        if redacted == message { error } else { anyhow!(redacted) }
    })
}

fn convert(kubectl: &Kubectl, args: &Args, guard: &mut Guard) -> Result<Manifest> {
    let (text, start) = input(args.input.as_deref().context("name the file to import")?)?;
    let (services, context) = read(&text, &start, args, guard)?;
    let miners = selection::miners(&services, &context);
    let (mut report, mut outputs) = (Report::default(), Vec::new());
    if miners.is_empty() {
        outputs.push(build(kubectl, services, (context, &start), guard, &mut report)?);
    }
    for name in &miners {
        let others = miners.iter().filter(|other| *other != name);
        let args =
            Args { service: vec![name.clone()], skip: others.chain(&args.skip).cloned().collect(), ..args.clone() };
        let (services, context) = read(&text, &start, &args, guard)?;
        outputs.push(build(kubectl, services, (context, &start), guard, &mut report)?);
    }
    let errors = errors(&report, guard);
    ensure!(errors.is_empty(), "{}", errors.join("\nerror: "));
    if outputs.len() > 1 && outputs[0].decided.services.len() > 1 {
        report.warn(
            &start,
            "each miner gets its own copy of the other services: to share one, run it elsewhere and pass --skip",
        );
    }

    for (level, text) in report.lines(args.verbose) {
        output::note(&output::line(&format!("{level}: {}", guard.redact(&text).replace(".\n", ". "))));
    }
    let (mut objects, mut steps) = (Vec::new(), Vec::new());
    for output in outputs {
        output::note(&output::line(&guard.redact(&summary::line(&output))));
        // The miners share their Network.
        let all = output.network.into_iter().chain(output.objects).chain([output.resource]);
        let new: Vec<_> = all.filter(|object| !objects.contains(object)).collect();
        objects.extend(new);
        steps.push(output.steps);
    }
    Ok(Manifest { objects, steps: steps::lines(&steps, kubectl, args) })
}

/// Returns the report's errors, redacted and without duplicates.
fn errors(report: &Report, guard: &Guard) -> Vec<String> {
    let mut texts = Vec::new();
    for text in report.errors.iter().map(|error| guard.redact(&format!("{error:#}"))) {
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    texts
}

fn read<'a>(text: &str, start: &Place, args: &'a Args, guard: &mut Guard) -> Result<(Vec<Service>, Context<'a>)> {
    let mut context = Context::new(args);
    let services = context.services(text, start);
    // Remember the variables before returning an error: a script can add variables, and the error may quote them.
    guard.remember(&context.variables.known);
    let services = services?;
    for service in &services {
        guard.remember(&service.environment);
    }
    Ok((services, context))
}

/// Builds one workload, and adds its messages to the report.
fn build(
    kubectl: &Kubectl,
    services: Vec<Service>,
    (mut context, start): (Context, &Place),
    guard: &Guard,
    report: &mut Report,
) -> Result<Output> {
    let built = convert_services(kubectl, services, (&mut context, start), guard);
    context.report.reject_unsupported(&context.args.drop);
    report.add_new(context.report);
    built.map_err(|last| {
        report.errors.push(last);
        anyhow!(errors(report, guard).join("\nerror: "))
    })
}

fn convert_services(
    kubectl: &Kubectl,
    services: Vec<Service>,
    (context, start): (&mut Context, &Place),
    guard: &Guard,
) -> Result<Output> {
    let mut selection = selection::select(services, start, context)?;
    let flags = selection::flags_of(&selection.services[..selection.programs]);
    for (index, service) in selection.services.iter_mut().enumerate() {
        guard.check(service, index < selection.programs, &flags)?;
        context.report.errors.append(&mut service.report.errors);
        context.report.unsupported.append(&mut service.report.unsupported);
    }
    let output = resources::build(&mut selection, kubectl, context)?;
    for mut service in selection.services {
        context.report.unsupported.append(&mut service.report.unsupported);
        context.report.messages.extend(service.report.messages);
    }
    Ok(output)
}

fn input(path: &Path) -> Result<(String, Place)> {
    let argument = path.to_string_lossy();
    if argument == "-" {
        Ok((source::decode(io::stdin()).context("cannot read standard input")?, Place::start("stdin")))
    } else if argument.contains("pm2 ") && !path.exists() {
        Ok((argument.into(), Place::start("command")))
    } else {
        Ok((source::read(path)?, Place::start(path)))
    }
}

/// Parses YAML, JSON or JavaScript.
fn document(text: &str, start: &Place) -> Result<Node> {
    let is_javascript = match start.file.extension().and_then(|extension| extension.to_str()) {
        Some("yaml" | "yml") => false,
        Some("js" | "cjs" | "mjs" | "json") => true,
        _ => text.lines().any(|line| line.starts_with("module.exports") || line.starts_with("export default")),
    };
    if is_javascript { javascript::parse(text, start) } else { yaml::parse(text, start) }
}

impl<'a> Context<'a> {
    fn new(args: &'a Args) -> Self {
        let (variables, report) = (Variables::default(), Report::default());
        Self { args, variables, dotenv: Vec::new(), report, is_compose: false, is_running: false, repository: None }
    }

    /// Returns how messages refer to the input.
    fn input(&self) -> &'static str {
        if self.is_running { "the command" } else { "the file" }
    }

    fn read_env_flags(&mut self) -> Result<()> {
        for flag in &self.args.env {
            let (name, value) =
                flag.split_once('=').map_or((&**flag, None), |(name, value)| (name, Some(value.into())));
            ensure!(variables::is_name(name), "--env has an invalid name: use letters, digits and `_`");
            let value: Option<String> = value.or_else(|| env::var(name).ok());
            let value = value.with_context(|| {
                format!("--env {name}: this environment variable is not set in your shell: export it")
            })?;
            let variable = Variable { text: Text::new(&value, Origin::Secret), place: Place::start("--env") };
            self.variables.known.insert(name.into(), variable);
        }
        Ok(())
    }

    fn env_files(&self, default: &Path) -> Vec<PathBuf> {
        if self.args.env_file.is_empty() && default.is_file() {
            vec![default.into()]
        } else {
            self.args.env_file.clone()
        }
    }

    /// Reads `--env` and the `.env` files, using Compose's rules, which are close to a shell's.
    fn read_variables(&mut self, default: &Path) -> Result<()> {
        self.read_env_flags()?;
        let mut of_files = Environment::new();
        for path in self.env_files(default) {
            self.variables.read(&path, &mut of_files)?;
        }
        of_files.append(&mut self.variables.known);
        self.variables.known = of_files;
        Ok(())
    }

    /// Reads `--env` and the `.env` files, using python-dotenv's rules.
    fn read_dotenv(&mut self, default: &Path) -> Result<()> {
        self.read_env_flags()?;
        for path in self.env_files(default) {
            self.dotenv.extend(dotenv::read(&path, &self.variables, &mut self.report)?);
        }
        self.variables.known = self.environment_of_app(&BTreeMap::new())?;
        Ok(())
    }

    /// Returns an app's environment variables from `.env` and the flags. Values in the file can refer to the variables
    /// that pm2 passes to the app.
    fn environment_of_app(&self, of_pm2: &BTreeMap<String, String>) -> Result<Environment> {
        let files: BTreeSet<_> = self.dotenv.iter().map(|line| &line.place.file).collect();
        let mut others = self.variables.known.clone();
        others.retain(|_, variable| !files.contains(&variable.place.file));
        let inherited = |name: &str| {
            let home = || Some(env::home_dir().filter(|_| name == "HOME")?.to_string_lossy().into_owned());
            others.get(name).map(|variable| variable.text.reveal()).or_else(|| of_pm2.get(name).cloned()).or_else(home)
        };
        let mut environment = dotenv::expand(&self.dotenv, inherited, &self.variables)?;
        environment.extend(others);
        Ok(environment)
    }

    fn services(&mut self, text: &str, start: &Place) -> Result<Vec<Service>> {
        if let Some(processes) = pm2::Processes::read(text, start, self.args)? {
            self.read_dotenv(&processes.directory().join(".env"))?;
            self.repository = git::find(self.args, start, &processes.root())?;
            return processes.services(start, self);
        }
        let root = document(text, start);
        // If a script mentions `.env`, assume that the shell reads it rather than the app.
        let is_read_by_app = match &root {
            Ok(root) if root.get("services").is_some() => false,
            Ok(root) if pm2::apps(root).is_some() => true,
            _ => !text.contains(".env"),
        };
        if is_read_by_app {
            self.read_dotenv(&start.resolve(".env"))?;
        } else {
            self.read_variables(&start.resolve(".env"))?;
        }
        match &root {
            Ok(root) if root.get("services").is_some() => {
                ensure!(
                    self.args.git.is_none() && self.args.git_ref.is_none() && self.args.revision.is_none(),
                    "--git only applies to pm2: build the Compose service's image, and pass --image"
                );
                self.is_compose = true;
                compose::services(root, self)
            }
            Ok(root) if pm2::apps(root).is_some() => {
                self.repository = git::find(self.args, start, &start.resolve("."))?;
                pm2::services(root, &self.args.profile, self)
            }
            _ if is_script(text, start) => {
                self.repository = git::find(self.args, start, &start.resolve("."))?;
                pm2::of_script(text, start, self)
            }
            _ => Err(root?
                .place
                .error("this is neither Compose nor pm2: name a file with `services`, `apps` or `pm2 start`")),
        }
    }
}

fn is_script(text: &str, start: &Place) -> bool {
    let extension = start.file.extension().and_then(|extension| extension.to_str());
    !matches!(extension, Some("yaml" | "yml" | "js" | "cjs" | "mjs" | "json")) && text.contains("pm2")
}
