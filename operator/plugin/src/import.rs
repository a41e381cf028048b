//! `kubectl mycelium import`: turns a Compose file or a pm2 app into resources, without a cluster.
//!
//! `compose` and `pm2` read their formats into services. `selection` finds the program among them, `settings` reads netuid and wallet
//! from it, `guard` looks for keys, and `resources` builds the objects. All services share the node's pod, so that many subnets can each
//! have a host `redis` in one namespace.

mod chain;
mod compose;
mod flags;
mod git;
mod guard;
mod javascript;
mod order;
mod pm2;
mod pod;
mod resources;
mod selection;
mod service;
mod settings;
mod source;
mod steps;
mod text;
mod tree;
mod variables;
mod volumes;
mod yaml;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, io};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::json;

use self::guard::Guard;
use self::selection::Role;
use self::service::Service;
use self::source::{Place, Report};
use self::text::{Origin, Text};
use self::tree::Node;
use self::variables::{Environment, Variable, Variables};
use crate::kubectl::Kubectl;
use crate::output::{self, Format};

/// Turn a Compose file, a pm2 file or a pm2 command line into resources.
///
/// Prints the resources, and needs no cluster. Standard error has a warning for each key that is left out, and the next
/// steps. Values of `.env` go into a Secret, so do not commit the output.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Move a validator with its scores
  kubectl mycelium import compose.yaml --netuid 7 --wait-for-state > validator.yaml

  # Move a pm2 app that has an image
  kubectl mycelium import ecosystem.config.js --image registry.example/subnet:1.4.2

  # Run a pm2 command line from a git revision
  kubectl mycelium import 'pm2 start neurons/validator.py -- --netuid 7' --git URL --revision HASH")]
pub(crate) struct Args {
    /// A Compose file, a pm2 file, a script with `pm2 start`, such a command in quotes, or `-` for standard input.
    #[arg(value_name = "FILE")]
    input: PathBuf,
    /// Id of the subnet, if the file does not name it.
    #[arg(long)]
    netuid: Option<u16>,
    /// What the program is, if the file does not show it.
    #[arg(long)]
    role: Option<Role>,
    /// The service or app that is the program. Repeat the flag for others that need the wallet too.
    #[arg(long, value_name = "NAME")]
    service: Vec<String>,
    /// Leave out a service.
    #[arg(long, value_name = "NAME")]
    skip: Vec<String>,
    /// Turn on a profile of Compose, or the section `env_NAME` of pm2.
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// File with the variables. Default: `.env` beside FILE, if it exists.
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Set a variable as if it were in `.env`. Without a value, it gets that of your shell.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Image of the program, or of another service.
    #[arg(long, value_name = "[SERVICE=]IMAGE")]
    image: Vec<String>,
    /// Repository from which each new pod installs a pm2 app. The image is then `python:3.12` by default.
    #[arg(long, value_name = "URL", requires = "revision")]
    git: Option<String>,
    /// Full hash of the commit for --git.
    #[arg(long, value_name = "HASH", requires = "git", value_parser = git::revision)]
    revision: Option<String>,
    /// Name of the Validator or Miner. Default: `snNETUID`, with the names of wallet and hotkey unless they are `default`.
    #[arg(long, value_parser = name::<47>)]
    name: Option<String>,
    /// Use this existing Network. Default: the output has the Network `netuid-NETUID`, which uses the gateway.
    #[arg(long, value_name = "NAME", value_parser = name::<54>)]
    network: Option<String>,
    /// Secret with the hotkey. Default: `hotkey-WALLET-HOTKEY`.
    #[arg(long, value_name = "NAME", value_parser = name::<253>)]
    hotkey_secret: Option<String>,
    /// Size of each volume claim.
    #[arg(long, value_name = "SIZE", default_value = "10Gi", value_parser = size)]
    volume_size: String,
    /// Do not start the program until `kubectl mycelium restore state` has copied its old files, such as scores.
    #[arg(long)]
    wait_for_state: bool,
    /// Keep `privileged`, the Docker socket and the like. The program can then read all hotkeys on its Kubernetes node.
    #[arg(long)]
    allow_host_access: bool,
    /// Give the program the hotkey's secret: set `wallet.mode: Mounted`, and keep the variables and files that have it. NAME confirms
    /// that the key in this variable or file is the hotkey, if its name does not show that.
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true, value_delimiter = ',')]
    mount_hotkey: Option<Vec<String>>,
    /// Keep a variable or file that import mistakes for the key of a wallet.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    not_a_key: Vec<String>,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", default_value = "yaml")]
    output: Format,
}

