//! The record of a node's updates, and the last answer of its registry.

use std::time::Duration;

use super::Observed;
use crate::cluster::caches::Record;
use crate::context::Context;
use crate::model::feed::Followed;
use crate::model::node::NodeObject;
use crate::probes::registries::{Follower, PullSecrets};
use crate::resources::update_record;

/// Default of `updates.intervalSeconds`.
const INTERVAL: Duration = Duration::from_mins(5);

pub(super) fn complete(ctx: &Context, node: &NodeObject, mut observed: Observed) -> Observed {
    let Some(spec) = &node.spec.updates else { return observed };
    if let Some(Some(Record::Updates(record))) =
        ctx.caches.config_maps.get(&node.key.namespace, &update_record::name(&node.key))
    {
        observed.update_record = Some(*record);
    }
    let feed = Followed::of(&node.spec).and_then(|followed| followed.ok()?.feed.ok());
    if let Some(feed) = feed.filter(|_| !node.spec.suspend && !node.spec.paused) {
        let interval = spec.interval_seconds.map_or(INTERVAL, |seconds| Duration::from_secs(seconds.into()));
        let follower = Follower { key: &node.key, network: &node.spec.network, interval };
        observed.registry = ctx.registries.newest(&feed, pull_secrets(ctx, node, &observed), &follower);
    }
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
