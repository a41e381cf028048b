//! The plan of a move, with all its questions. Making it changes nothing.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use crds::v1alpha1::annotations::FIRST_START;
use serde_json::{Value, json};
use sidecar_util::Endpoint;

use super::app::{App, Old};
use super::chain::Chain;
use super::hotkey::{self, Hotkey};
use super::record::{self, Move, Stage};
use super::{Args, Check, compose};
use crate::actions::size_of;
use crate::import::{DataOrigin, Imported, Running, Transfer};
use crate::kubectl::Kubectl;
use crate::node::Node;
use crate::{disk, host, output};

/// What the user reads.
pub(super) struct Sheet<'a> {
    pub(super) args: &'a Args,
    pub(super) kubectl: Kubectl,
    rows: Vec<(&'static str, String)>,
    warnings: Vec<String>,
    questions: Vec<String>,
    /// What the preparation needs from the old program.
    pub(super) python: Option<PathBuf>,
    pub(super) untracked_modules: Vec<String>,
    /// Each image that no registry has, with its name in the cluster.
    pub(super) local_images: Vec<(String, String)>,
    pub(super) serves: bool,
}

pub(super) struct Plan<'a> {
    pub(super) sheet: Sheet<'a>,
    pub(super) record: Move,
    pub(super) objects: Vec<Value>,
    /// With the netuid. `None` only if there is a question.
    pub(super) hotkey: Option<(Hotkey, u16)>,
    pub(super) secret: Option<Value>,
    pub(super) chain: Chain,
    /// The objects of an earlier attempt that must go first.
    pub(super) leftovers: Vec<String>,
}

impl<'a> Sheet<'a> {
    pub(super) fn new(args: &'a Args, kubectl: Kubectl) -> Self {
        Self {
            args,
            kubectl,
            rows: Vec::new(),
            warnings: Vec::new(),
            questions: Vec::new(),
            python: None,
            untracked_modules: Vec::new(),
            local_images: Vec::new(),
            serves: false,
        }
    }

    pub(super) fn row(&mut self, label: &'static str, text: impl Into<String>) {
        self.rows.push((label, text.into()));
    }

    pub(super) fn ask(&mut self, question: impl Into<String>) {
        self.questions.push(question.into());
    }

    /// `condition` says when the user may overrule the check.
    pub(super) fn check(&mut self, check: Check, question: &str, condition: &str) {
        if let Some(name) = check.to_possible_value().filter(|_| !self.args.skips(check)) {
            self.ask(format!("{question}.\n{condition}, pass --skip-check={}", name.get_name()));
        }
    }

    fn answer<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.ask(format!("{error:#}"))).ok()
    }

    /// Fails if there is a question.
    pub(super) fn show(&self) -> Result<()> {
        let mut lines = vec!["Plan:".to_owned()];
        let mut previous = "";
        for (label, text) in &self.rows {
            lines.push(format!("  {:<10}{}", if *label == previous { "" } else { label }, output::line(text)));
            previous = label;
        }
        lines.extend(self.warnings.iter().map(|warning| output::line(warning)));
        if !self.questions.is_empty() {
            lines.push("Questions:".into());
        }
        for (number, question) in (1..).zip(&self.questions) {
            lines.push(format!("  {number}. {}", output::lines(question).replace('\n', "\n     ")));
        }
        output::print(&(lines.join("\n") + "\n"))?;
        ensure!(self.questions.is_empty(), "nothing was changed: answer the questions, and repeat the command");
        Ok(())
    }
}

/// An object, or null.
pub(super) fn find(kubectl: &Kubectl, object: &str) -> Result<Value> {
    Ok(kubectl.find(object)?.unwrap_or_default())
}

pub(super) fn make<'a>(kubectl: &Kubectl, args: &'a Args, app: &App) -> Result<Plan<'a>> {
    let config: Value = serde_json::from_str(&kubectl.run(&["config", "view", "--minify", "--output=json"])?)?;
    let context = config["current-context"].as_str().unwrap_or_default();
    let of_context = config["contexts"][0]["context"]["namespace"].as_str();
    let namespace = kubectl.namespace.as_deref().or(of_context).unwrap_or("default");
    let kubectl = &kubectl.with_context(context).in_namespace(namespace);
    let nodes = Node::list(kubectl, false)?;

    let mut sheet = Sheet::new(args, kubectl.clone());
    let (mut imported, chain, hotkey) = identify(&app.running(args)?, &mut sheet)?;
    sheet.warnings.append(&mut imported.warnings);
    sheet.questions.append(&mut imported.questions);
    describe_node(&imported, hotkey.as_ref(), &chain, &mut sheet);
    add_directories(&mut imported.transfers, app, args)?;
    let old = app.examine(&mut imported, &mut sheet)?;
    describe_pod(&mut imported, &old, &mut sheet)?;
    sheet.row("stops", old.names().join(", "));

    let mut objects = imported.objects;
    if !imported.decided.network.is_empty()
        && !find(kubectl, &format!("network/{}", imported.decided.network))?.is_null()
    {
        objects.retain(|object| object["kind"] != "Network");
    }
    for (name, file) in &imported.files {
        let create =
            ["create", "secret", "generic", name, &format!("--from-file={file}"), "--dry-run=client", "--output=json"];
        let secret = kubectl.run(&create).and_then(|text| Ok(serde_json::from_str(&text)?));
        objects.splice(0..0, sheet.answer(secret));
    }
    let secret =
        hotkey.as_ref().and_then(|hotkey| sheet.answer(hotkey.secret(kubectl, &imported.hotkey_secret))).flatten();
    let record = Move {
        version: record::VERSION,
        names: app.names().to_vec(),
        stage: Stage::Preparing,
        context: context.into(),
        namespace: namespace.into(),
        node: imported.node,
        old,
        transfers: imported.transfers,
        not_a_key: args.import.not_a_key.clone(),
        serves: sheet.serves,
        cached_at: None,
        copied_at: None,
        pod: Value::Null,
        code: Vec::new(),
    };
    let leftovers = leftovers(&record, &objects, &nodes, &mut sheet)?;
    sheet.row("record", record::directory(app.name())?.display().to_string());
    Ok(Plan { sheet, record, objects, hotkey: hotkey.zip(imported.decided.netuid), secret, chain, leftovers })
}

