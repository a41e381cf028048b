//! Tests pods for code that was not written for Mycelium: wallet, state, ports and host access.

use std::path::Path;

use super::*;
use crate::workload::observe::sidecar_address;

const HOME: &str = "/var/run/mycelium-home";

/// Returns a validator with `spec` merged into its spec, and `container` merged into its container.
pub(super) fn program(spec: &Value, container: &Value) -> Workload {
    fn merge(target: &mut Value, fields: &Value) {
        match fields {
            Value::Object(fields) if target.is_object() => {
                fields.iter().for_each(|(name, value)| merge(&mut target[name], value));
            }
            _ => *target = fields.clone(),
        }
    }
    validator(|value| {
        merge(&mut value["spec"], spec);
        merge(&mut value["spec"]["template"]["spec"]["containers"][0], container);
    })
}

pub(super) fn with(spec: &Value) -> Workload {
    program(spec, &json!({}))
}

fn main_container(pod: &Pod) -> &Container {
    &pod.spec.as_ref().unwrap().containers[0]
}

/// Returns the volume name and read-only flag of the mount at `path`.
fn mount_at<'a>(container: &'a Container, path: &str) -> Option<(&'a str, bool)> {
    let mount = container.volume_mounts.iter().flatten().find(|mount| mount.mount_path == path)?;
    Some((&mount.name, mount.read_only == Some(true)))
}

/// Returns the main container's environment variables, combined as the kubelet does it. A ConfigMap that is not in the
/// plan is assumed to contain `NETUID=other`.
fn variables_of(workload: &Workload, observed: &Observed) -> BTreeMap<String, String> {
    let (all, pod) = (steps(workload, observed), running(workload, observed));
    let mut variables = BTreeMap::new();
    for source in main_container(&pod).env_from.iter().flatten() {
        let name = &source.config_map_ref.as_ref().unwrap().name;
        let data = all.iter().find_map(|step| match step {
            Step::Variables(made) if made.name_any() == *name && step.phase() == ApplyPhase::Objects => {
                made.data.clone()
            }
            _ => None,
        });
        variables.extend(data.unwrap_or_else(|| [("NETUID".into(), "other".into())].into()));
    }
    let env = main_container(&pod).env.iter().flatten();
    variables.extend(env.map(|entry| (entry.name.clone(), entry.value.clone().unwrap_or_default())));
    variables
}

fn with_network(change: impl FnOnce(&mut crds::v1alpha1::NetworkSpec)) -> Observed {
    let mut observed = observed();
    change(&mut Arc::make_mut(observed.network.as_mut().unwrap()).spec);
    observed
}

#[test]
fn an_empty_wallet_has_the_defaults_of_the_sdk() {
    let workload = with(&json!({ "wallet": {} }));
    let pod = running(&workload, &observed());
    let (main, variables) = (main_container(&pod), variables_of(&workload, &observed()));
    let by_variables = format!("{}/{}", variables["BT_WALLET_PATH"], variables["BT_WALLET_NAME"]);
    for path in ["/root/.bittensor/wallets/default", &by_variables] {
        assert_eq!(mount_at(main, path), Some(("mycelium-wallet", true)), "{path}");
    }
    for path in ["/var/run/mycelium-hook", "/usr/local/lib/python39.zip", "/usr/lib/python315.zip"] {
        assert_eq!(mount_at(main, path), Some(("mycelium-hook", true)), "{path}");
    }
    assert_eq!(variables["BT_NO_PARSE_CLI_ARGS"], "false");
    assert!(!variables.contains_key("PYTHONPATH") && !variables.contains_key("HOME"), "those of the image stay");
    let args = args_of(&pod);
    assert!(args.contains("--wallet-hotkey=default --wallet-mode=sidecar --hook-dir=/var/run/mycelium-hook"), "{args}");
    assert_eq!(mount_at(sidecar_of(&pod), "/var/run/mycelium-hook"), Some(("mycelium-hook", false)));
}

#[test]
fn a_python_path_of_the_template_starts_with_the_hook() {
    let hook = "/var/run/mycelium-hook";
    for (own, rest) in [("/app", ":/app"), ("", ""), (hook, "")] {
        let workload = program(&json!({ "wallet": {} }), &json!({ "env": [{ "name": "PYTHONPATH", "value": own }] }));
        assert_eq!(variables_of(&workload, &observed())["PYTHONPATH"], format!("{hook}{rest}"));
    }
}

