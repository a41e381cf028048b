//! Builds the migration plan and runs its preflight checks, without changing anything.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use crds::v1alpha1::Network;
use crds::v1alpha1::annotations::FIRST_START;
use crds::v1alpha1::files::{data_claim, imported_claim};
use crds::v1alpha1::hold::HoldReason;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use sidecar_data::Area;
use sidecar_util::Endpoint;

use super::app::App;
use super::baseline::{Baseline, Subject};
use super::chain::Chain;
use super::hotkey::{self, Hotkey};
use super::record::{self, Migration, Stage};
use super::{Args, Check, data};
use crate::cluster::kubectl::{Kubectl, List, NETWORKS};
use crate::cluster::operator;
use crate::cluster::workload::Workload;
use crate::migrate::import::{Imported, Running, is_own_node, is_testnet, normalised};
use crate::output;

/// The plan as shown to the user. `questions` holds the failed preflight checks.
pub(super) struct PlanSummary<'a> {
    pub(super) args: &'a Args,
    pub(super) kubectl: Kubectl,
    rows: Vec<(&'static str, String)>,
    warnings: Vec<String>,
    questions: Vec<String>,
    /// The old validator's Python interpreter, which the preparation passes to `doctor`.
    pub(super) python: Option<PathBuf>,
    pub(super) untracked_modules: Vec<String>,
    /// The ID of each image that is not in a registry, with the name that it will have in the cluster.
    pub(super) local_images: Vec<(String, String)>,
    /// Whether the old validator or miner listens on a port.
    pub(super) serves: bool,
}

/// Everything that is needed to carry out a migration once the user has confirmed it.
pub(super) struct Plan<'a> {
    pub(super) summary: PlanSummary<'a>,
    pub(super) record: Migration,
    pub(super) objects: Vec<Value>,
    /// The hotkey and the netuid. `None` only if a preflight check has failed.
    pub(super) hotkey: Option<(Hotkey, u16)>,
    pub(super) secret: Option<Secret>,
    pub(super) chain: Chain,
    /// The objects left by an earlier attempt to migrate this app, which must be deleted first.
    pub(super) leftovers: Vec<String>,
}

impl<'a> PlanSummary<'a> {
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

    /// Records a failed preflight check, which prevents the migration from starting.
    pub(super) fn ask(&mut self, question: impl Into<String>) {
        self.questions.push(question.into());
    }

    /// Records a failed check, unless `--skip-check` names it. `condition` tells the user when it is safe to skip.
    pub(super) fn check(&mut self, check: Check, question: &str, condition: &str) {
        if !self.args.skips(check)
            && let Some(name) = check.to_possible_value()
        {
            self.ask(format!("{question}.\n{condition}, pass --skip-check={}", name.get_name()));
        }
    }

    /// Returns the value of `result`, or records its error as a failed check.
    fn value_or_ask<T>(&mut self, result: Result<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.ask(format!("{error:#}"));
                None
            }
        }
    }

    /// Prints the plan, and returns an error if any preflight check has failed.
    pub(super) fn show(&self) -> Result<()> {
        let mut lines = vec!["Plan:".to_owned()];
        let mut previous = "";
        for (label, text) in &self.rows {
            let shown_label = if *label == previous { "" } else { *label };
            lines.push(format!("  {:<10}{}", shown_label, output::line(text)));
            previous = label;
        }
        lines.extend(self.warnings.iter().map(|warning| output::line(warning)));

        if !self.questions.is_empty() {
            lines.push("Failed preflight checks:".into());
        }
        for (number, question) in (1..).zip(&self.questions) {
            lines.push(format!("  {number}. {}", output::lines(question).replace('\n', "\n     ")));
        }

        output::print(&(lines.join("\n") + "\n"))?;
        ensure!(self.questions.is_empty(), "nothing was changed: resolve the failed checks, and repeat the command");
        Ok(())
    }
}