/// Imports, and then again with what the chain knows of the hotkey.
fn identify(running: &Running, sheet: &mut Sheet) -> Result<(Imported, Chain, Option<Hotkey>)> {
    let (kubectl, mut flags) = (sheet.kubectl.clone(), sheet.args.import.clone());
    let first = running.import(&kubectl, &flags)?;
    let name = &first.decided.network;
    let network = if name.is_empty() { Value::Null } else { find(&kubectl, &format!("network/{name}"))? };
    ensure!(
        !network.is_null() || flags.network.is_none(),
        "--network: there is no Network `{name}`: create it, or remove the flag"
    );
    let of_network = network["spec"]["netuid"].as_u64().and_then(|netuid| netuid.try_into().ok());
    flags.netuid = first.decided.netuid.or(of_network);
    if let Some(other) = of_network.filter(|other| Some(*other) != flags.netuid) {
        sheet.ask(format!(
            "the Network `{name}` is for subnet {other}, and the program is not: choose another one with --network"
        ));
    }
    let chain = Chain::of(&kubectl, &network)?;

    let file = sheet.args.hotkey_file.as_ref().or(first.hotkey_file.as_ref());
    let file = file.context("the command does not show the hotkey: pass `--wallet WALLET/HOTKEY`, and --hotkey-file if the wallet is in a volume");
    let hotkey = sheet.answer(file.and_then(|file| Hotkey::read(file, &chain, flags.netuid)));
    match hotkey.as_ref().map(|hotkey| &hotkey.subnets[..]) {
        Some([only]) => {
            flags.netuid = Some(only.netuid);
            flags.role = first.decided.role.or(hotkey::role(&only.neuron));
        }
        Some(all) => {
            let netuids: Vec<_> = all.iter().map(|subnet| subnet.netuid.to_string()).collect();
            sheet.row("subnets", format!("the hotkey is registered on {}", netuids.join(", ")));
        }
        None => {}
    }
    Ok((running.import(&kubectl, &flags)?, chain, hotkey))
}

fn describe_node(imported: &Imported, hotkey: Option<&Hotkey>, chain: &Chain, sheet: &mut Sheet) {
    let decided = &imported.decided;
    if let Some(netuid) = decided.netuid.filter(|_| decided.role.is_some()) {
        let namespace = sheet.kubectl.namespace.clone().unwrap_or_default();
        sheet.row("node", format!("{} on subnet {netuid}, in the namespace {namespace}", imported.node));
    }
    if let Some(hotkey) = hotkey {
        let holder = if imported.objects.last().is_some_and(|node| node["spec"]["wallet"]["mode"] == "Mounted") {
            "the program gets it too"
        } else {
            "only the sidecar gets it"
        };
        sheet.row("hotkey", format!("{} ({}): {holder}", hotkey.address, decided.wallet));
    }
    let named: BTreeSet<_> = decided.endpoints.iter().map(|url| Endpoint::from(url.as_str()).to_string()).collect();
    let before = if named.is_empty() { "the program's default".into() } else { Vec::from_iter(named).join(" or ") };
    sheet.row("chain", format!("{before} today, and then {}", chain.description));
}

