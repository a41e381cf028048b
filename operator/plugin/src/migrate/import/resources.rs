//! Builds the Kubernetes objects: the Network, Secrets, and the Validator or Miner.
//!
//! The operator creates the PVCs, so that deleting or pruning these objects never deletes data.

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::annotations::VOLUMES_SIZE;
use serde_json::{Value, json};

use super::args::Role;
use super::selection::Selection;
use super::service::{RestartBehaviour, Service};
use super::settings::NETUID;
use super::steps::{self, OldProgram, Steps};
use super::summary::ImportSummary;
use super::text::slug;
use super::volumes::{self, State, Volumes};
use super::wallet::{self, Wallet};
use super::{Args, Context, chain, copied, docker, host_services, pod, ports, process};
use crate::cluster::kubectl::Kubectl;

const API_VERSION: &str = "mycelium.network/v1alpha1";

pub(super) struct Output {
    pub(super) network: Option<Value>,
    /// The Secrets.
    pub(super) objects: Vec<Value>,
    /// The Validator or Miner.
    pub(super) resource: Value,
    pub(super) steps: Steps,
    pub(super) decided: ImportSummary,
}

pub(super) fn build(selection: &mut Selection, kubectl: &Kubectl, context: &mut Context) -> Result<Output> {
    let state = volumes::choose_state(&selection.services);
    let kube_node = docker::connect(selection, context);
    let kube_node = context.report.defer(kube_node).flatten();
    let old = OldProgram::of(selection, context);
    let (args, services) = (context.args, &mut selection.services);
    let netuid = netuid(&services[0], args)?;
    let (network, network_spec) = network(&services[0], netuid, context);
    let endpoints = endpoints(&services[0], context);
    let wallet = wallet::find(&mut services[0], args)?;
    let axon = ports::open(services, selection.role, args)?;
    adapt(services, (selection.programs, selection.role), state.as_ref(), context)?;

    let name = args.name.clone().unwrap_or_else(|| default_name(netuid, &network, &wallet));
    let kind = if selection.role == Role::Validator { "Validator" } else { "Miner" };
    let prefix = format!("{}-{name}", kind.to_lowercase());
    let hotkey_secret =
        args.hotkey_secret.clone().unwrap_or_else(|| slug(&format!("hotkey-{}-{}", wallet.name, wallet.hotkey), 253));
    let mut volumes = Volumes::new(services, state, &prefix, args);
    let mut pod = pod::build(services, &mut volumes, &prefix, context)?;
    pod.template["spec"]["nodeSelector"] = json!(kube_node.map(|name| json!({ "kubernetes.io/hostname": name })));

    let mode = args.mount_hotkey.is_some().then_some("Mounted");
    if mode.is_some() {
        let message = "the subnet's code receives the hotkey in a read-only wallet: \
            turn off any script that writes the key there, or pass --wallet with other names. \
            Any release can steal that key, so give this subnet its own hotkey (docs/hotkey.md)";
        context.report.warn(&services[0].place, message);
    }
    let (source, login) = source(&prefix, context)?;
    let follows_repository = context.repository.as_ref().is_some_and(|repository| repository.source.commit().is_none());
    let versions = context.repository.as_ref().and_then(|repository| repository.versions.clone());
    check_pinned_commit(&services[0], context);
    let calls: Vec<_> =
        args.contract.iter().map(|address| json!({ "name": "Contracts.call", "contract": address })).collect();
    let volume_size = args.volume_size.as_deref().unwrap_or(if follows_repository { "30Gi" } else { "10Gi" });
    let mut spec = json!({
        "networkRef": { "name": network },
        "hotkeySecretRef": { "name": hotkey_secret },
        "wallet": { "name": wallet.name, "hotkey": wallet.hotkey, "path": wallet.path, "mode": mode },
        "state": volumes.state.as_ref().map(|(path, _)| json!({ "path": path, "size": volume_size })),
        "source": source,
        "watchdog": watchdog(selection.role, &volumes, &pod.names[..selection.programs]),
        "updates": if follows_repository { Some(json!({ "versions": versions })) } else { selection.followed.spec(&pod.names) },
        "signer": (!calls.is_empty()).then(|| json!({ "policy": { "otherCalls": calls } })),
        "axon": axon,
        "allowHostAccess": services.iter().any(|service| service.needs_host_access).then_some(true),
        "sidecar": (selection.programs > 1).then(|| json!({ "containers": pod.names[..selection.programs] })),
        "template": pod.template,
    });
    prune(&mut spec);

    let object = |version: &str, kind: &str, name: &str, field: &str, content: Value| {
        let mut metadata =
            json!({ "name": name, "namespace": kubectl.namespace.as_ref().filter(|_| kind != "Network") });
        prune(&mut metadata);
        json!({ "apiVersion": version, "kind": kind, "metadata": metadata, field: content })
    };
    let new_network = network_spec.map(|spec| object(API_VERSION, "Network", &network, "spec", spec));
    let mut objects = Vec::new();
    objects.extend(pod.secrets.iter().map(|(name, values)| object("v1", "Secret", name, "stringData", json!(values))));
    objects.extend(login.map(|(name, values)| object("v1", "Secret", &name, "stringData", values)));
    let mut resource = object(API_VERSION, kind, &name, "spec", spec);
    if volumes.claim().is_some() {
        resource["metadata"]["annotations"][VOLUMES_SIZE] = json!(volume_size);
    }

    let steps = Steps {
        workload: format!("{}/{name}", kind.to_lowercase()),
        hotkey: (hotkey_secret, wallet.file.clone()),
        ports: ports::opened(services),
        data: steps::data(&volumes, &services[0], context),
        files: volumes.files,
        old,
    };
    let decided = ImportSummary {
        role: selection.is_role_known.then_some(selection.role),
        netuid,
        network,
        wallet: format!("{}/{}", wallet.name, wallet.hotkey),
        endpoints,
        clone: context.repository.as_ref().and_then(|repository| repository.clone.clone()),
        named_paths: services.iter().flat_map(|service| service.named_paths.clone()).collect(),
        services: services.iter().map(|service| service.name.clone()).zip(pod.names).collect(),
        updaters: selection
            .updaters
            .iter()
            .map(|app| (app.name.clone(), app.restart_behaviour == RestartBehaviour::Supervises))
            .collect(),
    };
    Ok(Output { network: new_network, objects, resource, steps, decided })
}