#[test]
fn only_a_strict_wallet_changes_spec_and_sidecar() {
    for strict in [false, true] {
        let workload = with(&json!({ "wallet": { "strict": strict } }));
        assert_eq!(json!(workload.spec.wallet).get("strict").is_some(), strict, "the spec hash covers this value");
        let pod = running(&workload, &observed());
        let mut env = sidecar_of(&pod).env.iter().flatten();
        assert_eq!(env.any(|variable| variable.name == "MYCELIUM_WALLET_STRICT"), strict);
    }
}

#[test]
fn only_the_named_containers_get_wallet_and_state() {
    let containers = json!([{ "name": "main", "image": "a" }, { "name": "other", "image": "b" }]);
    let workload = with(&json!({ "wallet": {}, "state": {}, "template": { "spec": { "containers": containers } } }));
    let other = running(&workload, &observed()).spec.unwrap().containers.remove(1);
    assert_eq!((other.volume_mounts, other.env, other.env_from), (None, None, None));
}

#[test]
fn any_user_can_write_each_directory_between_home_and_mount() {
    for (wallet, state) in [
        ("~/.bittensor/wallets", "~/.bittensor/miners"),
        ("/home/app/.bittensor/wallets/", "/home/app/.bittensor/a/b"),
        ("~/keys/bittensor", "~/.bittensor"),
        ("~//.bittensor/wallets", "~/.cache/subnet/"),
    ] {
        let spec = json!({ "wallet": { "path": wallet, "name": "w" }, "state": { "path": state } });
        let pod = running(&program(&spec, &json!({ "env": [{ "name": "HOME", "value": "/home/app" }] })), &observed());
        let (main, volumes) = (main_container(&pod), pod.spec.as_ref().unwrap().volumes.as_ref().unwrap());
        let mounts = main.volume_mounts.as_ref().unwrap();
        for mount in mounts {
            assert_eq!(volumes.iter().filter(|volume| volume.name == mount.name).count(), 1, "{mount:?}");
            assert_eq!(mounts.iter().filter(|other| other.mount_path == mount.mount_path).count(), 1, "{mount:?}");
            let parent = Path::new(&mount.mount_path).parent().unwrap();
            let is_in_home = parent.starts_with(HOME) || parent.starts_with("/home/app/.bittensor");
            if is_in_home && !parent.ends_with(sidecar_data::INTERNAL) {
                assert!(matches!(mount_at(main, parent.to_str().unwrap()), Some((_, false))), "{mount:?}");
            }
            if let Some(rest) = mount.mount_path.strip_prefix(HOME).filter(|rest| rest.starts_with("/.bittensor")) {
                assert_eq!(mount_at(main, &format!("/home/app{rest}")).unwrap().0, mount.name, "the same tree");
            }
        }
        let state = state.replace('~', "/home/app");
        assert_eq!(mount_at(main, state.trim_end_matches('/')), Some(("mycelium-data", false)));
        assert_eq!(mount_at(main, "/home/app/.cache"), None, "it would hide files of the image");
    }
}

#[test]
fn own_paths_get_wallet_and_hook_too() {
    let spec = json!({ "wallet": { "path": "/keys", "name": "w", "pythonPrefixes": ["/opt/python/", "/usr"] } });
    let pod = running(&program(&spec, &json!({ "env": [{ "name": "HOME", "value": "/home/$(USER)" }] })), &observed());
    let main = main_container(&pod);
    assert_eq!(mount_at(main, "/keys/w"), Some(("mycelium-wallet", true)));
    assert_eq!(mount_at(main, "/opt/python/lib/python312.zip"), Some(("mycelium-hook", true)));
    assert!(mount_at(main, "/root/.bittensor").is_some(), "a HOME with a variable is not known");
}

#[test]
fn the_variables_of_the_template_win() {
    let own = json!({
        "env": [{ "name": "BT_NETWORK", "value": "test" }, { "name": "MYCELIUM_EXTERNAL_IP", "value": "8.8.8.8" }],
        "envFrom": [{ "configMapRef": { "name": "own" } }],
    });
    let variables = variables_of(&program(&json!({ "wallet": {} }), &own), &observed());
    let values = ["BT_NETWORK", "MYCELIUM_EXTERNAL_IP", "NETUID", "SUBTENSOR_ADDRESS"].map(|name| &variables[name]);
    assert_eq!(values, ["test", "8.8.8.8", "other", "ws://chain:9944"]);
}

