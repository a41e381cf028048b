//! Detects whether an operator is running, and whether it is new enough. Without an operator, the status of each
//! resource goes stale.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use semver::Version;

use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::storage;
use crate::output;

const SELECTOR: &str = "--selector=app.kubernetes.io/name=mycelium,app.kubernetes.io/component=operator";
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long after its Lease has expired the operator counts as down. This allows for clock skew, and for another
/// operator pod to take over.
const TAKEOVER_SECONDS: u64 = 20;

/// Returns a warning to show before any status if no operator is running. Also returns `None` if the user may not list
/// Leases, or if the operator has no Lease.
pub(crate) fn outage(kubectl: &Kubectl) -> Option<String> {
    let kubectl = kubectl.until(Instant::now() + TIMEOUT);
    let leases: List<Lease> = kubectl.get(&["leases", "--all-namespaces", SELECTOR]).ok()?;
    let newest = leases.items.into_iter().filter_map(|lease| lease.spec).max_by_key(|spec| spec.renew_time.clone())?;
    let age = output::duration(seconds_down(&newest, Timestamp::now())?);
    Some(format!(
        "No operator is running, so this status is {age} old. Running pods keep signing, but are not updated or replaced. \
         Check `kubectl get pods -A -l app.kubernetes.io/component=operator`."
    ))
}

/// Fails unless the installed operator enforces holds. An older one would start a pod on half-written files.
pub(crate) fn check_knows_holds(kubectl: &Kubectl) -> Result<()> {
    const UPGRADE: &str = "this command needs operator 0.4.0 or newer: run `kubectl mycelium install` to upgrade it";
    let labels = storage::operator(kubectl).context(UPGRADE)?.metadata.labels.unwrap_or_default();
    let version = labels.get("app.kubernetes.io/version").and_then(|text| Version::parse(text).ok());
    ensure!(version.is_some_and(|version| (version.major, version.minor) >= (0, 4)), UPGRADE);
    Ok(())
}

fn seconds_down(lease: &LeaseSpec, now: Timestamp) -> Option<u64> {
    let age = u64::try_from(now.as_second() - lease.renew_time.as_ref()?.0.as_second()).ok()?;
    let is_released = lease.holder_identity.as_deref().is_none_or(str::is_empty);
    let valid_for = if is_released { 0 } else { u64::try_from(lease.lease_duration_seconds?).ok()? };
    (age > valid_for + TAKEOVER_SECONDS).then_some(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_takeover_is_no_outage() {
        for (holder, age, expected) in
            [("a", -5, None), ("a", 70, None), ("a", 90, Some(90)), ("", 5, None), ("", 30, Some(30))]
        {
            let lease = serde_json::json!({
                "holderIdentity": holder, "leaseDurationSeconds": 60, "renewTime": "1970-01-01T00:00:00.000000Z",
            });
            assert_eq!(
                seconds_down(&serde_json::from_value(lease).unwrap(), Timestamp::from_second(age).unwrap()),
                expected
            );
        }
    }
}
