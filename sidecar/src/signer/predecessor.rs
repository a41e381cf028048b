//! Tracks a previous holder that did not release the lease. It may be cut off from the API server and still be setting
//! weights.
//!
//! Such a predecessor stops when it sees its successor's weights. If the successor also stopped at unknown weights, no
//! signer would be left, so the successor only reports them. The lease passes the predecessor on to later holders until
//! one of them has set weights and the predecessor has been silent for two epochs (720 blocks). The wait is needed
//! because a predecessor that has a predecessor of its own does not stop.

use jiff::Timestamp;
use sidecar_metagraph::extrinsics::SubnetCheck;
use sidecar_util::http::PreviousPodStatus;

/// Blocks for which unknown weights are reported: two usual epochs, so the report lasts while a program sets weights.
const REPORT_BLOCKS: u64 = 720;

/// See the module.
#[derive(Debug, Clone)]
pub(super) struct Predecessor {
    identity: String,
    /// Block of the unknown weights that are reported.
    weights: Option<u64>,
    /// Time at which they were found.
    seen: Timestamp,
    /// Whether the chain has newer weights from this process, which make the predecessor stop.
    is_superseded: bool,
    /// Whether [`REPORT_BLOCKS`] have passed since the takeover and since its last weights.
    is_silent: bool,
}

impl Predecessor {
    /// Returns `None` if `identity` is an earlier process of this pod on this Kubernetes node, which must have exited.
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

    /// Takes the foreign weights out of a check. This process has held the lease since the block `since`.
    pub(super) fn explain(&mut self, check: &mut SubnetCheck, since: u64) {
        // The predecessor may have set these weights before this process's first request, and they must not block that
        // request.
        check.other_weights.clear();
        if let Some(foreign) = check.foreign.take_if(|foreign| foreign.has_weights)
            && self.weights.replace(foreign.block) != Some(foreign.block)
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

    /// With this, the operator can end the report when the machine is back.
    pub(super) fn status(&self) -> Option<PreviousPodStatus> {
        self.weights?;
        let (_, machine) = place(&self.identity)?;
        Some(PreviousPodStatus { machine: machine.into(), weights_seen_s: self.seen.as_second().unsigned_abs() })
    }

    /// What the administrator must do.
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

/// Pod and machine of an identity of [`super::lease::identity`].
fn place(identity: &str) -> Option<(&str, &str)> {
    Some((identity.split_once('_')?.0, identity.split_once('@')?.1))
}

#[cfg(test)]
mod tests {
    use sidecar_metagraph::extrinsics::ForeignExtrinsic;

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
            let foreign = foreign.map(|block| ForeignExtrinsic { block, has_weights: true });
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
            assert!(check.foreign.is_none() && check.other_weights.is_empty(), "{block}");
            assert_eq!(predecessor.for_next_holder().is_some(), is_expected, "{block}");
            let machine = predecessor.status().map(|status| status.machine);
            assert_eq!(machine.as_deref(), predecessor.report().map(|_| "a"), "{block}");
        }
    }
}
