//! Builds the objects: Network, Secrets, claim, and the Validator or Miner.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use serde_json::{Value, json};

use super::selection::{Role, Selection};
use super::service::Service;
use super::settings::{self, AXON_PORT, HOTKEY, NETUID, WALLET, WALLET_PATH};
use super::source::on_disk;
use super::steps::{OldState, Steps};
use super::text::slug;
use super::variables::Variable;
use super::volumes::Volumes;
use super::{Args, Context, chain, git, pod};
use crate::kubectl::Kubectl;

const API_VERSION: &str = "mycelium.network/v1alpha1";
const WALLETS: &str = "~/.bittensor/wallets";
const DEFAULT_AXON_PORT: u16 = 8091;

pub(super) struct Output {
    pub(super) objects: Vec<Value>,
    pub(super) steps: Steps,
}

struct Wallet {
    name: String,
    hotkey: String,
    path: String,
    /// The hotkey on the user's machine.
    file: PathBuf,
}

pub(super) fn build(selection: &mut Selection, kubectl: &Kubectl, context: &mut Context) -> Result<Output> {
    let (args, services) = (context.args, &mut selection.services);
    let netuid = netuid(&services[0], args)?;
    let network = args.network.clone().or(netuid.map(|netuid| format!("netuid-{netuid}")));
    let Some(network) = network else {
        bail!("{}: the file does not name the subnet: pass --netuid", services[0].place)
    };
    let wallet = wallet(&mut services[0])?;
    check_hotkey_file(&wallet.file, &mut services[0], args)?;
    let axon = axon(services, selection.role)?;
    for (index, service) in services.iter_mut().enumerate() {
        chain::redirect(service, index < selection.programs);
    }
    if let Some((repository, revision)) = args.git.as_ref().zip(args.revision.as_ref()) {
        let installer = git::installer(services, repository, revision);
        services.push(installer);
    }

    let subnet = netuid.map_or(network.clone(), |netuid| format!("sn{netuid}"));
    let parts = [&subnet, &wallet.name, &wallet.hotkey].into_iter().enumerate();
    let parts: Vec<_> =
        parts.filter(|(index, part)| *index == 0 || *part != "default").map(|(_, part)| part.as_str()).collect();
    let name = args.name.clone().unwrap_or_else(|| slug(&parts.join("-"), 47));
    let kind = if selection.role == Role::Validator { "Validator" } else { "Miner" };
    let prefix = format!("{}-{name}", kind.to_lowercase());
    let hotkey_secret =
        args.hotkey_secret.clone().unwrap_or_else(|| slug(&format!("hotkey-{}-{}", wallet.name, wallet.hotkey), 253));
    let mut volumes = Volumes::new(services, &prefix, args.allow_host_access);
    if args.wait_for_state && volumes.state.is_none() {
        bail!(
            "{}: --wait-for-state needs a directory that only the program writes: remove `.bittensor/miners` from the other services",
            services[0].place
        );
    }
    let waiting = if args.wait_for_state { selection.programs } else { 0 };
    let pod = pod::build(services, &mut volumes, &prefix, waiting)?;

    let mode = args.mount_hotkey.is_some().then_some("Mounted");
    if mode.is_some() {
        let message =
            "the program gets the hotkey in a read-only wallet: turn off any script that writes the key there";
        context.report.warn(&services[0].place, message);
    }
    let mut spec = json!({
        "networkRef": { "name": network },
        "hotkeySecretRef": { "name": hotkey_secret },
        "wallet": { "name": wallet.name, "hotkey": wallet.hotkey, "path": wallet.path, "mode": mode },
        "state": volumes.state.as_ref().map(|(path, _)| json!({ "path": path, "size": args.volume_size })),
        "updates": selection.updates,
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
    let mut objects = Vec::new();
    if args.network.is_none() {
        objects.push(object(API_VERSION, "Network", &network, "spec", json!({ "netuid": netuid })));
    }
    objects.extend(pod.secrets.iter().map(|(name, values)| object("v1", "Secret", name, "stringData", json!(values))));
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": args.volume_size } } });
    objects.extend(volumes.claim().map(|name| object("v1", "PersistentVolumeClaim", &name, "spec", claim)));
    objects.push(object(API_VERSION, kind, &name, "spec", spec));

    let steps = Steps {
        node: format!("{}/{name}", kind.to_lowercase()),
        secrets: [(hotkey_secret, ("hotkey=", wallet.file))].into_iter().chain(volumes.files).collect(),
        state: volumes
            .state
            .map(|(path, source)| OldState::new(&path, source.as_ref(), &services[0], context.is_compose)),
    };
    Ok(Output { objects, steps })
}

fn netuid(program: &Service, args: &Args) -> Result<Option<u16>> {
    let of_file = NETUID.parse(program, "a number up to 65535", |text| text.parse().ok())?;
    match (of_file.zip(args.netuid), NETUID.find(program)) {
        (Some((of_file, of_flag)), Some((_, place))) if of_file != of_flag => {
            bail!("{place}: the program gets the netuid {of_file}, but --netuid is {of_flag}: change one of them")
        }
        _ => Ok(args.netuid.or(of_file)),
    }
}

fn wallet(program: &mut Service) -> Result<Wallet> {
    let mount = settings::wallet_mount(program);
    let of_mount = |index: usize| mount.as_ref().and_then(|mount| mount.below.get(index).cloned());
    let name = WALLET.name(program)?.or_else(|| of_mount(0));
    let hotkey = HOTKEY.name(program)?.or_else(|| of_mount(2));
    if name.is_none() && hotkey.is_none() {
        let message = "the file names no wallet, so wallet and hotkey are `default`: if the program expects others, change `spec.wallet`";
        program.report.warn(&program.place, message);
    }
    let (name, hotkey) = (name.unwrap_or("default".into()), hotkey.unwrap_or("default".into()));

    let is_valid = |path: &&str| {
        (path.starts_with('/') || path.starts_with("~/"))
            && !path.contains(['$', ':'])
            && !path.split('/').any(|part| matches!(part, "." | ".."))
    };
    let named = WALLET_PATH.parse(program, "a directory that starts with `/` or `~/`", |path| {
        Some(path).filter(is_valid).map(String::from)
    })?;
    let mounted = mount.as_ref().map(|mount| mount.path.to_string_lossy().into_owned()).filter(|path| path.len() > 1);
    let path = named.clone().or(mounted).unwrap_or(WALLETS.into());
    // The operator cannot see the home directory of an image.
    if let Some(home) =
        path.strip_suffix("/.bittensor/wallets").filter(|home| home.starts_with("/home/") && mount.is_some())
    {
        program
            .environment
            .entry("HOME".into())
            .or_insert(Variable { text: home.into(), place: program.place.clone() });
    }
    let on_host = mount.map_or(named.map(PathBuf::from), |mount| mount.on_host).unwrap_or(WALLETS.into());
    Ok(Wallet { file: on_host.join(&name).join("hotkeys").join(&hotkey), name, hotkey, path })
}

/// Checks the path of the file that the user uploads as the hotkey.
fn check_hotkey_file(file: &Path, program: &mut Service, args: &Args) -> Result<()> {
    let name = file.display();
    match on_disk(file).canonicalize() {
        Ok(real) if real.ends_with("coldkey") && !real.ends_with("hotkeys/coldkey") => {
            bail!("{}: `{name}` is a link to a coldkey, which never goes to the cluster: use a hotkey", program.place)
        }
        // The user may have the key only in a variable.
        Err(_) if args.mount_hotkey.is_some() => {
            let message = format!("the sidecar needs the file `{name}`: create it with `btcli wallet regen-hotkey`");
            program.report.warn(&program.place, message);
        }
        _ => {}
    }
    Ok(())
}

/// `spec.axon`. It is the only port that is published, because those of databases would collide between subnets.
fn axon(services: &mut [Service], role: Role) -> Result<Option<Value>> {
    let program = &services[0];
    let named = AXON_PORT.parse(program, "a port", |text| text.parse().ok().filter(|port| *port > 0))?;
    let published: Vec<_> = program
        .ports
        .iter()
        .filter(|port| !port.is_udp)
        .filter_map(|port| Some((port.target, port.published?)))
        .collect();
    let port = match published[..] {
        _ if named.is_some() => named,
        [(only, _)] if role == Role::Miner => Some(only),
        _ => (role == Role::Miner || published.contains(&(DEFAULT_AXON_PORT, DEFAULT_AXON_PORT)))
            .then_some(DEFAULT_AXON_PORT),
    };
    let public = port.filter(|port| program.is_on_host_network || published.contains(&(*port, *port)));
    for (index, service) in services.iter_mut().enumerate() {
        for other in service.ports.iter().filter(|other| index > 0 || other.is_udp || Some(other.target) != public) {
            let message = if index == 0 && Some(other.target) == port {
                "peers cannot reach the axon: publish it at its own number, or set `spec.axon.exposure`"
            } else {
                "this port is not published: use `kubectl port-forward`, or add a Service"
            };
            service.report.warn(&other.place, message);
        }
    }
    if role == Role::Miner && public.is_none() && services[0].ports.is_empty() {
        let place = services[0].place.clone();
        services[0]
            .report
            .warn(&place, "peers cannot reach the axon, because no port is published: set `spec.axon.exposure`");
    }
    Ok(port.map(|port| json!({ "exposure": if public.is_some() { "HostPort" } else { "ClusterIP" }, "port": port })))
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