/// Returns the name of the Network, and its spec unless `--network` selects an existing one.
fn network(program: &Service, netuid: Option<u16>, context: &mut Context) -> (String, Option<Value>) {
    warn_of_chain_name(program, context);
    if let Some(name) = &context.args.network {
        // `adopt` reads the Network, and compares its chain.
        if !context.is_running && chain::endpoints(program).iter().any(|endpoint| chain::is_testnet(endpoint)) {
            let message = format!("the settings name testnet: check that the Network `{name}` also uses testnet");
            context.report.warn(&program.place, message);
        }
        return (name.clone(), None);
    }
    let Some(netuid) = netuid else {
        let message = format!("{} does not name the subnet: pass --netuid", context.input());
        context.report.errors.push(program.place.error(message));
        return (String::new(), None);
    };
    // `adopt` reads the chain before it creates anything, so on testnet it needs a Network that exists.
    if !context.is_running && context.report.defer(chain::uses_testnet(program)) == Some(true) {
        return (format!("test-{netuid}"), Some(json!({ "netuid": netuid, "chain": chain::testnet() })));
    }
    (format!("netuid-{netuid}"), Some(json!({ "netuid": netuid })))
}

/// Reports a problem if the pod would be pinned to a git commit without the user asking for it. The subnet's own
/// updater does not work in the pod, so the code would never be updated.
fn check_pinned_commit(program: &Service, context: &mut Context) {
    let Some(commit) = context.repository.as_ref().and_then(|repository| repository.source.commit()) else { return };
    if context.args.revision.is_none() && context.args.git_ref.is_none() {
        let message = format!(
            "the clone follows no branch and is at no release tag, so the pod would never be updated: \
             pass `--ref BRANCH` to follow a branch, or `--revision {commit}` to stay at this commit"
        );
        context.report.obstacle(&program.place, message);
    }
}

/// Returns the chain endpoints that the Network replaces, and warns if one is the user's own subtensor node. `adopt`
/// can read the Network, so it performs its own check instead.
fn endpoints(program: &Service, context: &mut Context) -> Vec<String> {
    let mut endpoints = chain::endpoints(program);
    endpoints.extend(host_services::local_chain(program));
    if !context.is_running && endpoints.iter().any(|endpoint| chain::is_own_node(endpoint)) {
        let message = "your own subtensor node is replaced by the Network's endpoint, \
            which is the public one by default: to keep using yours, \
            add it to the gateway with the chart value gateway.endpointsSecret (docs/gateway.md)";
        context.report.warn(&program.place, message);
    }
    endpoints
}

