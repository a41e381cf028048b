//! Reports when the chain endpoint's rate limit is exhausted, and which pods make the most calls.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crds::v1alpha1::conditions::ENDPOINT_SUFFICIENT;
use serde_json::Value;

use crate::cluster::kubectl::{Kubectl, List, NETWORKS};
use crate::cluster::parallel;
use crate::cluster::workload::Workload;
use crate::output;

/// The timeout for each request, because a gateway on a frozen Kubernetes node does not answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The fraction of the gateway's allowed call rate that its clients must use for the rate limit to count as exhausted.
/// It is below 1 because the allowed rate is an estimate, which rises above the endpoint's real limit until the
/// endpoint refuses a call.
const USED_UP: f64 = 0.7;

/// The maximum number of the gateway's clients shown, busiest first.
const ROWS_MAX: usize = 10;

/// Returns the Networks for [`report`], or none if the user may not read them.
pub(super) fn networks(kubectl: &Kubectl) -> Vec<Value> {
    kubectl.until(Instant::now() + TIMEOUT).get::<List<Value>>(&[NETWORKS]).map_or_default(|list| list.items)
}

/// Returns the report, or `None` if the limit is sufficient for these workloads.
pub(super) fn report(kubectl: &Kubectl, networks: &[Value], workloads: &[Workload]) -> Option<String> {
    let in_time = || kubectl.until(Instant::now() + TIMEOUT);
    let is_used = |network: &&Value| {
        workloads.iter().any(|workload| {
            network["metadata"]["name"] == workload.spec["networkRef"]["name"].as_str().unwrap_or("default")
        })
    };
    let networks: Vec<_> = networks.iter().filter(is_used).collect();
    let mut conditions = networks.iter().filter_map(|network| network["status"]["conditions"].as_array()).flatten();
    let short = conditions.find(|condition| condition["type"] == ENDPOINT_SUFFICIENT && condition["status"] == "False");
    if short.is_none() && networks.iter().all(|network| network["spec"]["chain"]["endpoints"][0].is_string()) {
        return None;
    }

    let pods = |labels: &str| {
        let selector = format!("--selector=app.kubernetes.io/name=mycelium{labels}");
        // Pods that ended at a reboot remain listed, with addresses that other pods may now have.
        in_time()
            .get::<List<Value>>(&["pods", "--all-namespaces", &selector, "--field-selector=status.phase=Running"])
            .map_or_default(|list| list.items)
    };
    let metrics = parallel::map(&pods(",app.kubernetes.io/component=gateway"), |pod| {
        let (namespace, name) = (text(&pod["metadata"]["namespace"]), text(&pod["metadata"]["name"]));
        let path = format!("--raw=/api/v1/namespaces/{namespace}/pods/{name}:9944/proxy/metrics");
        in_time().run(&["get", &path]).ok()
    });
    let metrics: Vec<String> = metrics.into_iter().flatten().collect();
    // The condition only covers the operator's reads. The gateway serves those promptly while the calls of a few busy
    // programs are queued, and an overloaded server delays them without any limit.
    let cause = if metrics.iter().any(|one| is_used_up(one)) {
        "You are hitting the rate limit: calls are queued at the gateway: make fewer calls, or use your own subtensor node"
            .to_owned()
    } else {
        format!("The chain is slow to read: {}", text(&short?["message"]))
    };
    Some(format!("\n{cause}\n{}", users(&metrics.join("\n"), &pods(""))))
}

/// Returns whether a gateway's clients wait for a long time, or use most of the calls that it allows.
fn is_used_up(metrics: &str) -> bool {
    let value = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok()).unwrap_or(0.0);
    let limit = value("mycelium_gateway_upstream_rate ");
    let used: f64 = metrics.lines().filter_map(client_rate).map(|(_, rate)| rate).sum();
    value("mycelium_gateway_budget_short ") > 0.0 || (limit > 0.0 && used >= USED_UP * limit)
}

fn users(metrics: &str, pods: &[Value]) -> String {
    let mut by_address = BTreeMap::<&str, f64>::new();
    for (address, rate) in metrics.lines().filter_map(client_rate) {
        *by_address.entry(address).or_default() += rate;
    }
    let mut rates = Vec::from_iter(by_address);
    if rates.is_empty() {
        return "Cannot list the gateway's clients. This requires permission to list pods and to get pods/proxy."
            .into();
    }
    rates.sort_by(|a, b| b.1.total_cmp(&a.1));
    let total: f64 = rates.iter().map(|(_, rate)| rate).sum();
    let mut rows = vec![["POD", "CALLS/S", "SHARE"].map(String::from).to_vec()];
    for (address, rate) in rates.into_iter().take(ROWS_MAX) {
        let name = match pods.iter().find(|pod| pod["status"]["podIP"] == address) {
            Some(pod) => format!("{}/{}", text(&pod["metadata"]["namespace"]), text(&pod["metadata"]["name"])),
            None => address.to_owned(),
        };
        rows.push(vec![name, format!("{rate:.2}"), format!("{:.0}%", 100.0 * rate / total)]);
    }
    output::table(&rows).join("\n")
}

fn client_rate(line: &str) -> Option<(&str, f64)> {
    let (address, rate) = line.strip_prefix("mycelium_gateway_client_rate{address=\"")?.split_once("\"} ")?;
    Some((address, rate.parse().ok()?))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_program_can_use_up_the_limit_without_a_long_wait() {
        for (is_short, limit, used, expected) in
            [(0, 1.1, 0.9, true), (1, 1.0, 0.1, true), (0, 1.0, 0.3, false), (0, 0.0, 50.0, false)]
        {
            let metrics = format!(
                "mycelium_gateway_budget_short {is_short}\nmycelium_gateway_upstream_rate {limit}\n\
                 mycelium_gateway_client_rate{{address=\"10.0.0.1\"}} {used}\n"
            );
            assert_eq!(is_used_up(&metrics), expected, "{metrics}");
        }
    }

    #[test]
    fn largest_user_comes_first_and_an_unknown_one_keeps_its_address() {
        let metrics = "mycelium_gateway_client_rate{address=\"10.0.0.1\"} 0.2\nmycelium_gateway_upstream_rate 1.0\n\
                       mycelium_gateway_client_rate{address=\"10.0.0.2\"} 0.6\n";
        let pod =
            serde_json::json!({"metadata": {"namespace": "a", "name": "validator-b"}, "status": {"podIP": "10.0.0.2"}});
        let table = users(metrics, &[pod]);
        let cells: Vec<_> = table.split_whitespace().skip(3).collect();
        assert_eq!(cells, ["a/validator-b", "0.60", "75%", "10.0.0.1", "0.20", "25%"]);
    }
}
