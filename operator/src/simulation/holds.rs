//! Takes and releases holds as the plugin does, and checks that the operator obeys them.

use crds::v1alpha1::hold::{self, HELD, Hold, HoldReason, Holds};

use super::*;

pub(super) const REASONS: [HoldReason; 7] = [
    HoldReason::Restoring,
    HoldReason::MigrationReverted,
    HoldReason::RestoreUnconfirmed,
    HoldReason::BackingUp,
    HoldReason::ShellOpen,
    HoldReason::WaitingForData,
    HoldReason::RestoringStore,
];

fn record_path(name: &str, kind: &str) -> String {
    format!("{CORE}/configmaps/{}", hold::config_map(&format!("{}-{name}", kind.to_lowercase())))
}

impl World {
    fn holds(&self, name: &str, kind: &str) -> Holds {
        let Some(mut record) = self.server.get(&record_path(name, kind)) else { return Holds::default() };
        Holds::read(&serde_json::from_value(record["data"].take()).unwrap()).unwrap()
    }

    /// Takes a hold. A backup or a shell is killed right away, so its hold is left to expire.
    pub(super) fn take_hold(&self, name: &str, kind: &str, reason: HoldReason) {
        self.log(format!("user: holds {name} as {reason:?}"));
        *self.holds_taken.lock().entry(name.to_owned()).or_default() += 1;
        let mut holds = self.holds(name, kind);
        holds.insert(Hold::new(reason, self.server.version().to_string(), "user@host".into(), clock::now()));

        let path = record_path(name, kind);
        let labels = json!({
            "app.kubernetes.io/managed-by": "mycelium", labels::KIND: kind.to_lowercase(), labels::WORKLOAD: name,
        });
        let metadata = json!({ "name": path.rsplit('/').next(), "namespace": "default", "labels": labels });
        let mut record = self.server.get(&path).unwrap_or(json!({ "metadata": metadata }));
        record["data"] = json!(holds.to_data());
        self.server.put(&path, record);
    }

    /// Releases every hold except those that expire.
    pub(super) fn release_holds(&self, name: &str, kind: &str) {
        let mut holds = self.holds(name, kind);
        holds.holds.retain(|hold| hold.reason.expires());
        change(&self.server, &record_path(name, kind), |record| record["data"] = json!(holds.to_data()));
    }

    /// Records a problem if the operator creates a pod that an acknowledged hold forbids.
    pub(super) fn check_holds(&self, pod: &Value) {
        let labels = &pod["metadata"]["labels"];
        let (Some(kind), Some(name)) = (labels[labels::KIND].as_str(), labels[labels::WORKLOAD].as_str()) else {
            return;
        };
        let workload = self.server.get(&path_of(name, kind)).unwrap_or_default();
        let is_placeholder = pod["metadata"]["annotations"][HELD].is_string();
        for hold in self.holds(name, kind).holds {
            let mut listed = workload["status"]["holds"].as_array().into_iter().flatten();
            let is_allowed = is_placeholder && hold.reason.has_placeholder();
            if !is_allowed && listed.any(|listed| listed["id"] == hold.id) {
                self.cluster.lock().problem.get_or_insert(format!("{name} gets a pod under {:?}", hold.reason));
            }
        }
    }

    /// Deletes a workload, and applies the same spec again as soon as it is gone.
    pub(super) async fn apply_again(self: Arc<Self>, path: String, kind: &'static str) {
        let Some(old) = self.server.get(&path) else { return };
        self.server.delete(&path);
        while self.server.get(&path).is_some_and(|live| live["metadata"]["uid"] == old["metadata"]["uid"]) {
            sleep(Duration::from_millis(100)).await;
        }
        if self.server.get(&path).is_none() {
            self.apply(&path, kind, &old["spec"]);
        }
    }
}
