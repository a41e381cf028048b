//! Simulates migrations on unusual subnets with commit-reveal, starting them at points throughout an epoch.

use serde_json::json;

use super::*;
use crate::migrate::adopt::baseline::Mechanism;

const EPOCH: u64 = 360;
/// The block of the old validator's last weights in mechanism 0.
const LAST_WEIGHTS: u64 = 100 * EPOCH;

#[derive(Debug, Clone, Copy)]
enum Subnet {
    CutoffOfOneEpoch,
    /// Another program commits to mechanism 1 in every epoch, and the chain rejects those commits.
    SeparatePrograms,
    /// The weights in mechanism 1 are about to expire.
    UnpaidMechanism,
}

impl Subnet {
    fn hotkey_state(self, block: u64, last_commit: u64) -> HotkeyState {
        let set_at = |block| Mechanism { last_update: Some(block), ..Mechanism::default() };
        let (age_limit, second) = match self {
            Self::CutoffOfOneEpoch => (2 * EPOCH, None),
            Self::SeparatePrograms => (2500, Some(set_at(block - block % EPOCH))),
            Self::UnpaidMechanism => (2500, Some(Mechanism { is_unpaid: true, ..set_at(LAST_WEIGHTS - 4600) })),
        };
        let mechanisms = [set_at(last_commit)].into_iter().chain(second).collect();
        HotkeyState { block, age_limit, has_permit: true, has_axon: false, mechanisms }
    }

    /// Returns the block at which the migration is reverted, if any. The pod commits weights at block `commit`, and the
    /// reveal takes a whole epoch.
    fn migrate(self, start: u64, commit: Option<u64>) -> Option<u64> {
        let subject = Subject { network: String::new(), netuid: 7, hotkey: String::new(), is_validator: true };
        let deadline = Deadline::new(&self.hotkey_state(start, LAST_WEIGHTS), true, None);
        let baseline = Baseline { subject, time: Timestamp::now(), block: start, weights: Vec::new(), deadline };
        let revealed = commit.map_or(start + 20 * EPOCH, |block| block + EPOCH + 5);
        (start..revealed).step_by(5).find(|block| {
            let committed = commit.filter(|commit| commit <= block);
            let status = json!({
                "watchdog": { "startedBlock": start + 5, "mechanisms": Vec::from_iter(committed.map(|_| 0)) },
                "lostCommits": [{ "mechanism": 1, "block": block, "reason": "DuplicateUids", "message": "" }],
            });
            let now = self.hotkey_state(*block, committed.unwrap_or(LAST_WEIGHTS));
            excuse(&baseline, &now, &serde_json::from_value(status).unwrap()).is_none()
        })
    }
}

#[test]
fn healthy_pod_stays_and_a_silent_one_is_reverted() {
    // Each case has a healthy pod's longest warm-up, and the blocks within which a silent pod must be reverted.
    for (subnet, warm_up, limit) in [
        (Subnet::CutoffOfOneEpoch, EPOCH + 100, 2 * EPOCH),
        (Subnet::SeparatePrograms, 6 * EPOCH, 2500),
        (Subnet::UnpaidMechanism, 6 * EPOCH, 2500),
    ] {
        for start in (LAST_WEIGHTS + 1..LAST_WEIGHTS + EPOCH + 20).step_by(20) {
            for delay in [10, warm_up / 2, warm_up] {
                assert_eq!(subnet.migrate(start, Some(start + delay)), None, "{subnet:?}: {start} + {delay}");
            }
            let reverted = subnet.migrate(start, None);
            assert!(reverted.is_some_and(|block| block <= start + limit), "{subnet:?}: {start}, {reverted:?}");
        }
    }
}
