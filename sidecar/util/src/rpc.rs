//! Named parameters for Substrate's legacy JSON-RPC methods. Subtensor nodes accept them instead of a positional list,
//! and turbobt sends them.

use serde_json::{Map, Value};

/// Converts a method's named parameters to a positional list. As on a subtensor node, missing parameters become null
/// and unknown names are ignored.
pub fn positional(method: &str, mut named: Map<String, Value>) -> Vec<Value> {
    let take = |spellings: &&str| spellings.split('|').find_map(|name| named.remove(name)).unwrap_or_default();
    names(method).iter().map(take).collect()
}

/// Returns a method's parameter names in order. Subtensor nodes accept both snake case and camel case, so `|` separates
/// alternative spellings.
fn names(method: &str) -> &'static [&'static str] {
    match method {
        "account_nextIndex" | "system_accountNextIndex" => &["account"],
        "author_submitAndWatchExtrinsic" => &["bytes"],
        "author_submitExtrinsic" => &["extrinsic"],
        "chain_getBlock"
        | "chain_getBlockHash"
        | "chain_getHead"
        | "chain_getHeader"
        | "chain_getRuntimeVersion"
        | "state_getMetadata"
        | "state_getRuntimeVersion" => &["hash"],
        "payment_queryFeeDetails" | "payment_queryInfo" => &["encoded_xt|encodedXt", "at"],
        "state_call" | "state_callAt" => &["name", "bytes", "hash"],
        "state_getKeys" | "state_getPairs" => &["prefix", "hash"],
        "state_getKeysPaged" | "state_getKeysPagedAt" => &["prefix", "count", "start_key|startKey", "hash"],
        "state_getReadProof" => &["keys", "hash"],
        "state_getStorage"
        | "state_getStorageAt"
        | "state_getStorageHash"
        | "state_getStorageHashAt"
        | "state_getStorageSize"
        | "state_getStorageSizeAt" => &["key", "hash"],
        "state_queryStorage" => &["keys", "block", "hash"],
        "state_queryStorageAt" => &["keys", "at"],
        "state_subscribeStorage" => &["keys"],
        "system_dryRun" | "system_dryRunAt" => &["extrinsic", "at"],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_ordered_in_both_spellings() {
        for start in ["start_key", "startKey"] {
            let named = serde_json::from_value(json!({ start: "0x01", "count": 3, "unknown": 1 })).unwrap();
            assert_eq!(json!(positional("state_getKeysPaged", named)), json!([null, 3, "0x01", null]));
        }
    }
}
