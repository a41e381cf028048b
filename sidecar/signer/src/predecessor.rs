//! Tracks a previous holder that did not release the lease. It may be cut off from the API server and still be setting
//! weights.
//!
//! Such a predecessor stops when it sees its successor's weights. If the successor also paused at unknown weights, no
//! signer would be left, so the successor only reports them. The lease passes the predecessor on to later holders until
//! one of them has set weights and the predecessor has been silent for two epochs (720 blocks). The wait is needed
//! because a predecessor that has a predecessor of its own does not stop.

use jiff::Timestamp;
use sidecar_metagraph::extrinsics::SubnetCheck;
use sidecar_util::http::PreviousPodStatus;

/// Number of blocks for which weights from an unknown process are reported. This is two typical epochs, so the report
/// persists as long as that process keeps setting weights.
const REPORT_BLOCKS: u64 = 720;

/// An earlier lease holder that did not release the lease, and may still be setting weights.
#[derive(Debug, Clone)]
pub(super) struct Predecessor {
    identity: String,
    /// The block of the latest weights attributed to the predecessor, while they are being reported.
    weights: Option<u64>,
    /// When the predecessor's latest weights were detected.
    seen: Timestamp,
    /// Whether the chain has newer weights from this process, which make the predecessor stop.
    is_superseded: bool,
    /// Whether [`REPORT_BLOCKS`] have passed since both the takeover and the predecessor's last weights.
    is_silent: bool,
}

impl Predecessor {
    /// Starts tracking the earlier lease holder `identity`. Returns `None` if that is this process (`own`), or an
    /// earlier process of the same pod on the same Kubernetes node, which must have exited.
    pub(super) fn new(identity: &str, own: &str) -> Option<Self> {
        let has_ended = identity == own || (place(own).is_some() && place(own) == place(identity));
        (!has_ended).then(|| Self {
            identity: identity.to_owned(),
            weights: None,
            seen: Timestamp::UNIX_EPOCH,
            is_superseded: false,
            is_silent: false,
        })
    }

    /// Returns the predecessor's identity if the next holder must still expect it to set weights.
    pub(super) fn for_next_holder(&self) -> Option<String> {
        (!self.is_superseded || !self.is_silent).then(|| self.identity.clone())
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.is_superseded
    }

    /// Attributes the foreign weights in `check` to the predecessor and removes them, so that they do not pause this
    /// signer. This process has held the lease since block `since`.
    pub(super) fn explain(&mut self, check: &mut SubnetCheck, since: u64) {
        // The predecessor may have set these weights before this process's first request, and they must not block that
        // request.
        check.other_weights.clear();
        let weights = check.foreign.extract_if(.., |foreign| foreign.part.is_weights());
        if let Some(block) = weights.map(|foreign| foreign.block).max()
            && self.weights.replace(block) != Some(block)
        {
            self.seen = Timestamp::now();
        }
        self.is_superseded = check.own_weights > Some(self.weights.unwrap_or(since));
        self.is_silent = check.block > self.weights.unwrap_or(since) + REPORT_BLOCKS;
        self.weights.take_if(|block| check.block > *block + REPORT_BLOCKS);
    }

    pub(super) fn acknowledge(&mut self) {
        self.weights = None;
    }

    /// Returns the predecessor's Kubernetes node and when its weights were seen, if any are being reported. The
    /// operator uses this to end the report once that node is back.
    pub(super) fn status(&self) -> Option<PreviousPodStatus> {
        self.weights?;
        let (_, machine) = place(&self.identity)?;
        Some(PreviousPodStatus { machine: machine.into(), weights_seen_s: self.seen.as_second().unsigned_abs() })
    }

    /// Returns a message that tells the administrator what to do, if the predecessor appears to have set weights.
    pub(super) fn report(&self) -> Option<String> {
        let block = self.weights?;
        let machine = match place(&self.identity) {
            Some((_, machine)) => format!("the machine `{machine}`"),
            None => format!("the machine of `{}`", self.identity),
        };
        Some(format!(
            "another process has set weights in block {block}, probably the previous pod: if {machine} is cut off from the \
             cluster, switch it off; otherwise stop the other program with this hotkey"
        ))
    }
}

/// Extracts the pod and Kubernetes node names from an identity created by [`super::lease::identity`].
fn place(identity: &str) -> Option<(&str, &str)> {
    Some((identity.split_once('_')?.0, identity.split_once('@')?.1))
}

#[cfg(test)]
mod tests {
    use sidecar_metagraph::extrinsics::{ForeignExtrinsic, NeuronPart};

    use super::*;

    #[test]
    fn next_holder_expects_a_predecessor_until_it_is_superseded_and_silent() {
        let mut predecessor = Predecessor::new("pod_1@a", "pod_2@b").unwrap();
        // The block of a check, its unknown weights, the own weights, and the result.
        for (block, foreign, own_weights, is_expected) in [
            (100, None, Some(90), true),
            (500, Some(490), Some(495), true),
            (1000, None, Some(900), true),
            (1300, None, Some(1290), false),
        ] {
            let foreign = Vec::from_iter(foreign.map(|block| ForeignExtrinsic { block, part: NeuronPart::Weights(0) }));
            let mut check = SubnetCheck {
                block,
                foreign,
                other_weights: [(1, block)].into(),
                own_weights,
                journal_problem: None,
                missing_grant: None,
                has_grant: true,
            };
            predecessor.explain(&mut check, 10);
            assert!(check.foreign.is_empty() && check.other_weights.is_empty(), "{block}");
            assert_eq!(predecessor.for_next_holder().is_some(), is_expected, "{block}");
            let machine = predecessor.status().map(|status| status.machine);
            assert_eq!(machine.as_deref(), predecessor.report().map(|_| "a"), "{block}");
        }
    }
}
