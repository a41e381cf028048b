//! Describes running containers as a Compose file, for `import`.
//!
//! A project's files may have changed since it was started, and may depend on override files and on environment
//! variables from a shell that has exited. The containers hold the resolved settings. Settings inherited from the image
//! are omitted, so that an image update can change them.

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};

use super::{Container, inspect, items, text};
use crate::migrate::import::is_active_label;

/// Docker's default size for `/dev/shm`.
const SHARED_MEMORY: u64 = 64 << 20;
/// The Compose keys that Docker stores unchanged, each with its field in `HostConfig`. This includes keys that `import`
/// cannot convert, so that it reports them.
const HOST_SETTINGS: [(&str, &str); 20] = [
    ("init", "Init"),
    ("sysctls", "Sysctls"),
    ("privileged", "Privileged"),
    ("read_only", "ReadonlyRootfs"),
    ("cap_add", "CapAdd"),
    ("cap_drop", "CapDrop"),
    ("security_opt", "SecurityOpt"),
    ("group_add", "GroupAdd"),
    ("pid", "PidMode"),
    ("uts", "UTSMode"),
    ("dns", "Dns"),
    ("dns_search", "DnsSearch"),
    ("dns_opt", "DnsOptions"),
    ("cpuset", "CpusetCpus"),
    ("cpu_quota", "CpuQuota"),
    ("cpu_shares", "CpuShares"),
    ("pids_limit", "PidsLimit"),
    ("oom_kill_disable", "OomKillDisable"),
    ("oom_score_adj", "OomScoreAdj"),
    ("device_cgroup_rules", "DeviceCgroupRules"),
];

/// Returns a Compose file with one service for each container, and the networks that they use.
pub(super) fn of(project: &[&Container]) -> Result<Value> {
    let mut services = Map::new();
    let mut networks = Map::new();
    for container in project {
        let image = inspect("image", text(&container.0["Image"]))?;
        let mut service = service(container, &image["Config"], project);
        escape(&mut service);
        for name in service["networks"].as_object().into_iter().flat_map(Map::keys) {
            // The network of a job that has ended may be gone.
            let is_internal = inspect("network", name).is_ok_and(|network| network["Internal"] == true);
            networks.insert(name.clone(), json!({ "name": name, "internal": is_internal }));
        }

        let name = container.service();
        let previous = services.insert(name.into(), service);
        ensure!(previous.is_none(), "`{name}` runs several containers, but only one can be migrated: scale it to 1");
    }
    Ok(json!({ "services": services, "networks": networks }))
}

/// Doubles each `$`, so that values that are already resolved are not interpolated again.
fn escape(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace('$', "$$"),
        Value::Array(items) => items.iter_mut().for_each(escape),
        Value::Object(fields) => fields.values_mut().for_each(escape),
        _ => {}
    }
}

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || [json!(false), json!(0), json!(""), json!([]), json!({})].contains(value)
}

/// Describes a container as a Compose service. `image` is the configuration of its image.
fn service(container: &Container, image: &Value, project: &[&Container]) -> Value {
    let config = &container.0["Config"];
    let host = &container.0["HostConfig"];

    // Returns a setting only if it differs from the image's.
    let overridden = |field: &str| if config[field] == image[field] { &Value::Null } else { &config[field] };
    let has_entrypoint = |config: &Value| items(&config["Entrypoint"]).any(|word| word != "");
    let is_in_project = |name: &str| project.iter().any(|one| one.service() == name);
    let dependencies = container.dependencies().filter(|(name, _)| is_in_project(name));
    let is_awaited = project.iter().any(|one| one.waits_for(container.service(), "service_healthy"));
    let labels = entries(&config["Labels"]).filter(|(name, _)| name.contains("watchtower") || is_active_label(name));
    let networks = entries(&container.0["NetworkSettings"]["Networks"])
        .filter(|(name, _)| !matches!(name.as_str(), "host" | "none"));
    let gpus = items(&host["DeviceRequests"]).map(|request| {
        json!({ "count": request["Count"].as_u64().filter(|count| *count > 0), "device_ids": request["DeviceIDs"] })
    });
    let is_inherited = |variable: &Value| items(&image["Env"]).any(|inherited| inherited == variable);

    let mut service = without_empty(json!({
        "image": config["Image"],
        "container_name": container.name(),
        "entrypoint": overridden("Entrypoint"),
        // Overriding the entrypoint discards the image's command, so the command must then be explicit.
        "command": if overridden("Entrypoint").is_null() { overridden("Cmd") } else { &config["Cmd"] },
        "working_dir": overridden("WorkingDir"),
        "user": overridden("User"),
        "environment": items(&config["Env"]).filter(|variable| !is_inherited(variable)).collect::<Vec<_>>(),
        "healthcheck": health(if is_awaited { &config["Healthcheck"] } else { overridden("Healthcheck") }),
        "labels": labels.map(|(name, value)| (name.clone(), value.clone())).collect::<Map<_, _>>(),
        "depends_on": dependencies.map(|(name, condition)| (name.to_owned(), json!({ "condition": condition }))).collect::<Map<_, _>>(),
        "restart": if container.runs() { "always" } else { "no" },
        "stop_grace_period": config["StopTimeout"].as_u64().map(|seconds| format!("{seconds}s")),
        "tty": config["Tty"],
        "stdin_open": config["OpenStdin"],
        "volumes": items(&container.0["Mounts"]).map(|mount| volume(mount, container)).collect::<Vec<_>>(),
        "tmpfs": entries(&host["Tmpfs"]).map(|(path, options)| format!("{path}:{}", text(options))).collect::<Vec<_>>(),
        "shm_size": host["ShmSize"].as_u64().filter(|size| *size != SHARED_MEMORY),
        "ports": ports(&host["PortBindings"]),
        "network_mode": network_mode(text(&host["NetworkMode"]), project),
        "networks": networks.map(|(name, network)| (name.clone(), json!({ "aliases": aliases(network, container) }))).collect::<Map<_, _>>(),
        "extra_hosts": host["ExtraHosts"],
        "mem_limit": host["Memory"],
        "mem_reservation": host["MemoryReservation"],
        "cpus": host["NanoCpus"].as_f64().filter(|cpus| *cpus > 0.0).map(|cpus| cpus / 1e9),
        "gpus": gpus.map(without_empty).collect::<Vec<_>>(),
        "runtime": host["Runtime"].as_str().filter(|runtime| !runtime.contains("runc") && *runtime != "crun"),
        "devices": items(&host["Devices"]).map(|device| &device["PathOnHost"]).collect::<Vec<_>>(),
        "ipc": host["IpcMode"].as_str().filter(|mode| *mode == "host"),
        "stop_signal": overridden("StopSignal"),
        "logging": without_empty(json!({ "driver": host["LogConfig"]["Type"].as_str().filter(|driver| *driver != "json-file") })),
        "ulimits": items(&host["Ulimits"]).map(|limit| (text(&limit["Name"]).to_owned(), limit["Soft"].clone())).collect::<Map<_, _>>(),
    }));
    for (key, field) in HOST_SETTINGS {
        if !is_empty(&host[field]) {
            service[key] = host[field].clone();
        }
    }
    if has_entrypoint(image) && !has_entrypoint(config) {
        service["entrypoint"] = json!([]);
        service["command"] = config["Cmd"].clone();
    }
    service
}