/// Plans the migration of `app`. Failed preflight checks are collected in the summary, so that all are shown at once.
///
/// 1. Pins the kubectl context and namespace.
/// 2. Converts the app with `import`, and finds its hotkey, subnet and role.
/// 3. Applies `--copy` and `--leave-out`, and examines the app on the host.
/// 4. Collects the objects to create.
/// 5. Builds the record, the migration's saved state, and scans the data to copy.
/// 6. Reads the chain to compute the pod's deadline.
/// 7. Finds the objects that an earlier attempt has left.
pub(super) fn make<'a>(kubectl: &Kubectl, args: &'a Args, app: &App) -> Result<Plan<'a>> {
    let config: Value = serde_json::from_str(&kubectl.run(&["config", "view", "--minify", "--output=json"])?)?;
    let context = config["current-context"].as_str().unwrap_or_default();
    let context_namespace = config["contexts"][0]["context"]["namespace"].as_str();
    let namespace = kubectl.namespace.as_deref().or(context_namespace).unwrap_or("default");
    let kubectl = &kubectl.with_context(context).in_namespace(namespace);
    let workloads = Workload::list(kubectl, false)?;
    operator::check_knows_holds(kubectl)?;

    data::check_copy_flags(app, args)?;
    let mut summary = PlanSummary::new(args, kubectl.clone());
    let (mut imported, chain, hotkey) = identify(&app.running(args)?, &mut summary)?;
    summary.warnings.append(&mut imported.warnings);
    summary.questions.append(&mut imported.questions);
    describe_workload(&imported, hotkey.as_ref(), &mut summary);
    describe_endpoint(&imported, &chain, &mut summary);

    let mut not_copied = data::apply_flags(&mut imported.transfers, app, args)?;
    let (old, pm2_updaters) = app.examine(&mut imported, &mut summary)?;
    if old.checkout().is_some() {
        not_copied = vec![Area::BesideCheckout.path().display().to_string()];
    }
    describe_pod(&mut imported, &mut summary);

    let mut objects = imported.objects;
    let has_network = find_network(kubectl, &imported.decided.network)?.is_some();
    if !has_network && let Some(network) = imported.network {
        objects.insert(0, network);
    }
    for (name, file) in &imported.files {
        let secret = summary.value_or_ask(secret_from_file(kubectl, name, file));
        if let Some(secret) = secret {
            objects.insert(0, secret);
        }
    }
    let secret = match &hotkey {
        Some(hotkey) => summary.value_or_ask(hotkey.secret(kubectl, &imported.hotkey_secret)).flatten(),
        None => None,
    };

    let mut record = Migration {
        version: record::VERSION,
        names: app.names().to_vec(),
        stage: Stage::Preparing,
        context: context.into(),
        namespace: namespace.into(),
        node: imported.workload,
        old,
        transfers: imported.transfers,
        not_a_key: args.import.not_a_key.clone(),
        serves: summary.serves,
        copied_at: None,
        pod: Value::Null,
        code: Vec::new(),
        not_copied,
        baseline: None,
        verdict: None,
        failure: None,
        returned_generation: None,
        pm2_updaters,
        hotkey_file: imported.hotkey_file.filter(|file| file.exists()).map(|file| normalised(&file)),
    };
    data::plan(&record, &mut summary)?;
    summary.row("stops", record.stopped_names());

    let hotkey = hotkey.zip(imported.decided.netuid);
    if let Some((Hotkey { address, .. }, netuid)) = &hotkey {
        let network = imported.decided.network;
        let is_validator = record.is_validator();
        let subject = Subject { network, netuid: *netuid, hotkey: address.clone(), is_validator };
        record.baseline = Some(Baseline::read(kubectl, subject, args.revert_after)?);
        describe_deadline(&record, &mut summary);
    }

    let resource = json!(imported.resource);
    let leftovers = leftovers(&record, &resource, &workloads, &mut summary)?;
    objects.push(resource);
    summary.row("record", record::directory(app.name())?.display().to_string());
    Ok(Plan { summary, record, objects, hotkey, secret, chain, leftovers })
}

/// Returns the manifest of a Secret with a file's content, without creating it. `file` is a `--from-file` value.
fn secret_from_file(kubectl: &Kubectl, name: &str, file: &str) -> Result<Value> {
    let create =
        ["create", "secret", "generic", name, &format!("--from-file={file}"), "--dry-run=client", "--output=json"];
    Ok(serde_json::from_str(&kubectl.run(&create)?)?)
}

fn find_network(kubectl: &Kubectl, name: &str) -> Result<Option<Network>> {
    if name.is_empty() { Ok(None) } else { kubectl.find(&format!("{NETWORKS}/{name}")) }
}

