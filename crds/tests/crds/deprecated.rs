//! Tests that resources written for release 77bb755 keep their meaning.

use crds::v1alpha1::{AxonStatus, NetworkGroupStatus, NetworkSpec};
use serde_json::{Value, from_value, json};

#[test]
fn private_addresses_are_allowed_if_either_name_is_true() {
    let allows = |mut spec: Value| {
        spec["netuid"] = json!(1);
        spec["chain"] = json!({ "endpoints": ["ws://chain:9944"] });
        from_value::<NetworkSpec>(spec).unwrap().allows_private_addresses()
    };
    // The API server adds `allowPrivateAddresses: false` to an old Network.
    assert!(allows(json!({ "local": true, "allowPrivateAddresses": false })));
    assert!(allows(json!({ "local": false, "allowPrivateAddresses": true })));
    assert!(!allows(json!({ "local": false })));
    assert!(!allows(json!({})));
}

/// A single resource that cannot be decoded would fail the operator's whole list request.
#[test]
fn old_statuses_are_decoded() {
    from_value::<NetworkGroupStatus>(json!({ "clusterId": "a", "founder": "b", "founded": true })).unwrap();
    from_value::<AxonStatus>(json!({ "endpoint": "192.0.2.7:8091", "servedAtBlock": 5 })).unwrap();
}
