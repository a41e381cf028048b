//! Tests a pod that serves mechanism 0 while another process with the same hotkey serves mechanism 1.

use crds::v1alpha1::Proof;
use sidecar_util::http::{CommitStatus, MechanismStatus, RevealState, SignerState, SubmissionsStatus};
use sidecar_util::{MechanismColumns, Score};

use super::trial::{Effect, NO_WEIGHTS, Run, sidecar};
use super::*;

/// The chain state and the sidecar's reports. Each pair has the value for the pod's mechanism, and then for the other.
#[derive(Default)]
struct Subnet {
    committed: [u64; 2],
    applied: [u64; 2],
    /// The block of the last commit in the sidecar's journal.
    sent: Option<u64>,
    is_other_rejected: bool,
}

impl Subnet {
    /// Applies this state to the chain and the sidecar of `run`, and reconciles at `block`.
    fn reconcile_at_block(&self, run: &mut Run, block: u64) -> Effect {
        run.chain().neurons[0].last_update = self.committed[0];
        let other = MechanismColumns { last_update: vec![self.committed[1]], share: Score(1), ..<_>::default() };
        run.chain().other_mechanisms = vec![other];
        let rejected = CommitStatus {
            block: self.committed[1],
            reveal_block: 0,
            reveal_round: 0,
            state: RevealState::Lost,
            problem: Some("rejected".into()),
            reason: None,
            rejected: true,
        };
        let mechanism = |mechanism: u8| MechanismStatus {
            mechanism,
            applied_block: Some(self.applied[usize::from(mechanism)]),
            lost_commit: (mechanism == 1 && self.is_other_rejected).then(|| rejected.clone()),
            ..MechanismStatus::default()
        };
        let submissions = SubmissionsStatus {
            weights_block: Some(self.sent.unwrap_or(0)),
            weights_mechanisms: Some(self.sent.map(|_| 0).into_iter().collect()),
            ..SubmissionsStatus::default()
        };
        let mechanisms = vec![mechanism(0), mechanism(1)];
        let body = StatusBody { mechanisms, submissions: Some(submissions), ..sidecar(SignerState::Held) };
        run.observed.sidecar = PollResult::Status(Arc::new(body));
        run.reconcile_at_block(block)
    }
}

#[test]
fn other_program_neither_proves_a_silent_pod_nor_extends_its_trial() {
    // The journal contains the previous pod's weights, unless the volume is new.
    for sent in [Some(90), None] {
        let (mut run, mut subnet) =
            (Run::with_edited_image(), Subnet { committed: [90; 2], sent, ..Subnet::default() });
        for block in (100..160).step_by(10) {
            subnet.committed[1] = block;
            subnet.applied[1] = block;
            assert_eq!(subnet.reconcile_at_block(&mut run, block), Effect::None);
        }
        assert_eq!(subnet.reconcile_at_block(&mut run, 160), Effect::failed(NO_WEIGHTS));
    }
}

#[test]
fn only_the_reveal_of_its_own_commit_decides_about_a_pod() {
    let (mut run, mut subnet) = (Run::with_edited_image(), Subnet { committed: [90; 2], ..Subnet::default() });
    subnet.reconcile_at_block(&mut run, 100);
    subnet = Subnet { committed: [130, 120], applied: [90, 120], sent: Some(130), is_other_rejected: false };
    assert_eq!(subnet.reconcile_at_block(&mut run, 140), Effect::None);
    subnet.is_other_rejected = true;
    assert_eq!(subnet.reconcile_at_block(&mut run, 150), Effect::None);
    subnet.applied[0] = 130;
    assert_eq!(subnet.reconcile_at_block(&mut run, 165), Effect::Proven(Proof::Weights));
}

#[test]
fn pod_with_a_cutoff_of_one_epoch_has_time_for_its_commit_and_the_reveal() {
    let (mut run, mut subnet) =
        (Run::with_edited_image(), Subnet { committed: [99; 2], sent: Some(99), ..Subnet::default() });
    run.chain().limits.activity_cutoff = 40;
    for block in 100..182 {
        if block == 141 {
            subnet.committed[0] = block;
            subnet.sent = Some(block);
        }
        assert_eq!(subnet.reconcile_at_block(&mut run, block), Effect::None, "{block}");
    }
    subnet.applied[0] = 141;
    assert_eq!(subnet.reconcile_at_block(&mut run, 182), Effect::Proven(Proof::Weights));
}
