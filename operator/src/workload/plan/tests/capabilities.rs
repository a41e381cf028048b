//! Tests the network privileges of the subnet's code.

use super::*;

#[test]
fn subnet_code_has_no_raw_sockets_unless_its_template_asks() {
    let dropped = |security: Value| {
        let workload = validator(|value| {
            value["spec"]["allowHostAccess"] = json!(true);
            value["spec"]["template"]["spec"]["containers"][0]["securityContext"] = security;
        });
        json!(running(&workload, &observed()))["spec"]["containers"][0]["securityContext"]["capabilities"]["drop"]
            .clone()
    };
    assert_eq!(dropped(Value::Null), json!(["NET_RAW"]));
    assert_eq!(dropped(json!({ "capabilities": { "drop": ["CHOWN"] } })), json!(["CHOWN", "NET_RAW"]));
    assert_eq!(dropped(json!({ "capabilities": { "drop": ["ALL"] } })), json!(["ALL"]));
    assert_eq!(dropped(json!({ "privileged": true })), Value::Null);
    for added in ["NET_RAW", "cap_net_raw", "NET_ADMIN", "ALL"] {
        assert_eq!(dropped(json!({ "capabilities": { "add": [added] } })), Value::Null, "{added}");
    }
}

#[test]
fn ping_needs_no_raw_socket() {
    let sysctls = |field: &str, content: Value| {
        let workload = validator(|value| value["spec"]["template"]["spec"][field] = content);
        json!(running(&workload, &observed()))["spec"]["securityContext"]["sysctls"].clone()
    };
    assert_eq!(
        sysctls("hostNetwork", json!(false)),
        json!([{ "name": "net.ipv4.ping_group_range", "value": "0 65535" }])
    );
    assert_eq!(sysctls("hostNetwork", json!(true)), Value::Null);
    let own = json!([{ "name": "net/ipv4/ping_group_range", "value": "1 0" }]);
    assert_eq!(sysctls("securityContext", json!({ "sysctls": own })), own);
}