#[test]
fn the_endpoint_is_not_in_the_pod_and_another_one_restarts_the_program() {
    let workload = with(&json!({ "wallet": {} }));
    let secret = with_network(|network| network.chain.endpoints = vec!["wss://chain/api-key".into()]);
    assert_eq!(variables_of(&workload, &secret)["BT_SUBTENSOR_NETWORK"], "wss://chain/api-key");
    assert!(!json!(running(&workload, &secret)).to_string().contains("api-key"));
    let replaces = |workload: &Workload| {
        let observed = Observed { pod: Some(running(workload, &observed())), ..secret.clone() };
        kinds(&steps(workload, &observed)).contains(&"replace pod")
    };
    assert!(replaces(&workload) && !replaces(&with(&json!({}))));
}

#[test]
fn only_a_private_network_uses_the_address_of_the_pod() {
    let workload = with(&json!({ "wallet": {} }));
    let public = with_network(|network| network.allow_private_addresses = false);
    assert!(variables_of(&workload, &observed()).contains_key("MYCELIUM_EXTERNAL_IP"));
    assert!(!variables_of(&workload, &public).contains_key("MYCELIUM_EXTERNAL_IP"));
}

#[test]
fn another_wallet_leaves_the_variables_of_the_old_pod_alone() {
    let [old, new] = ["old", "new"].map(|name| with(&json!({ "wallet": { "name": name } })));
    let variables = |workload| variables::config_maps(workload, &crate::fixtures::network());
    for (old, new) in variables(&old).iter().zip(&variables(&new)) {
        assert!(old.name_any() != new.name_any() || old.data == new.data, "{new:?}");
    }
}

#[test]
fn a_mounted_wallet_has_no_hook_and_may_use_the_secret() {
    let from_secret = json!({ "envFrom": [{ "secretRef": { "name": "v1-hotkey" } }] });
    let workload = |mode: &str| program(&json!({ "wallet": { "mode": mode } }), &from_secret);
    assert!(invalid(&workload("Sidecar"), &observed()).1.contains("set wallet.mode to Mounted"));
    let pod = running(&workload("Mounted"), &observed());
    assert!(args_of(&pod).contains("--wallet-mode=mounted") && !json!(pod).to_string().contains("mycelium-hook"));
    let wallet = pod.spec.unwrap().volumes.unwrap().into_iter().find(|volume| volume.name == "mycelium-wallet");
    assert_eq!(wallet.unwrap().empty_dir.unwrap().medium.as_deref(), Some("Memory"));
}

#[test]
fn without_the_hook_another_user_than_root_gets_a_home() {
    let home = |spec: Value, user: u32| {
        let workload = program(&spec, &json!({ "securityContext": { "runAsUser": user } }));
        variables_of(&workload, &observed()).remove("HOME")
    };
    assert_eq!(home(json!({ "wallet": { "mode": "Mounted" } }), 1000).as_deref(), Some(HOME));
    assert_eq!(home(json!({ "state": {} }), 1000).as_deref(), Some(HOME));
    assert_eq!(home(json!({ "state": {} }), 0), None);
    assert_eq!(home(json!({ "state": { "path": "/data" } }), 1000), None);
    assert_eq!(home(json!({ "wallet": {} }), 1000), None);
}

