//! Builds the pod template, and the Secrets that hold its environment variables.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::service::{Condition, GPU, Health, Service, quantity};
use super::text::{Text, slug};
use super::variables::is_name;
use super::volumes::Volumes;
use super::{Args, Context, order, ports};
use crate::cluster::state_gate;

/// The pod annotation that holds the content of `/etc/hosts`.
const HOSTS: &str = "etc-hosts";

/// One container's secret environment variables.
type Hidden = BTreeMap<String, String>;

pub(super) struct Pod {
    pub(super) template: Value,
    /// The containers' names, in the order of the services.
    pub(super) names: Vec<String>,
    pub(super) secrets: Vec<(String, Hidden)>,
}

/// Builds the pod from the services.
pub(super) fn build(services: &mut [Service], volumes: &mut Volumes, prefix: &str, context: &Context) -> Result<Pod> {
    let args = context.args;
    set_limits(&mut services[0], args);
    for (name, address) in &args.add_host {
        for service in &mut *services {
            service.extra_hosts.insert(name.clone(), address.to_string());
        }
    }
    let init = order::init_containers(services, args)?;
    let (mut names, mut secrets, mut containers) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (index, service) in services.iter_mut().enumerate() {
        let name = container_name(service, &names)?;
        let awaited = init.iter().find(|(other, _)| *other == index).map(|(_, condition)| *condition);
        let (mut container, hidden) = container(service, awaited)?;
        container["name"] = json!(name);
        container["volumeMounts"] = volumes.mounts(service, &name).into();
        let mut sources = Vec::new();
        if !hidden.is_empty() {
            // Name the Secret after a hash of its values, so that a change replaces the pod and a rollback finds the
            // old values.
            let hash = Sha256::digest(json!(hidden).to_string());
            let secret = format!("{prefix}-{name}-{:08x}", u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]));
            sources.push(json!({ "secretRef": { "name": secret } }));
            secrets.push((secret, hidden));
        }
        container["envFrom"] = sources.into();
        containers.insert(index, container);
        names.push(name);
    }
    warn_of_same_ports(services);

    let mut template = json!({});
    template["spec"]["volumes"] = volumes.of_pod.values().cloned().collect();
    if let Some(program) = containers.get_mut(&0) {
        // The kubelet does not publish init containers' ports. All containers share one network namespace, so the main
        // container declares them instead.
        for port in init.iter().flat_map(|(index, _)| &services[*index].ports) {
            push(&mut program["ports"], ports::entry(port));
        }
        // `adopt` has checked the operator's version, and requests the wait with an annotation that it removes later.
        if args.with_data && !context.is_running {
            let (volume, mount) = state_gate::volume(prefix);
            push(&mut template["spec"]["volumes"], volume);
            push(&mut program["volumeMounts"], mount);
        }
    }
    add_hosts(services, prefix, &mut template, containers.values_mut());
    let spec = &mut template["spec"];
    spec["initContainers"] = init.iter().filter_map(|(index, _)| containers.remove(index)).collect();
    spec["containers"] = containers.into_values().collect();
    spec["terminationGracePeriodSeconds"] = json!(services.iter().filter_map(|service| service.grace_seconds).max());
    for field in services.iter().flat_map(|service| &service.host_namespaces) {
        spec[*field] = json!(true);
    }
    let has_gpu = |service: &&mut Service| !service.container["resources"]["limits"][GPU].is_null();
    spec["securityContext"] = json!(args.group.map(|id| json!({ "fsGroup": id })));
    spec["runtimeClassName"] = json!(args.runtime_class);
    if let (None, Some(service)) = (&args.runtime_class, services.iter_mut().find(has_gpu)) {
        service.report.warn(
            &service.place,
            "on k3s, a pod with a GPU needs `--runtime-class nvidia`, unless that is the default",
        );
    }
    Ok(Pod { template, names, secrets })
}

fn set_limits(program: &mut Service, args: &Args) {
    if let Some(count) = args.gpus {
        program.container["resources"]["limits"][GPU] = json!(count.to_string());
    }
    if let Some(bytes) = args.memory_limit {
        let resources = &mut program.container["resources"];
        resources["limits"]["memory"] = json!((bytes > 0).then(|| quantity(bytes)));
        // Without a request, Kubernetes would reserve the whole limit.
        if resources["requests"]["memory"].is_null() {
            resources["requests"]["memory"] = json!("0");
        }
    }
}

fn container_name(service: &Service, taken: &[String]) -> Result<String> {
    let name = service.container_name();
    ensure!(
        !taken.contains(&name),
        "{}: two containers would have the name `{name}`: rename one service",
        service.place
    );
    Ok(name)
}

/// Builds a service's container and its secret variables. `awaited` is set for an init container.
fn container(service: &mut Service, awaited: Option<Condition>) -> Result<(Value, Hidden)> {
    let (mut container, mut hidden) = (service.container.clone(), Hidden::new());
    container["image"] = json!(service.image);
    container["env"] = environment(service, &mut hidden).into();
    for (field, words) in [("command", &service.entrypoint), ("args", &service.args)] {
        container[field] = words.iter().map(|word| word.for_kubernetes(|value| hide(&mut hidden, value))).collect();
    }
    if awaited.is_none() {
        container["ports"] = service.ports.iter().map(ports::entry).collect();
    }

    if awaited == Some(Condition::Completed) {
        return Ok((container, hidden));
    }
    container["restartPolicy"] = json!(awaited.map(|_| "Always"));
    if !service.health.test.is_empty() {
        container["readinessProbe"] = probe(&service.health, &mut hidden)?;
    }
    if awaited == Some(Condition::Healthy) && service.health.test.is_empty() {
        service.report.warn(
            &service.place,
            "nothing waits for this service, because only its image can have a health check: add `healthcheck`",
        );
    } else if awaited == Some(Condition::Healthy) {
        // The next container starts when this probe succeeds. The probe never gives up, because Compose does not kill
        // an unhealthy container either.
        container["startupProbe"] = container["readinessProbe"].clone();
        container["startupProbe"]["periodSeconds"] = json!(service.health.start_interval_seconds.unwrap_or(2).max(1));
        container["startupProbe"]["failureThreshold"] = json!(i32::MAX);
    }
    Ok((container, hidden))
}

