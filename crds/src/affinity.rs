//! Evaluates a required node affinity as the Kubernetes scheduler does.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement};

/// Returns whether the Kubernetes node with this name and these labels satisfies a pod's or a volume's affinity.
pub fn matches(name: &str, labels: &BTreeMap<String, String>, selector: &NodeSelector) -> bool {
    selector.node_selector_terms.iter().any(|term| {
        let mut label_rules = term.match_expressions.iter().flatten();
        // The name is the only field that Kubernetes allows here.
        let mut field_rules = term.match_fields.iter().flatten();
        label_rules.all(|rule| allows(rule, labels.get(&rule.key).map(String::as_str)))
            && field_rules.all(|rule| allows(rule, Some(name)))
    })
}

fn allows(rule: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let listed = rule.values.as_deref().unwrap_or_default();
    let is_listed = listed.iter().any(|one| Some(one.as_str()) == value);
    let number = value.and_then(|text| text.parse::<i64>().ok());
    let bound = listed.first().and_then(|text| text.parse::<i64>().ok());
    match (rule.operator.as_str(), number, bound) {
        ("In", ..) => is_listed,
        ("NotIn", ..) => !is_listed,
        ("Exists", ..) => value.is_some(),
        ("DoesNotExist", ..) => value.is_none(),
        ("Gt", Some(number), Some(bound)) => number > bound,
        ("Lt", Some(number), Some(bound)) => number < bound,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_operator_has_the_schedulers_meaning() {
        let labels = BTreeMap::from([("gpus".into(), "4".into()), ("zone".into(), "a".into())]);
        for (key, operator, value, expected) in [
            ("zone", "In", "a", true),
            ("zone", "NotIn", "a", false),
            ("disk", "NotIn", "a", true),
            ("zone", "Exists", "", true),
            ("zone", "DoesNotExist", "", false),
            ("gpus", "Gt", "3", true),
            ("gpus", "Gt", "4", false),
            ("gpus", "Lt", "10", true),
            ("gpus", "Lt", "4", false),
            ("zone", "Gt", "0", false),
            ("disk", "Lt", "1", false),
        ] {
            let rule = json!({ "key": key, "operator": operator, "values": [value] });
            let selector = json!({ "nodeSelectorTerms": [{ "matchExpressions": [rule] }] });
            assert_eq!(matches("server", &labels, &serde_json::from_value(selector).unwrap()), expected, "{rule}");
        }
    }
}
