//! The last answers of the registries that a node follows.

use std::time::Duration;

use kube::ResourceExt as _;

use super::Observed;
use crate::context::Context;
use crate::model::feed::Followed;
use crate::model::labels;
use crate::model::node::NodeObject;
use crate::probes::registries::{Checks, Follower, PullSecrets};

/// Default of `updates.intervalSeconds`.
const INTERVAL: Duration = Duration::from_mins(5);

pub(super) fn complete(ctx: &Context, node: &NodeObject, mut observed: Observed) -> Observed {
    let Some(spec) = &node.spec.updates else { return observed };
    if node.spec.suspend || node.spec.paused {
        return observed;
    }
    let interval = spec.interval_seconds.map_or(INTERVAL, |seconds| Duration::from_secs(seconds.into()));
    let request = observed.pod.as_ref().and_then(|pod| pod.annotations().get(labels::UPDATE_NOW));
    let follower = Follower { key: &node.key, network: &node.spec.network, interval, request };
    let mut checks = Checks { version_key: ctx.registries.version_key(&node.spec.network), ..Checks::default() };
    for Followed { container, feed, .. } in Followed::of(&node.spec).unwrap_or_default() {
        let Ok(feed) = feed else { continue };
        let checked = ctx.registries.newest(&feed, pull_secrets(ctx, node, &observed), &follower);
        checks.next_in = checks.next_in.into_iter().chain(checked.next_in).min();
        if let Some(answer) = checked.answer {
            checks.answers.insert(container, answer);
        }
    }
    observed.registry = checks;
    observed
}

/// `None` if the pod has none, so that the nodes of all namespaces share a check.
fn pull_secrets(ctx: &Context, node: &NodeObject, observed: &Observed) -> Option<PullSecrets> {
    let template = node.spec.template.spec.read();
    let of_network = observed.network.iter().flat_map(|network| &network.spec.sidecar.image_pull_secrets);
    let mut names: Vec<String> = template.image_pull_secrets.into_iter().flatten().map(|secret| secret.name).collect();
    names.extend(ctx.default_image.pull_secrets.iter().cloned().chain(of_network.map(|secret| secret.name.clone())));
    let account = template.service_account_name;
    (!names.is_empty() || account.is_some()).then(|| PullSecrets {
        namespace: node.key.namespace.clone(),
        names,
        account,
    })
}
