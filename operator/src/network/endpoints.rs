//! Tests a Network's new endpoints before its workloads use them.

use crds::v1alpha1::Network;
use crds::v1alpha1::conditions::reason;
use kube::ResourceExt as _;
use sidecar_util::Endpoint;

use crate::context::Context;
use crate::error::Error;
use crate::model::conditions::Verdict;
use crate::model::genesis::confirmed_genesis;
use crate::probes::chains::ChainState;
use crate::rollout::endpoints::EndpointList;

/// Returns the endpoints that the workloads should use now, and the `EndpointsAccepted` condition.
pub(super) async fn accept(ctx: &Context, network: &Network) -> Result<(EndpointList, Verdict), Error> {
    let name = network.name_any();
    let wanted = EndpointList::of_spec(network, &ctx.default_endpoints);
    let current = ctx.endpoints_in_force(network).await?;
    // Skip the test if there are no workloads or the current endpoints have never worked, because nothing can break.
    let is_in_use = confirmed_genesis(network).is_some() && !ctx.stores.keys_of(&name).is_empty();
    let new: Vec<String> = wanted.urls.iter().filter(|url| is_in_use && !current.urls.contains(url)).cloned().collect();
    let states = ctx.chains.try_endpoints(network, &ctx.gateways.secure(&new));
    let mut silent: Vec<(String, ChainState)> = new.into_iter().zip(states).collect();
    silent.retain(|(_, state)| !serves_chain(state));
    if silent.is_empty() {
        ctx.chains.try_endpoints(network, &[]);
    }

    let next = current.next(&wanted, &silent.iter().map(|(url, _)| url.clone()).collect::<Vec<_>>());
    ctx.endpoints.put(&name, next.clone());
    let failed =
        silent.iter().find_map(|(url, state)| Some((url, state.problem.as_ref().filter(|_| state.attempted)?)));
    let verdict = match failed {
        Some((url, problem)) => {
            let (endpoint, cause) = (Endpoint::from(url.as_str()), &problem.message);
            let message = format!(
                "validators and miners still use the previous endpoints, \
                 because the new endpoint `{endpoint}` does not work: {cause}: correct chain.endpoints, \
                 or remove the endpoint"
            );
            Verdict::no(reason::ENDPOINT_FAILED, message)
        }
        None if silent.is_empty() => Verdict::yes("validators and miners use the endpoints in the spec"),
        None => Verdict::unknown("the operator is testing the new endpoints"),
    };
    Ok((next, verdict))
}

/// Returns whether an endpoint works. A reused netuid or an unreadable new runtime is not the endpoint's fault.
fn serves_chain(state: &ChainState) -> bool {
    match &state.problem {
        Some(problem) => problem.reason == reason::SUBNET_REPLACED || state.is_unreadable(),
        None => state.metagraph.is_some(),
    }
}