fn name<const LENGTH: usize>(text: &str) -> Result<String> {
    let is_valid = !text.is_empty() && text::slug(text, LENGTH) == text;
    ensure!(is_valid, "use at most {LENGTH} lowercase letters, digits and single dashes");
    Ok(text.into())
}

fn size(text: &str) -> Result<String> {
    service::bytes(text).filter(|bytes| *bytes >= 1 << 20).map(service::quantity).context("enter a size such as 10Gi")
}

/// What the readers of all formats share.
struct Context<'a> {
    args: &'a Args,
    variables: Variables,
    report: Report,
    is_compose: bool,
}

pub(crate) fn run(kubectl: &Kubectl, args: &Args) -> Result<ExitCode> {
    let mut guard = Guard::new(args);
    convert(kubectl, args, &mut guard).map_err(|error| {
        let message = format!("{error:#}");
        let redacted = guard.redact(&message);
        if redacted == message { error } else { anyhow!(redacted) }
    })
}

fn convert(kubectl: &Kubectl, args: &Args, guard: &mut Guard) -> Result<ExitCode> {
    let (text, start) = input(&args.input)?;
    let mut context = Context { args, variables: Variables::default(), report: Report::default(), is_compose: false };
    context.read_variables(&start)?;
    let services = context.services(&text, &start);
    // A script adds variables, and its error may quote them.
    guard.remember(&context.variables.known);
    let services = services?;
    for service in &services {
        guard.remember(&service.environment);
    }
    let mut selection = selection::select(services, &start, &mut context)?;
    for (index, service) in selection.services.iter_mut().enumerate() {
        guard.check(service, index < selection.programs)?;
    }
    let output = resources::build(&mut selection, kubectl, &mut context)?;

    let of_services = selection.services.into_iter().flat_map(|service| service.report.warnings);
    let warnings = context.report.warnings.into_iter().chain(of_services);
    for (file, line, message) in
        warnings.map(|(place, message)| (place.file, place.line, message)).collect::<BTreeSet<_>>()
    {
        let warning = guard.redact(&format!("{}:{line}: {message}", file.display()));
        output::note(&output::line(&format!("warning: {warning}")));
    }
    for line in output.steps.lines(kubectl, args.wait_for_state) {
        output::note(&output::line(&line));
    }
    args.output.print(&json!({ "apiVersion": "v1", "kind": "List", "items": output.objects }))?;
    Ok(ExitCode::SUCCESS)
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

impl Context<'_> {
    fn read_variables(&mut self, start: &Place) -> Result<()> {
        for flag in &self.args.env {
            let (name, value) =
                flag.split_once('=').map_or((&**flag, None), |(name, value)| (name, Some(value.into())));
            ensure!(variables::is_name(name), "--env has an invalid name: use letters, digits and `_`");
            let value: Option<String> = value.or_else(|| env::var(name).ok());
            let value = value.with_context(|| format!("--env {name}: your shell has no such variable: export it"))?;
            let variable = Variable { text: Text::new(&value, Origin::Secret), place: Place::start("--env") };
            self.variables.known.insert(name.into(), variable);
        }
        let mut of_files = Environment::new();
        let default = Some(start.resolve(".env")).filter(|path| self.args.env_file.is_empty() && path.is_file());
        for path in self.args.env_file.iter().chain(&default) {
            self.variables.read(path, &mut of_files)?;
        }
        of_files.append(&mut self.variables.known);
        self.variables.known = of_files;
        Ok(())
    }

    fn services(&mut self, text: &str, start: &Place) -> Result<Vec<Service>> {
        let root = document(text, start);
        match &root {
            Ok(root) if root.get("services").is_some() => {
                ensure!(
                    self.args.git.is_none(),
                    "--git is for pm2: build the image of the Compose file, and pass --image"
                );
                self.is_compose = true;
                compose::services(root, self)
            }
            Ok(root) if pm2::apps(root).is_some() => pm2::services(root, &self.args.profile, self),
            _ if is_script(text, start) => pm2::of_script(text, start, self),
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