/// Runs the import twice: first to find the hotkey, and then with the netuid and role that the chain shows for it.
fn identify(running: &Running, summary: &mut PlanSummary) -> Result<(Imported, Chain, Option<Hotkey>)> {
    let kubectl = summary.kubectl.clone();
    let mut flags = summary.args.import.clone();
    flags.copied = summary.args.copy.iter().map(|path| normalised(path)).collect();
    let first = running.import(&kubectl, &flags)?;

    let name = &first.decided.network;
    let network = find_network(&kubectl, name)?;
    ensure!(
        network.is_some() || flags.network.is_none(),
        "--network: no Network resource named `{name}`: this flag selects a Network in the cluster, \
         not a chain such as finney. Create the Network, or remove the flag"
    );
    let network_netuid = network.as_ref().map(|network| network.spec.netuid);
    flags.netuid = first.decided.netuid.or(network_netuid);
    if let Some(other) = network_netuid
        && let Some(own) = first.decided.netuid
        && other != own
    {
        summary.ask(format!(
            "the Network `{name}` is for subnet {other}, but this app or service is not: \
             choose another Network with --network"
        ));
    }
    let chain = Chain::of(&kubectl, network.as_ref())?;

    let file = summary.args.hotkey_file.as_ref().or(first.hotkey_file.as_ref());
    let file = file.context("cannot determine the hotkey from the command line: pass `--wallet WALLET/HOTKEY`, and --hotkey-file if the wallet is in a volume");
    let hotkey = summary.value_or_ask(file.and_then(|file| Hotkey::read(file, &chain, flags.netuid)));
    if let Some(hotkey) = &hotkey {
        if let [only] = hotkey.subnets.as_slice() {
            flags.netuid = Some(only.netuid);
            flags.role = first.decided.role.or(hotkey::role(&only.neuron));
        } else {
            let netuids: Vec<_> = hotkey.subnets.iter().map(|subnet| subnet.netuid.to_string()).collect();
            summary.row("subnets", format!("the hotkey is registered on {}", netuids.join(", ")));
        }
    }

    Ok((running.import(&kubectl, &flags)?, chain, hotkey))
}

/// Adds the Validator or Miner and its hotkey to the plan.
fn describe_workload(imported: &Imported, hotkey: Option<&Hotkey>, summary: &mut PlanSummary) {
    let decided = &imported.decided;
    if let Some(netuid) = decided.netuid
        && decided.role.is_some()
    {
        let namespace = summary.kubectl.namespace.clone().unwrap_or_default();
        summary.row("resource", format!("{} on subnet {netuid}, in the namespace {namespace}", imported.workload));
    }
    if let Some(hotkey) = hotkey {
        let holder = if imported.resource.spec.has_hook() {
            "only the sidecar can read it"
        } else {
            "the subnet's code can read it too"
        };
        summary.row("hotkey", format!("{} ({}): {holder}", hotkey.address, decided.wallet));
    }
}

/// Adds the chain endpoints before and after the migration to the plan, and checks that the pod does not leave testnet
/// or the user's own subtensor node.
fn describe_endpoint(imported: &Imported, chain: &Chain, summary: &mut PlanSummary) {
    let decided = &imported.decided;
    let named: BTreeSet<_> = decided.endpoints.iter().map(|url| Endpoint::from(url.as_str()).to_string()).collect();
    let before =
        if named.is_empty() { "the subnet's default endpoint".into() } else { Vec::from_iter(named).join(" or ") };
    summary.row("chain", format!("{before} now, {} after the migration", chain.description));

    let leaves = |is_of_kind: fn(&str) -> bool| {
        decided.endpoints.iter().any(|url| is_of_kind(url)) && !chain.uses(is_of_kind, &summary.kubectl)
    };
    if leaves(is_testnet) {
        let question = "the old process uses testnet, but the pod would use another endpoint, and could overwrite \
            your mainnet weights or axon: create a Network for testnet, and select it with --network (docs/testnet.md)";
        summary.check(Check::Endpoint, question, "If the pod's endpoint is on the right chain");
    } else if leaves(is_own_node) {
        let question = "the pod would use the public endpoint instead of your own subtensor node: \
            add it to the gateway with the chart value gateway.endpointsSecret (docs/gateway.md)";
        summary.check(Check::Endpoint, question, "To use the public endpoint, which is rate-limited");
    }
}

/// Adds the pod's ports and updates to the plan. Also sets the `FIRST_START` annotation, which makes the resource
/// wait for its data, and delays auto-updates until the first pod works.
fn describe_pod(imported: &mut Imported, summary: &mut PlanSummary) {
    for port in &imported.ports {
        summary.row("opens", &port.description);
    }
    imported.resource.metadata.annotations.get_or_insert_default().insert(FIRST_START.into(), "true".into());

    if let Some(updates) = &mut imported.resource.spec.updates {
        updates.wait_for_first_pod = true;
        summary.row("updates", "enabled once the first pod is working");
        return;
    }

    let fix = if imported.decided.clone.is_some() {
        "`--ref BRANCH` in place of --revision".into()
    } else if summary.local_images.is_empty() {
        format!("`{}`", output::flag("--follow", &imported.decided.services[0].0))
    } else {
        "--image and --follow for an image in a registry".into()
    };
    summary.row(
        "updates",
        format!("none, EVEN IF a script or cron job has updated it so far. To enable them, pass {fix}"),
    );
}