/// Applies `--copy` and `--leave-out`.
fn add_directories(transfers: &mut Vec<Transfer>, app: &App, args: &Args) -> Result<()> {
    let real = |flag: &str, path: &Path| {
        fs::canonicalize(path).with_context(|| format!("{flag}: cannot read `{}`", path.display()))
    };
    for path in &args.copy {
        ensure!(matches!(app, App::Pm2(_)), "--copy is for pm2: for a directory in a container, pass --keep-path");
        let (from, whole) = (real("--copy", path)?, std::path::absolute(path)?);
        let below = whole.strip_prefix(host::home()?).ok().filter(|below| below.parent().is_some());
        let below = below.with_context(|| {
            format!(
                "--copy: `{}` is not below your home directory, and the pod keeps no other: move it there",
                path.display()
            )
        })?;
        let to = Path::new("~").join(below).display().to_string();
        transfers.push(Transfer { from: DataOrigin::Machine(from), to, excluded: Vec::new(), is_optional: false });
    }
    for transfer in &mut *transfers {
        if let DataOrigin::Machine(path) = &mut transfer.from {
            *path = fs::canonicalize(&path).unwrap_or(path.clone());
        }
    }
    for path in &args.leave_out {
        let whole = real("--leave-out", path)?;
        let found = transfers.iter_mut().find_map(|transfer| {
            let DataOrigin::Machine(from) = &transfer.from else { return None };
            Some((whole.strip_prefix(from).ok()?.display().to_string(), transfer))
        });
        let (below, transfer) = found.with_context(|| {
            format!("--leave-out has no effect on `{}`, which is not copied: remove the flag", path.display())
        })?;
        transfer.excluded.push(below);
    }
    transfers.retain(|transfer| !transfer.excluded.iter().any(String::is_empty));
    Ok(())
}

fn describe_pod(imported: &mut Imported, old: &Old, sheet: &mut Sheet) -> Result<()> {
    for port in &imported.ports {
        sheet.row("opens", port);
    }
    let records = record::root()?;
    for Transfer { from, to, excluded, is_optional } in &imported.transfers {
        match from {
            DataOrigin::Machine(path) if *is_optional && !path.exists() => {}
            DataOrigin::Machine(path) => {
                let excluded: Vec<PathBuf> = excluded.iter().map(Into::into).collect();
                sheet.row("copies", format!("{} ({})", path.display(), disk::size(size_of(path, to, &excluded)?)));
                if records.starts_with(path) {
                    sheet.ask(format!("`{}` would contain the record of this move, with its secrets: set XDG_STATE_HOME to another directory", path.display()));
                }
            }
            DataOrigin::Container { service, path } => {
                let size = match old {
                    Old::Compose(containers) => compose::size_of(compose::container_of(containers, service)?, path),
                    Old::Pm2(_) => None,
                };
                let size = size.map(|bytes| format!(" ({})", disk::size(bytes))).unwrap_or_default();
                sheet.row("copies", format!("{path} of `{service}`{size}"));
            }
        }
    }
    if let Some(node) = imported.objects.last_mut() {
        node["metadata"]["annotations"][FIRST_START] = json!("true");
    }
    match imported.objects.last_mut().and_then(|node| node["spec"].get_mut("updates")) {
        Some(updates) => {
            updates["waitForFirstPod"] = json!(true);
            sheet.row("updates", "start when the first pod has worked");
        }
        None => sheet.row("updates", "none"),
    }
    Ok(())
}

/// An earlier attempt continues only if its volumes have none of the program's files. Otherwise these would mix with the new copy.
fn leftovers(record: &Move, objects: &[Value], nodes: &[Node], sheet: &mut Sheet) -> Result<Vec<String>> {
    let earlier = Move::find(record.name())?;
    let earlier = earlier.filter(|one| (&one.context, &one.namespace) == (&record.context, &record.namespace));
    let mut leftovers = Vec::new();
    if let Some(earlier) = earlier {
        let saved = fs::read(earlier.path(record::RESOURCES)?).unwrap_or_default();
        let saved: Value = serde_json::from_slice(&saved).unwrap_or_default();
        let node = nodes.iter().find(|node| node.reference() == earlier.node);
        if let Some(node) = node
            && node.spec["suspend"] != true
            && !crate::state_gate::is_closed(&sheet.kubectl, node)?
        {
            sheet.ask(format!("{} of an earlier move runs beside the old program: suspend or delete it", earlier.node));
        }
        let is_same = saved["items"].as_array().and_then(|items| items.last()) == objects.last();
        if earlier.stage == Stage::Preparing && is_same && node.is_some() {
            return Ok(leftovers);
        }
        leftovers.extend(node.map(Node::reference));
        leftovers.extend(claims(&sheet.kubectl, &earlier)?);
    }
    let taken =
        nodes.iter().map(Node::reference).filter(|name| *name == record.node).chain(claims(&sheet.kubectl, record)?);
    for name in taken.filter(|name| !leftovers.contains(name)) {
        sheet.ask(format!("{name} exists already: delete it, or choose another name with --name"));
    }
    if !leftovers.is_empty() {
        sheet.row("deletes", format!("{}, of the earlier attempt", leftovers.join(", ")));
    }
    Ok(leftovers)
}

/// The claims that exist with the data of a move's node.
fn claims(kubectl: &Kubectl, record: &Move) -> Result<Vec<String>> {
    let names = [format!("data-{}", record.pod_name()), format!("{}-volumes", record.pod_name())];
    let found =
        kubectl.run(&["get", "persistentvolumeclaims", &names[0], &names[1], "--ignore-not-found", "--output=name"])?;
    Ok(found.lines().map(String::from).collect())
}