#[test]
fn bad_paths_and_collisions_name_field_and_value() {
    let check = |spec: Value, mount: Value, start: &str| {
        let mounts: Vec<_> = Some(mount).filter(|mount| !mount.is_null()).into_iter().collect();
        let (reason, message) = invalid(&program(&spec, &json!({ "volumeMounts": mounts })), &observed());
        assert!(reason == reason::INVALID_FIELD && message.starts_with(start), "{message}");
    };
    for path in ["data", "/", "~", "~/", "~app/data", "/a/../b", "$(HOME)/a", "/$(DIR)", "/a:b"] {
        check(json!({ "state": { "path": path } }), Value::Null, &format!("state.path: `{path}` cannot be mounted"));
    }
    check(json!({ "wallet": { "pythonPrefixes": ["~/python"] } }), Value::Null, "wallet.pythonPrefixes: `~/python`");
    check(json!({ "state": { "path": "/var/run/mycelium" } }), Value::Null, "state.path: `/var/run/mycelium` collides");
    let in_wallet = json!({ "wallet": {}, "state": { "path": "~/.bittensor/wallets/default/x" } });
    check(in_wallet, Value::Null, "state.path: `/root/.bittensor/wallets/default/x` collides");
    let own = |path: &str| json!({ "name": "own", "mountPath": path });
    check(
        json!({ "wallet": {} }),
        own("/root/.bittensor/"),
        "wallet: `/root/.bittensor` collides with the volume `own`",
    );
    check(json!({ "wallet": { "path": "/k" } }), own("/k/default/hotkeys"), "wallet.path: `/k/default` collides");
    let read_only = json!({ "name": "own", "mountPath": "/app", "readOnly": true });
    check(json!({ "state": { "path": "/app/data" } }), read_only, "state.path: `/app/data` collides");

    let beside = json!({ "volumeMounts": [own("/root"), own("/root/.bittensor/miners")] });
    assert_eq!(blocked_reason(&program(&json!({ "wallet": {} }), &beside), &observed()), None);
}

#[test]
fn state_has_a_claim_that_follows_the_retention() {
    let claim_of = |retention: &str| {
        let storage = json!({ "retention": retention, "storageClassName": "fast" });
        let workload = with(&json!({ "state": { "size": "5Gi" }, "storage": storage }));
        assert!(!args_of(&running(&workload, &observed())).contains("wallet"));
        let claim = steps(&workload, &observed()).into_iter().find_map(|step| match step {
            Step::Claim(claim) if claim::is_of_program(&claim) => Some(claim),
            _ => None,
        });
        claim.unwrap()
    };
    let (kept, deleted) = (claim_of("Retain"), claim_of("Delete"));
    assert_eq!((kept.owner_references().len(), deleted.owner_references().len()), (0, 1));
    assert_eq!(kept.name_any(), "data-validator-v1");
    let spec = json!(kept.spec);
    assert_eq!([&spec["storageClassName"], &spec["resources"]["requests"]["storage"]], ["fast", "5Gi"]);
}

#[test]
fn each_field_that_changes_the_pod_replaces_it() {
    let replaces = |old: Value, new: Value| {
        let observed = Observed { pod: Some(running(&with(&old), &observed())), ..observed() };
        kinds(&steps(&with(&new), &observed)).contains(&"replace pod")
    };
    for new in [json!({ "wallet": {} }), json!({ "state": {} }), json!({ "sidecar": { "peerPort": 2000 } })] {
        assert!(replaces(json!({}), new.clone()), "{new}");
    }
    assert!(replaces(json!({ "wallet": {} }), json!({ "wallet": {}, "axon": { "exposure": "None", "port": 80 } })));
    assert!(!replaces(json!({ "state": {} }), json!({ "state": { "size": "2Gi" }, "allowHostAccess": true })));
}

#[test]
fn service_probes_and_status_requests_follow_the_ports_of_the_running_pod() {
    let pod = running(&with(&json!({ "wallet": {}, "sidecar": { "peerPort": 2000 } })), &observed());
    assert!(args_of(&pod).contains("--listen=[::]:28471 --peer-listen=[::]:2000"));
    let sidecar = json!(sidecar_of(&pod));
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        assert_eq!(sidecar[probe]["httpGet"]["port"], 28471);
    }
    let cached = pod.facts().read();
    assert_eq!(sidecar_address(&cached), Some("10.0.0.1:28471".parse().unwrap()));
    let edited = steps(&with(&json!({})), &Observed { pod: Some(cached), ..observed() });
    let ports = edited.into_iter().find_map(|step| match step {
        Step::Service(service) => service.spec?.ports,
        _ => None,
    });
    let ports: Value = ports.unwrap().iter().map(|port| json!([port.port, port.target_port])).collect();
    assert_eq!(ports, json!([[9100, 28471], [9101, 2000]]));
}

