//! The `ConfigMap`s that store a workload's history. They need not be Secrets, because anyone who can read a workload
//! can also read its template.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;

use super::owned_meta;
use crate::model::workload::{Workload, WorkloadKey};

pub(crate) type Data = BTreeMap<String, String>;

/// The operator only writes `LastGood`. It reads the others to migrate their content.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Record {
    LastGood,
    Previous,
    Updates,
}

impl Record {
    pub(crate) const ALL: [Self; 3] = [Self::LastGood, Self::Previous, Self::Updates];

    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::LastGood => crds::v1alpha1::restore::HISTORY_SUFFIX,
            Self::Previous => "previous",
            Self::Updates => "updates",
        }
    }

    pub(crate) fn name(self, key: &WorkloadKey) -> String {
        format!("{}-{}", key.object_name(), self.suffix())
    }
}

/// Returns whether a ConfigMap with this name stores a history or holds.
pub(crate) fn is_record(name: &str) -> bool {
    name.ends_with(crds::v1alpha1::hold::SUFFIX) || Record::ALL.iter().any(|record| name.ends_with(record.suffix()))
}

/// Returns whether this is the name of a ConfigMap from [`super::variables`] or [`super::source`].
pub(crate) fn is_for_pods(name: &str) -> bool {
    let without_hash = name.rsplit_once('-').map_or(name, |(start, _)| start);
    name.ends_with("-chain") || without_hash.ends_with("-wallet") || without_hash.ends_with("-installer")
}

pub(crate) fn config_map(workload: &Workload, data: Data) -> ConfigMap {
    let metadata = owned_meta(workload, Record::LastGood.name(&workload.key));
    ConfigMap { metadata, data: Some(data), ..ConfigMap::default() }
}