fn environment(service: &mut Service, hidden: &mut Hidden) -> Vec<Value> {
    let mut plain = Vec::new();
    for (name, variable) in &service.environment {
        if !is_name(name) {
            // The name is not shown, because it may be a line of a secret that spans several lines.
            service.report.unsupported(&variable.place, "environment", "use letters, digits and `_` in this name");
        } else if variable.text.has_secret() {
            hidden.insert(name.clone(), variable.text.reveal());
        } else {
            plain.push(json!({ "name": name, "value": variable.text.for_kubernetes(|value| value) }));
        }
    }
    plain
}

/// Stores part of a command in a secret environment variable, and returns the variable's name.
fn hide(hidden: &mut Hidden, value: String) -> String {
    let mut names = (1..=hidden.len() + 1).map(|number| format!("IMPORTED_{number}"));
    let name = names.find(|name| hidden.get(name).is_none_or(|other| *other == value)).unwrap_or_default();
    hidden.insert(name.clone(), value);
    name
}

/// Converts a health check to a probe, using Docker's defaults.
fn probe(health: &Health, hidden: &mut Hidden) -> Result<Value> {
    let command: Vec<String> = if health.test.iter().any(Text::has_secret) {
        // Kubernetes does not expand variables from a Secret in a probe, so a shell has to.
        let words: Vec<_> = health.test.iter().map(Text::reveal).collect();
        let name = hide(hidden, shlex::try_join(words.iter().map(String::as_str))?);
        vec!["/bin/sh".into(), "-c".into(), format!("eval \"${name}\"")]
    } else {
        health.test.iter().map(|word| word.for_kubernetes(|value| value)).collect()
    };
    let or = |value: Option<u32>, default: u32| value.filter(|value| *value > 0).unwrap_or(default);
    Ok(json!({
        "exec": { "command": command },
        "periodSeconds": or(health.interval_seconds, 30),
        "timeoutSeconds": or(health.timeout_seconds, 30),
        "failureThreshold": or(health.retries, 3),
    }))
}

/// Warns about possible port conflicts, because a pod's containers share their ports. Two containers with the same
/// image and command will listen on the same ports.
fn warn_of_same_ports(services: &mut [Service]) {
    for index in 1..services.len() {
        let (earlier, [service, ..]) = services.split_at_mut(index) else { continue };
        let collides = |other: &&Service| {
            let has_port = other
                .ports
                .iter()
                .any(|port| service.ports.iter().any(|own| (own.target, own.is_udp) == (port.target, port.is_udp)));
            let has_shared = other.is_on_host_network && service.is_on_host_network;
            !has_shared && (has_port || (other.image == service.image && other.words().eq(service.words())))
        };
        if let Some(other) = earlier.iter().find(collides) {
            let message = format!(
                "this service shares its ports with `{}`: if both listen on the same one, change it",
                other.name
            );
            service.report.warn(&service.place, message);
        }
    }
}

/// Makes every service's hostnames resolve to the pod itself, and adds the services' extra hosts.
fn add_hosts<'a>(
    services: &[Service],
    pod: &str,
    template: &mut Value,
    containers: impl Iterator<Item = &'a mut Value>,
) {
    let mut hosts = BTreeMap::<&str, BTreeSet<String>>::new();
    for service in services {
        let own = service.host_names.iter().filter(|_| services.len() > 1).map(|name| (name, "127.0.0.1"));
        for (name, address) in own.chain(service.extra_hosts.iter().map(|(name, address)| (name, address.as_str()))) {
            hosts.entry(address).or_default().extend(name.split_whitespace().map(str::to_lowercase));
        }
    }
    if hosts.values().flatten().all(|name| name.split('.').all(|label| !label.is_empty() && slug(label, 63) == label)) {
        let aliases = hosts.iter().map(|(address, names)| json!({ "ip": address, "hostnames": names }));
        template["spec"]["hostAliases"] = aliases.collect();
        return;
    }
    // `hostAliases` rejects names such as `redis_db`, so mount a custom `/etc/hosts` instead.
    let mut file = format!("127.0.0.1 localhost {pod}\n::1 localhost\n");
    for (address, names) in hosts {
        writeln!(file, "{address} {}", names.into_iter().collect::<Vec<_>>().join(" ")).ok();
    }
    template["metadata"]["annotations"][HOSTS] = json!(file);
    let item = json!({ "path": "hosts", "fieldRef": { "fieldPath": format!("metadata.annotations['{HOSTS}']") } });
    push(&mut template["spec"]["volumes"], json!({ "name": HOSTS, "downwardAPI": { "items": [item] } }));
    for container in containers {
        push(&mut container["volumeMounts"], json!({ "name": HOSTS, "mountPath": "/etc/hosts", "subPath": "hosts" }));
    }
}

fn push(list: &mut Value, item: Value) {
    if let Value::Array(items) = list {
        items.push(item);
    }
}
