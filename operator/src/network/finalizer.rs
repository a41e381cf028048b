//! A finalizer keeps a deleted Network for as long as it has workloads. Without their Network, they could neither start
//! a pod nor leave their group.

use crds::v1alpha1::Network;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::model::labels;

/// Adds or removes the finalizer, and returns the updated Network.
pub(super) async fn set(ctx: &Context, network: &Network, is_wanted: bool) -> Result<Network, Error> {
    let mut finalizers = network.finalizers().to_vec();
    finalizers.retain(|finalizer| finalizer != labels::NETWORK_FINALIZER);
    finalizers.extend(is_wanted.then(|| labels::NETWORK_FINALIZER.to_owned()));
    if finalizers.len() == network.finalizers().len() {
        return Ok(network.clone());
    }
    let name = network.name_any();
    let finalizers = Some(finalizers).filter(|finalizers| !finalizers.is_empty());
    // The patch replaces the whole list. The resource version ensures that it does not drop a finalizer that somebody
    // else has just added.
    let patch = json!({ "metadata": { "resourceVersion": network.resource_version(), "finalizers": finalizers } });
    match Api::<Network>::all(ctx.client.clone()).patch(&name, &PatchParams::default(), &Patch::Merge(&patch)).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(network.clone()),
        patched => {
            let patched = patched.during(|| format!("change the finalizers of Network {name}"))?;
            // Do not cache a Network that is being deleted. It disappears with its last finalizer, and the watch may
            // already have removed it from the reflector store.
            if patched.metadata.deletion_timestamp.is_none() {
                ctx.stores.networks.put(patched.clone());
            }
            Ok(patched)
        }
    }
}
