//! The charter: the members and rules of a group with several owners, signed by one of the founder's validators.
//!
//! Any member can lead, so the leader's network file cannot be authoritative. Each new charter has the next serial
//! number, and must be signed by a validator that the previous charter lists as the founder's. A group with one owner
//! has no charter.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use sidecar_util::{Hotkey, MemberId};

use crate::envelope::is_signed_by;
use crate::state::encode;
use crate::{ApplyError, ReplicatedState};

/// Prefix of the text that a hotkey signs for a charter. The prefix makes the signature invalid for any other purpose.
pub const STATEMENT_PREFIX: &str = "mycelium-group-charter-v1:";

/// What the group's founder allows a member to do. Each level includes the lower levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trust {
    /// Receives all data, and proposes its own signed writes.
    Learner,
    /// May vote and lead, and passes on the signed writes of clients.
    Voter,
    /// Belongs to the founder (the owner who created the group), and may sign the next charter.
    Founder,
}

/// A member in the charter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are clear")]
pub struct CharterMember {
    pub id: MemberId,
    /// `host:port` at which the other owners reach the member.
    pub address: String,
    pub trust: Trust,
}

/// The content of a charter: the group's members and rules, as decided by its founder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// All members.
    pub members: Vec<CharterMember>,
    /// Rules for voting and for access to the store's keys, as JSON. Only leaders read them, so a release can add
    /// fields.
    pub rules: String,
}

/// The members and rules of a group with several owners, signed by one of the founder's validators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charter {
    /// Id of the group.
    pub group: String,
    /// Serial number. The first charter has number 1, and each new charter has the next number.
    pub serial: u64,
    /// Members and rules.
    pub terms: Terms,
    /// Hotkey that signed the charter. It must belong to one of the founder's validators.
    pub signer: Hotkey,
    /// Signature of [`Charter::statement`].
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

impl Terms {
    /// The highest trust among the replicas of a hotkey. `None` if it is not listed.
    pub fn trust(&self, hotkey: &Hotkey) -> Option<Trust> {
        self.members.iter().filter(|member| member.id.hotkey == *hotkey).map(|member| member.trust).max()
    }

    /// Hotkeys of the founder's validators.
    pub fn founders(&self) -> impl Iterator<Item = Hotkey> {
        self.members.iter().filter(|member| member.trust == Trust::Founder).map(|member| member.id.hotkey)
    }
}

impl Charter {
    /// Returns the text that a founder's hotkey signs to issue a charter.
    pub fn statement(group: &str, serial: u64, terms: &Terms) -> Vec<u8> {
        format!("{STATEMENT_PREFIX}{group}:{serial}:{}", hex::encode(Sha256::digest(encode(terms)))).into_bytes()
    }

    /// Checks that a validator of the founder has signed the charter for a group.
    ///
    /// # Errors
    /// The signature is invalid, the charter is for another group, or the signer is not a founder's validator.
    pub fn verify(&self, group: &str, is_founder: impl FnOnce(&Hotkey) -> bool) -> Result<(), ApplyError> {
        let statement = Self::statement(group, self.serial, &self.terms);
        let signature = <&[u8; 64]>::try_from(&*self.signature);
        let is_valid = signature.is_ok_and(|signature| is_signed_by(&self.signer, &statement, signature));
        let is_signed = is_valid && self.group == group && is_founder(&self.signer);
        if is_signed { Ok(()) } else { Err(ApplyError::CharterNotSigned { signer: self.signer }) }
    }
}

impl ReplicatedState {
    /// Returns the latest charter. After a group was abandoned, this can still be the old group's charter.
    pub fn charter(&self) -> Option<&Charter> {
        self.v2.as_ref()?.charter.as_ref()
    }

    pub(crate) fn replace_charter(&mut self, charter: Charter) -> Result<(), ApplyError> {
        let group = self.access.as_ref().and_then(|table| table.group.as_deref()).unwrap_or_default();
        // The first charter of a group comes from its leader, while there are no other owners.
        let last = self.charter().filter(|last| last.group == group).unwrap_or(&charter);
        charter.verify(group, |signer| last.terms.trust(signer) == Some(Trust::Founder))?;
        let next = self.charter().map_or(1, |last| last.serial + 1);
        if charter.serial != next {
            return Err(ApplyError::CharterOutdated { found: charter.serial, next });
        }
        if charter.terms.founders().next().is_none() {
            return Err(ApplyError::CharterWithoutFounder);
        }
        self.version_2()?.charter = Some(charter);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::{Signer as _, SigningKey};

    use super::*;
    use crate::access::{Observation, next};
    use crate::{Command, Reply};

    fn hotkey(seed: u8) -> Hotkey {
        SigningKey::from_bytes(&[seed; 32]).verifying_key().to_bytes().into()
    }

    fn charter(group: &str, serial: u64, signer: u8, members: &[(u8, Trust)]) -> Charter {
        let member = |(seed, trust): &(u8, Trust)| CharterMember {
            id: hotkey(*seed).into(),
            address: "a:1".into(),
            trust: *trust,
        };
        let terms = Terms { members: members.iter().map(member).collect(), rules: "{}".into() };
        let signature = SigningKey::from_bytes(&[signer; 32]).sign(&Charter::statement(group, serial, &terms)).to_vec();
        Charter { group: group.into(), serial, terms, signer: hotkey(signer), signature }
    }

    #[test]
    fn only_the_founder_replaces_the_charter_and_none_returns() {
        let mut state = ReplicatedState::newest();
        let table = next(None, &Observation { group: "a".into(), ..Observation::default() }).unwrap();
        state.apply(Command::ReplaceAccess(table));
        let first = charter("a", 1, 1, &[(1, Trust::Founder), (2, Trust::Voter)]);
        assert_eq!(state.apply(Command::ReplaceCharter(first.clone())), Reply::Done);

        let mut altered = charter("a", 2, 1, &[(1, Trust::Founder), (2, Trust::Learner)]);
        altered.terms.members[1].trust = Trust::Founder;
        let not_signed = |seed| ApplyError::CharterNotSigned { signer: hotkey(seed) };
        for (charter, error) in [
            (charter("a", 2, 2, &[(2, Trust::Founder)]), not_signed(2)),
            (charter("b", 2, 1, &[(1, Trust::Founder)]), not_signed(1)),
            (altered, not_signed(1)),
            (first.clone(), ApplyError::CharterOutdated { found: 1, next: 2 }),
            (charter("a", 2, 1, &[(2, Trust::Voter)]), ApplyError::CharterWithoutFounder),
        ] {
            assert_eq!(state.apply(Command::ReplaceCharter(charter)), Reply::Refused(error));
            assert_eq!(state.charter(), Some(&first));
        }

        // The founder moves to another hotkey.
        assert_eq!(state.apply(Command::ReplaceCharter(charter("a", 2, 1, &[(3, Trust::Founder)]))), Reply::Done);
        let late = charter("a", 3, 1, &[(1, Trust::Founder)]);
        assert_eq!(state.apply(Command::ReplaceCharter(late)), Reply::Refused(not_signed(1)));
        assert_eq!(ReplicatedState::decode(&state.encode()[..]).unwrap(), state);
    }
}