/// Points the services at the Network's chain, and adds volumes for the files that they stored outside mounts.
fn adapt(
    services: &mut [Service],
    (programs, role): (usize, Role),
    state: Option<&State>,
    context: &Context,
) -> Result<()> {
    let args = context.args;
    let of_program: Vec<_> = services[0].environment.values().map(|variable| variable.place.clone()).collect();
    for (index, service) in services.iter_mut().enumerate() {
        let is_program = index < programs;
        chain::redirect(service, is_program, is_program && args.mount_hotkey.is_none(), &of_program);
        if is_program {
            wallet::set_home(service);
            wallet::set_python_path(service, args, context.is_compose);
        }
        process::convert(service, is_program, context);
        if !context.is_compose && context.repository.is_none() {
            volumes::keep_home(service, role);
        }
    }
    ensure!(
        context.is_compose || args.keep_path.is_empty(),
        "--keep-path only applies to Compose: to keep all files of a pm2 app, run it from git"
    );
    volumes::keep_paths(&mut services[0], state, &args.keep_path);
    if !context.is_compose {
        let clone = context.repository.as_ref().and_then(|repository| repository.clone.as_deref());
        for program in &mut services[..programs] {
            copied::add_volumes(program, &args.copied, clone)?;
        }
    }
    if context.is_compose {
        volumes::keep_scores(&mut services[0], state);
    }
    if context.is_compose && role == Role::Miner {
        volumes::mention_cache(&mut services[0]);
    }
    Ok(())
}

fn default_name(netuid: Option<u16>, network: &str, wallet: &Wallet) -> String {
    let mut parts = vec![netuid.map_or(network.into(), |netuid| format!("sn{netuid}"))];
    parts.extend([&wallet.name, &wallet.hotkey].into_iter().filter(|name| *name != "default").cloned());
    slug(&parts.join("-"), 47)
}

/// Returns `spec.source`, and the name and content of its credentials Secret.
fn source(prefix: &str, context: &Context) -> Result<(Value, Option<(String, Value)>)> {
    let Some(repository) = &context.repository else {
        let is_unused = context.args.install.is_none() && context.args.package.is_empty();
        ensure!(
            is_unused,
            "--install and --package only apply to a git repository: pass `--git URL`, or change the image"
        );
        return Ok((Value::Null, None));
    };
    let login = repository.login.clone().map(|values| (format!("{prefix}-git"), values));
    let mut source = json!(repository.source);
    if let Some((name, _)) = &login {
        source["secretRef"] = json!({ "name": name });
    }
    Ok((source, login))
}

fn netuid(program: &Service, args: &Args) -> Result<Option<u16>> {
    let of_file = NETUID.parse(program, "a number up to 65535", |text| text.parse().ok())?;
    match (of_file.zip(args.netuid), NETUID.find(program)) {
        (Some((of_file, of_flag)), Some((_, place))) if of_file != of_flag => {
            bail!(
                "{place}: the subnet's code is configured for netuid {of_file}, but --netuid is {of_flag}: \
                 change one of them"
            )
        }
        _ => Ok(args.netuid.or(of_file)),
    }
}

/// Removes the fields that are null or empty lists.
fn prune(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null() && !field.as_array().is_some_and(Vec::is_empty));
            fields.values_mut().for_each(prune);
        }
        Value::Array(items) => items.iter_mut().for_each(prune),
        _ => {}
    }
}

/// Builds `spec.watchdog`. Disables `restoreFiles` if there is a database, which would no longer match the restored
/// files.
fn watchdog(role: Role, volumes: &Volumes, programs: &[String]) -> Value {
    let mut watchdog = Value::Null;
    // This is the default for a pod with a PVC. Without one, the scores are in a directory of the host.
    if role == Role::Validator && volumes.state.is_none() && volumes.claim().is_none() {
        watchdog["restartBeforeCutoff"] = json!(true);
    }
    if volumes.has_database(programs) {
        watchdog["restoreFiles"] = json!(false);
    }
    watchdog
}

/// Warns if `--network` is the name of a chain, which is what that flag means in `btcli`.
fn warn_of_chain_name(service: &Service, context: &mut Context) {
    const CHAINS: [&str; 6] = ["finney", "test", "testnet", "mainnet", "local", "archive"];
    if let Some(name) = context.args.network.as_deref()
        && CHAINS.contains(&name)
    {
        let message = format!(
            "--network={name} looks like the name of a chain, but it selects an existing Network resource: \
             unless you have created a Network with that name, remove the flag"
        );
        context.report.warn(&service.place, message);
    }
}
