//! The annotation with which 187c083b marked a PVC that a restore or migration had filled.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

const FILLED_AT: &str = "mycelium.network/filled-at";

pub(super) fn filled_at(claim: &ObjectMeta) -> Option<Timestamp> {
    claim.annotations.as_ref()?.get(FILLED_AT)?.parse().ok()
}
