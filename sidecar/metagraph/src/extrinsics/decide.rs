//! Decides the next step for a request, as a pure function of its attempts (the extrinsics that were signed for it) and
//! the current chain state.

use super::journal::{Attempt, AttemptOutcome, ExtrinsicHash};

/// The chain state from which the next step of an unfinished request is decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seen {
    /// Number of the best block. All blocks up to it have been searched, and none contains an attempt.
    pub(crate) best: u64,
    /// Number of the last final block.
    pub(crate) finalized: u64,
    /// The account's nonce at the best block.
    pub(crate) nonce_best: u64,
    /// The account's nonce at the last final block.
    pub(crate) nonce_final: u64,
}

/// The next step for a request that no block has included yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// No earlier attempt can be included any more, so sign with the next free nonce.
    SignFresh,
    /// An earlier attempt may still be included. Sign with the same nonce, so that at most one attempt is included.
    SignAgain {
        /// The nonce of the earlier attempt.
        nonce: u64,
    },
    /// Send the attempt with this hash again.
    Send(ExtrinsicHash),
    /// Do nothing until the next block.
    Wait,
}

/// Returns the next step for a request. The caller has checked that the current chain does not include any attempt.
pub(crate) fn next(attempts: &[Attempt], seen: Seen) -> Next {
    let Some(live) = attempts.iter().rfind(|attempt| attempt.fate == AttemptOutcome::Sent && !is_dead(attempt, seen))
    else {
        return Next::SignFresh;
    };
    if live.nonce < seen.nonce_best {
        // Another extrinsic has used the nonce. A reorganisation could free it again, so wait for finality.
        Next::Wait
    } else if !live.bytes.is_empty() && is_valid_next(live, seen) {
        Next::Send(live.hash)
    } else {
        // The attempt cannot be sent again, but a fork may still include it.
        Next::SignAgain { nonce: live.nonce }
    }
}

/// Returns whether no block can include the attempt any more, even after a reorganisation.
pub(super) fn is_dead(attempt: &Attempt, seen: Seen) -> bool {
    // `death` is the first block that cannot include the attempt. A nonce used in a final block cannot be reused.
    seen.finalized.saturating_add(1) >= attempt.death || seen.nonce_final > attempt.nonce
}

/// Returns whether the attempt's era still covers the block after the best block.
fn is_valid_next(attempt: &Attempt, seen: Seen) -> bool {
    seen.best.saturating_add(1) < attempt.death
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sidecar_util::BlockHash;

    use super::*;
    use crate::extrinsics::journal::ExtrinsicHash;

    fn attempt(nonce: u64, birth: u64, fate: AttemptOutcome) -> Attempt {
        let hash = ExtrinsicHash(BlockHash([0; 32]));
        let (call, reveal, death) = (String::new(), None, birth + 64);
        Attempt { call, reveal, nonce, birth, death, hash, bytes: vec![1], fate }
    }

    fn seen(best: u64, finalized: u64, nonce_best: u64, nonce_final: u64) -> Seen {
        Seen { best, finalized, nonce_best, nonce_final }
    }

    #[test]
    fn nothing_signed_means_sign() {
        assert_eq!(next(&[], seen(10, 8, 3, 3)), Next::SignFresh);
    }

    #[test]
    fn overdue_attempt_is_sent_again_or_replaced_with_its_nonce() {
        let mut sent = [attempt(3, 10, AttemptOutcome::Sent)];
        assert_eq!(next(&sent, seen(12, 10, 3, 3)), Next::Send(sent[0].hash));
        sent[0].bytes.clear();
        assert_eq!(next(&sent, seen(12, 10, 3, 3)), Next::SignAgain { nonce: 3 });
    }

    #[test]
    fn after_its_era_it_is_signed_again_with_the_same_nonce_until_that_is_final() {
        let sent = [attempt(3, 10, AttemptOutcome::Sent)];
        assert_eq!(next(&sent, seen(72, 70, 3, 3)), Next::Send(sent[0].hash));
        assert_eq!(next(&sent, seen(73, 71, 3, 3)), Next::SignAgain { nonce: 3 });
        assert_eq!(next(&sent, seen(75, 73, 3, 3)), Next::SignFresh);
    }

    #[test]
    fn a_nonce_that_somebody_else_used_is_left_when_that_is_final() {
        let sent = [attempt(3, 10, AttemptOutcome::Sent)];
        assert_eq!(next(&sent, seen(12, 10, 4, 3)), Next::Wait);
        assert_eq!(next(&sent, seen(14, 12, 4, 4)), Next::SignFresh);
    }

    #[test]
    fn a_refused_one_is_signed_again_at_once() {
        assert_eq!(next(&[attempt(3, 10, AttemptOutcome::Refused)], seen(12, 10, 3, 3)), Next::SignFresh);
        let both = [attempt(3, 10, AttemptOutcome::Sent), attempt(3, 20, AttemptOutcome::Refused)];
        assert_eq!(next(&both, seen(22, 20, 3, 3)), Next::Send(both[0].hash));
        assert_eq!(next(&both, seen(22, 20, 4, 3)), Next::Wait);
    }

    proptest! {
        /// The key safety property: while a sent attempt can still be included, nothing is signed with another nonce.
        #[test]
        fn never_two_nonces_at_once(
            fates in prop::collection::vec((0_u64..6, 0_u64..100, any::<bool>()), 0..5),
            best in 0_u64..200, lag in 0_u64..20, nonce_final in 0_u64..6, ahead in 0_u64..3,
        ) {
            let attempts: Vec<Attempt> = fates
                .into_iter()
                .map(|(nonce, birth, is_sent)| attempt(nonce, birth, if is_sent { AttemptOutcome::Sent } else { AttemptOutcome::Refused }))
                .collect();
            let seen = Seen {
                best, finalized: best.saturating_sub(lag), nonce_best: nonce_final + ahead, nonce_final,
            };
            let out: Vec<&Attempt> =
                attempts.iter().filter(|attempt| attempt.fate == AttemptOutcome::Sent && !is_dead(attempt, seen)).collect();
            match next(&attempts, seen) {
                Next::SignFresh => prop_assert!(out.is_empty()),
                Next::SignAgain { nonce } => prop_assert!(out.iter().any(|attempt| attempt.nonce == nonce)),
                Next::Send(_) | Next::Wait => {}
            }
        }
    }
}