/// Tells the user in which cases the migration will be reverted automatically.
fn describe_deadline(record: &Migration, summary: &mut PlanSummary) {
    if let Some(deadline) = record.deadline() {
        let work = if record.is_validator() { "set weights" } else { "served" };
        let time = output::duration(output::seconds_since(Timestamp::now(), deadline.time) + 1);
        summary.row(
            "reverts",
            format!(
                "if the pod has not {work} about {time} after the old process stops. Change this with --revert-after"
            ),
        );
        summary.row("reverts", "A reboot cancels this deadline until you repeat the command");
    } else if summary.args.revert_after.is_some() {
        summary.row("reverts", "only if the pod crashes");
    } else {
        let lack = if record.is_validator() { "current weights" } else { "axon" };
        summary.row(
            "reverts",
            format!("only if the pod crashes, because the hotkey has no {lack}. --revert-after sets a deadline"),
        );
    }
}

/// Returns the objects left by an earlier attempt to migrate this app, which must be deleted. They are only reused if
/// their volumes do not contain the validator's files yet, because those files would mix with the new copy.
fn leftovers(
    record: &Migration,
    resource: &Value,
    workloads: &[Workload],
    summary: &mut PlanSummary,
) -> Result<Vec<String>> {
    let mut leftovers = Vec::new();
    if let Some(earlier) = Migration::find(record.name())?
        && earlier.context == record.context
        && earlier.namespace == record.namespace
    {
        if let Some(failure) = &earlier.failure {
            summary.warnings.push(format!("warning: the earlier attempt was reverted: {failure}"));
        }
        let is_same_resource = has_planned(&earlier, resource)?;
        let workload = workloads.iter().find(|workload| workload.reference() == earlier.node);
        if let Some(workload) = workload {
            check_not_running(&earlier, workload, summary);
        }

        let can_continue =
            earlier.stage == Stage::Preparing && is_same_resource && workload.is_some_and(|one| !one.is_suspended());
        if can_continue {
            return Ok(Vec::new());
        }

        if let Some(workload) = workload {
            leftovers.push(workload.reference());
        }
        let claims = claims(&summary.kubectl, &earlier)?;
        check_no_data_is_lost(&earlier, workload, &claims, summary);
        leftovers.extend(claims);
    }

    let mut taken: Vec<_> = workloads.iter().map(Workload::reference).filter(|name| *name == record.node).collect();
    taken.extend(claims(&summary.kubectl, record)?);
    for name in taken {
        if !leftovers.contains(&name) {
            summary.ask(format!("{name} already exists: delete it, or choose another name with --name"));
        }
    }

    if !leftovers.is_empty() {
        summary.row("deletes", format!("{}, left over from the earlier attempt", leftovers.join(", ")));
    }
    Ok(leftovers)
}

/// Returns whether the objects that an earlier attempt has saved include exactly this resource.
fn has_planned(earlier: &Migration, resource: &Value) -> Result<bool> {
    let saved = fs::read(earlier.path(record::RESOURCES)?).unwrap_or_default();
    Ok(serde_json::from_slice(&saved).is_ok_and(|saved: List<Value>| saved.items.contains(resource)))
}

/// Adds a failed check unless the workload of an earlier attempt is suspended, reverted, or still waiting for its data.
fn check_not_running(earlier: &Migration, workload: &Workload, summary: &mut PlanSummary) {
    let lasts = |reason| [HoldReason::WaitingForData, HoldReason::MigrationReverted].contains(&reason);
    if workload.is_suspended() || workload.status.holds.iter().any(|hold| lasts(hold.reason)) {
        return;
    }
    summary.ask(format!(
        "{} from an earlier migration is running alongside the old process: suspend or delete it",
        earlier.node
    ));
}

/// Adds a failed check if `claims`, the PVCs of an earlier attempt, may contain data that was never copied back to the
/// host. `--delete-volumes` overrules the check.
fn check_no_data_is_lost(
    earlier: &Migration,
    workload: Option<&Workload>,
    claims: &[String],
    summary: &mut PlanSummary,
) {
    let may_have_run = earlier.copied_at.is_some();
    let is_copied_back = workload.is_some_and(|workload| workload.metadata.generation == earlier.returned_generation);
    if may_have_run && !is_copied_back && !claims.is_empty() && !summary.args.delete_volumes {
        summary.ask(format!(
            "the pod of the earlier attempt may have written data that is only on {}.\n\
             While {} exists, `kubectl mycelium backup all DIRECTORY` can save it. To delete it, pass --delete-volumes",
            claims.join(" and "),
            earlier.node
        ));
    }
}

/// Returns the existing PVCs that hold the data of a migration's workload.
fn claims(kubectl: &Kubectl, record: &Migration) -> Result<Vec<String>> {
    let names = [data_claim(&record.pod_name()), imported_claim(&record.pod_name())];
    let found =
        kubectl.run(&["get", "persistentvolumeclaims", &names[0], &names[1], "--ignore-not-found", "--output=name"])?;
    Ok(found.lines().map(String::from).collect())
}