#[test]
fn a_program_with_a_wallet_can_use_port_9100_but_not_those_of_its_sidecar() {
    let on_port = |port: u16| program(&json!({ "wallet": {} }), &json!({ "ports": [{ "containerPort": port }] }));
    assert_eq!(blocked_reason(&on_port(9100), &observed()), None);
    assert!(invalid(&on_port(28471), &observed()).1.ends_with("or change sidecar.httpPort and sidecar.peerPort"));
    assert!(invalid(&with(&json!({ "sidecar": { "httpPort": 9101 } })), &observed()).1.contains("are both `9101`"));
}

#[test]
fn programs_of_a_network_without_endpoints_reach_the_chain_through_their_sidecar() {
    let shared = with_network(|spec| spec.chain.endpoints.clear());
    let addresses = |spec: Value, container: Value, observed: &Observed| {
        let workload = program(&spec, &container);
        let sidecar = running(&workload, observed).spec.unwrap().init_containers.unwrap().remove(0);
        let listen = sidecar.env.unwrap().into_iter().find(|variable| variable.name == "MYCELIUM_CHAIN_LISTEN");
        (listen.and_then(|variable| variable.value), variables_of(&workload, observed)["BT_CHAIN_ENDPOINT"].clone())
    };
    let local = |port: u16| (Some(format!("127.0.0.1:{port}")), format!("ws://127.0.0.1:{port}"));
    let (wallet, none) = (|| json!({ "wallet": {} }), || json!({}));
    assert_eq!(addresses(wallet(), none(), &shared), local(9944));
    assert_eq!(addresses(wallet(), json!({ "ports": [{ "containerPort": 9944 }] }), &shared), local(28473));
    let on_host = json!({ "wallet": {}, "template": { "spec": { "hostNetwork": true } } });
    assert_eq!(addresses(on_host, none(), &shared), local(28473));
    assert_eq!(addresses(wallet(), none(), &observed()), (None, "ws://chain:9944".into()));
    assert_eq!(addresses(json!({ "wallet": {}, "sidecar": { "chainPort": 2000 } }), none(), &observed()), local(2000));
    let taken = with(&json!({ "sidecar": { "chainPort": 9100 } }));
    assert!(invalid(&taken, &shared).1.starts_with("sidecar.chainPort: `9100` is in use"));
}

#[test]
fn a_pod_on_the_host_network_resolves_cluster_names_and_its_gate_has_the_public_port() {
    let workload = |gate: Value| {
        let axon = json!({ "exposure": "HostPort", "gate": gate });
        with(&json!({ "axon": axon, "template": { "spec": { "hostNetwork": true } } }))
    };
    assert!(invalid(&workload(json!({})), &observed()).1.contains("set axon.gate.port to 8091"));
    let pod = running(&workload(json!({ "port": 8091, "upstreamPort": 8000 })), &observed());
    assert_eq!(pod.spec.unwrap().dns_policy.as_deref(), Some("ClusterFirstWithHostNet"));
}

#[test]
fn access_to_the_host_needs_the_field_that_the_refusal_names() {
    let socket = json!({ "volumes": [{ "name": "docker", "hostPath": { "path": "/var/run/docker.sock" } }] });
    for (pod, security) in [
        (socket, json!({})),
        (json!({ "hostPID": true }), json!({})),
        (json!({}), json!({ "privileged": true })),
        (json!({}), json!({ "capabilities": { "add": ["SYS_ADMIN"] } })),
        (json!({}), json!({ "capabilities": { "add": ["sys_ptrace"] } })),
        (json!({}), json!({ "capabilities": { "add": ["Cap_Bpf"] } })),
        (json!({}), json!({ "capabilities": { "add": ["all"] } })),
    ] {
        let container = json!({ "securityContext": security });
        let workload =
            |allow: bool| program(&json!({ "allowHostAccess": allow, "template": { "spec": pod } }), &container);
        assert!(invalid(&workload(false), &observed()).1.ends_with("`allowHostAccess: true`"));
        assert_eq!(blocked_reason(&workload(true), &observed()), None);
    }
}

#[test]
fn dendrite_and_epistula_are_no_schemes_of_fiber() {
    let gate = json!({ "schemes": ["Dendrite", "Epistula", "FiberPlain"] });
    let args = args_of(&running(&with(&json!({ "axon": { "exposure": "ClusterIP", "gate": gate } })), &observed()));
    assert!(args.contains("--axon-schemes=dendrite,epistula,plain --fiber-scheme=plain"), "{args}");
}
