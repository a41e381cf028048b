//! Tests which ports of a pod its neighbours can reach.

use k8s_openapi::api::networking::v1::NetworkPolicy;

use super::*;
use crate::resources::network_policy::{ForeignObjects, LABEL};

fn policies(workload: &Workload, observed: &Observed) -> Vec<NetworkPolicy> {
    plan(workload, observed, &image(IMAGE), now()).policies
}

/// Returns the ingress rules for a running pod, as the operator computes them from its cache.
fn rules(workload: &Workload, foreign: ForeignObjects) -> Value {
    let pod = running(workload, &observed()).facts().read();
    let policies = policies(workload, &Observed { pod: Some(pod), foreign, ..observed() });
    let [policy] = &policies[..] else { panic!("{policies:?}") };
    json!(policy)["spec"]["ingress"].take()
}

fn ports(rule: &Value) -> Vec<String> {
    let entries = rule["ports"].as_array().unwrap().iter();
    entries.map(|entry| format!("{}/{}", entry["port"], entry["protocol"].as_str().unwrap())).collect()
}

fn with_ports(ports: Value) -> Workload {
    validator(|value| value["spec"]["template"]["spec"]["containers"][0]["ports"] = ports)
}

fn with_policy(policy: Value) -> ForeignObjects {
    ForeignObjects { policies: vec![serde_json::from_value(policy).unwrap()], services: Vec::new() }
}

#[test]
fn a_new_pod_has_a_policy_from_the_start() {
    let workload = validator(|_| {});
    let policy = json!(policies(&workload, &observed()))[0].take();
    let label = running(&workload, &observed()).labels()[LABEL].clone();
    assert_eq!(policy["spec"]["podSelector"], json!({ "matchLabels": { LABEL: label } }));
    assert_eq!(policy["spec"]["policyTypes"], json!(["Ingress"]));
    assert_eq!(policy["spec"]["ingress"], rules(&workload, ForeignObjects::default()));
}

#[test]
fn a_pod_of_an_earlier_release_gets_neither_the_label_nor_a_policy() {
    let workload = validator(|_| {});
    let mut pod = running(&workload, &observed());
    pod.labels_mut().remove(LABEL);
    let observed = Observed { pod: Some(pod), ..observed() };
    assert_eq!(kinds(&steps(&workload, &observed)), LASTING);
    assert_eq!(policies(&workload, &observed), []);
}

#[test]
fn only_published_ports_are_open_to_other_workloads() {
    let workload = with_ports(json!([
        { "containerPort": 6379 },
        { "containerPort": 5432, "hostPort": 5432, "hostIP": "127.0.0.1" },
        { "containerPort": 5433, "hostPort": 5433, "hostIP": "::1" },
        { "containerPort": 8080, "hostPort": 80 },
        { "containerPort": 4001, "hostPort": 4001, "hostIP": "192.0.2.1", "protocol": "UDP" },
    ]));
    let rules = rules(&workload, ForeignObjects::default());
    assert_eq!(ports(&rules[0]), ["8080/TCP", "8091/TCP", "9100/TCP", "9101/TCP", "4001/UDP"]);
    assert_eq!(rules[1]["from"][0]["podSelector"]["matchExpressions"][0]["operator"], "NotIn");
}

#[test]
fn the_default_axon_port_is_private_if_it_is_only_published_on_loopback() {
    let workload = with_ports(json!([{ "containerPort": 8091, "hostPort": 8091, "hostIP": "127.0.0.1" }]));
    assert_eq!(ports(&rules(&workload, ForeignObjects::default())[0]), ["9100/TCP", "9101/TCP"]);
}

#[test]
fn the_gate_cannot_be_bypassed() {
    let workload = validator(|value| value["spec"]["axon"] = json!({ "exposure": "NodePort", "gate": {} }));
    assert_eq!(ports(&rules(&workload, ForeignObjects::default())[0]), ["9100/TCP", "9101/TCP", "9103/TCP"]);
}

#[test]
fn a_running_pod_keeps_its_ports_after_an_edit() {
    let pod = running(&with_ports(json!([{ "containerPort": 80, "hostPort": 80 }])), &observed());
    let policy = json!(policies(&validator(|_| {}), &Observed { pod: Some(pod), ..observed() }))[0].take();
    assert_eq!(ports(&policy["spec"]["ingress"][0])[0], "80/TCP");
}

#[test]
fn a_service_of_the_user_publishes_its_target_ports() {
    let service = |selector: Value, target: Value| {
        let spec = json!({ "selector": selector, "ports": [{ "port": 1, "targetPort": target }] });
        serde_json::from_value(json!({ "spec": spec })).unwrap()
    };
    let services = vec![
        service(json!({ labels::WORKLOAD: "v1" }), json!(3000)),
        service(json!({ labels::WORKLOAD: "v1" }), json!("api")),
        service(json!({ labels::WORKLOAD: "other" }), json!(6379)),
        service(json!({}), json!(6380)),
    ];
    let rules = rules(&validator(|_| {}), ForeignObjects { services, policies: Vec::new() });
    assert_eq!(ports(&rules[0]), ["3000/TCP", "8091/TCP", "9100/TCP", "9101/TCP", "\"api\"/TCP"]);
}

#[test]
fn a_policy_of_the_user_is_never_widened() {
    let workload = validator(|_| {});
    let beside = |spec: Value| rules(&workload, with_policy(json!({ "spec": spec })));
    assert_eq!(beside(json!({ "podSelector": {}, "policyTypes": ["Ingress"] })), Value::Null);

    let alone = rules(&workload, ForeignObjects::default());
    assert_eq!(beside(json!({ "podSelector": {}, "policyTypes": ["Egress"] })), alone);
    assert_eq!(beside(json!({ "podSelector": { "matchLabels": { "a": "b" } }, "policyTypes": ["Ingress"] })), alone);
}

#[test]
fn the_policy_of_the_chart_limits_published_ports_to_its_namespaces() {
    let chart = json!({
        "metadata": { "annotations": { "mycelium.network/peer-namespaces": "a,b" } },
        "spec": { "podSelector": {}, "policyTypes": ["Ingress", "Egress"] },
    });
    let rules = rules(&validator(|_| {}), with_policy(chart));
    let [rule] = &rules.as_array().unwrap()[..] else { panic!("{rules}") };
    assert_eq!(rule["from"][0]["namespaceSelector"]["matchExpressions"][0]["values"], json!(["a", "b"]));
    assert_eq!(ports(rule), ["8091/TCP", "9100/TCP", "9101/TCP"]);
}