/// Returns the `network_mode` of a container, or `None` if it is attached to Docker networks.
fn network_mode(mode: &str, project: &[&Container]) -> Option<String> {
    let Some(id) = mode.strip_prefix("container:") else {
        return matches!(mode, "host" | "none").then(|| mode.into());
    };
    let owner = project.iter().find(|one| one.0["Id"] == id || one.name() == id);
    Some(owner.map_or(mode.into(), |owner| format!("service:{}", owner.service())))
}

/// Removes the fields of an object that are null, false, zero or empty.
fn without_empty(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !is_empty(field));
    }
    value
}

/// Returns the container's network aliases, without the short container ID that older Docker versions add.
fn aliases<'a>(network: &'a Value, container: &Container) -> Vec<&'a str> {
    let is_short_id = |alias: &str| alias.len() == 12 && text(&container.0["Id"]).starts_with(alias);
    items(&network["Aliases"]).map(text).filter(|alias| !is_short_id(alias)).collect()
}

/// Converts a Docker health check to Compose's format. Returns null if it is missing or disabled.
fn health(check: &Value) -> Value {
    if check["Test"][0].is_null() || check["Test"][0] == "NONE" {
        return Value::Null;
    }
    let time = |field: &str| check[field].as_u64().map(|nanoseconds| format!("{}ms", nanoseconds / 1_000_000));
    without_empty(
        json!({ "test": check["Test"], "interval": time("Interval"), "timeout": time("Timeout"), "retries": check["Retries"] }),
    )
}

/// Converts a mount to Compose's format.
fn volume(mount: &Value, container: &Container) -> Value {
    let name = text(&mount["Name"]);
    let is_anonymous = name.len() == 64 && name.chars().all(|c| c.is_ascii_hexdigit());
    let source = match text(&mount["Type"]) {
        "bind" => text(&mount["Source"]),
        "volume" if !is_anonymous => name.strip_prefix(&format!("{}_", container.label("project"))).unwrap_or(name),
        _ => "",
    };
    let fields = json!({ "type": mount["Type"], "source": source, "target": mount["Destination"], "read_only": mount["RW"] == false });
    without_empty(fields)
}

/// Formats the published ports as `HOST_IP:HOST_PORT:CONTAINER_PORT`.
fn ports(bindings: &Value) -> Vec<String> {
    let mut ports = Vec::new();
    for (target, bindings) in entries(bindings) {
        for binding in items(bindings) {
            ports.push(format!("{}:{}:{target}", text(&binding["HostIp"]), text(&binding["HostPort"])));
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_container_reach_the_import() {
        let container = Container(json!({
            "Config": { "Image": "subnet", "Entrypoint": [], "Cmd": ["run"], "StopSignal": "SIGINT" },
            "HostConfig": { "Init": true, "NetworkMode": "none", "Runtime": "runsc", "Dns": ["192.0.2.1"], "PidMode": "" },
            "Mounts": [{ "Type": "image", "Destination": "/models" }],
        }));
        let expected = json!({
            "image": "subnet", "entrypoint": [], "command": ["run"], "stop_signal": "SIGINT", "restart": "no", "init": true,
            "network_mode": "none", "runtime": "runsc", "dns": ["192.0.2.1"],
            "volumes": [{ "type": "image", "target": "/models" }],
        });
        assert_eq!(service(&container, &json!({ "Entrypoint": ["setup"], "Cmd": ["run"] }), &[]), expected);
    }
}
