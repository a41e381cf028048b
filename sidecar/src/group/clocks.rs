//! Recognises a wrong clock from the results of the liveness probes.
//!
//! Two members whose clocks differ too much cannot connect, and both get the same error. Neither knows which clock is
//! right, so a member only reports the problem if it disagrees with most of the members that answer.

use sidecar_consensus::TransportError;
use sidecar_util::MemberId;

use super::tls::CLOCK_SKEW;

/// Returns the problem for the status, if the probes of the other members suggest that this member's clock is wrong.
pub(super) fn problem(probes: &[(MemberId, Result<(), TransportError>)]) -> Option<String> {
    let agreeing = probes.iter().filter(|(_, answer)| answer.is_ok()).count();
    let differing = probes.iter().filter(|(_, answer)| matches!(answer, Err(TransportError::Clock { .. })));
    let differing: Vec<String> = differing.map(|(member, _)| member.to_string()).collect();
    if differing.len() <= agreeing {
        return None;
    }
    Some(format!(
        "this machine's clock seems to differ by more than {} minutes from the clock of {}, because a certificate was rejected as \
         expired or not valid yet: compare `date -u` on the machines, and synchronise their clocks with NTP",
        CLOCK_SKEW.as_secs() / 60,
        differing.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use sidecar_util::Hotkey;

    use super::*;

    /// Each letter is the result of one probe: `o` for an answer, `c` for a clock error, and `x` for no connection.
    fn problem_after(letters: &str) -> Option<String> {
        let answer = |letter| match letter {
            'o' => Ok(()),
            'c' => Err(TransportError::Clock { address: String::new() }),
            _ => Err(TransportError::Unreachable { address: String::new(), cause: String::new() }),
        };
        let probes = (1..).zip(letters.chars()).map(|(id, letter)| (Hotkey::from([id; 32]).into(), answer(letter)));
        problem(&probes.collect::<Vec<_>>())
    }

    #[test]
    fn member_that_disagrees_with_most_others_names_them() {
        for letters in ["c", "cc", "cx", "ccco"] {
            let problem = problem_after(letters).unwrap();
            assert!(
                problem.contains("10 minutes") && problem.contains(&Hotkey::from([1; 32]).to_string()),
                "{problem}"
            );
        }
    }

    #[test]
    fn wrong_clock_of_another_member_and_outages_are_not_reported() {
        for letters in ["", "oo", "xx", "co", "ccoo"] {
            assert_eq!(problem_after(letters), None, "{letters}");
        }
    }
}
