//! The store's access control rules, as users write them in a Network or in the file for a standalone store.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Hotkey, ValueError};

/// Default size limit for all keys and values in a group's store, in MiB. A Network can override it.
pub const SIZE_MIB_DEFAULT: u32 = 64;
/// Range of store size limits that a Network can choose, in MiB. The largest request fits into half of the smallest
/// store.
pub const SIZES_MIB: RangeInclusive<u32> = 8..=1024;
/// Default number of blocks (one day) for which the store keeps a hotkey's data after the hotkey is deregistered. A
/// Network can override it.
pub const RETENTION_BLOCKS_DEFAULT: u32 = 7200;

/// What a caller of the store is. A binding to a role also holds for the roles above it, and a denial also for those below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum StoreRole {
    /// Everybody else, such as a validator with too little stake.
    Observer,
    /// Registered on the subnet.
    Miner,
    /// Validator with the minimum stake.
    Validator,
    /// May do everything.
    Owner,
}

impl StoreRole {
    /// All roles, from the lowest to the highest.
    pub const ALL: [Self; 4] = [Self::Observer, Self::Miner, Self::Validator, Self::Owner];

    /// Name in files and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Observer => "observer",
            Self::Miner => "miner",
            Self::Validator => "validator",
            Self::Owner => "owner",
        }
    }
}

impl fmt::Display for StoreRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The store clients (callers) to which an access rule applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Grantee {
    /// All callers with this role.
    Role(StoreRole),
    /// A single caller: a hotkey, or the name of a user of a standalone store.
    Caller(String),
    /// The Network's own validators. Only bindings can name them.
    OwnValidators,
}

impl Grantee {
    const OWN_VALIDATORS: &str = "own-validators";

    /// Checks that the grantee is a role or a hotkey, as the rules of a group's store require.
    ///
    /// # Errors
    /// The name is neither a role nor a hotkey.
    pub fn check_hotkey(&self) -> Result<(), ValueError> {
        match self {
            Self::Role(_) => Ok(()),
            Self::OwnValidators => Err(ValueError::new("to", self, "only works in `bindings`: name each hotkey")),
            Self::Caller(name) => name.parse::<Hotkey>().map(drop).map_err(|_| {
                let expected =
                    "is neither a role nor a hotkey: use owner, validator, miner, observer or an SS58 address";
                ValueError::new("to", name, expected)
            }),
        }
    }
}

impl FromStr for Grantee {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if let Some(role) = StoreRole::ALL.into_iter().find(|role| role.name() == text) {
            return Ok(Self::Role(role));
        }
        if text == Self::OWN_VALIDATORS {
            return Ok(Self::OwnValidators);
        }
        check_caller(text).map(|()| Self::Caller(text.to_owned())).map_err(|error| error.of_field("to"))
    }
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(role) => role.fmt(f),
            Self::Caller(name) => f.write_str(name),
            Self::OwnValidators => f.write_str(Self::OWN_VALIDATORS),
        }
    }
}

/// Checks the name of a store client. Names are inserted into key prefixes, so a slash in a name could give access to
/// another client's keys.
///
/// # Errors
/// The name contains other characters than letters, digits, `.`, `-` and `_`.
pub fn check_caller(name: &str) -> Result<(), ValueError> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
        return Err(ValueError::new("name", name, "is not a name: use letters, digits, `.`, `-` and `_`"));
    }
    Ok(())
}

/// A prefix of store keys, in which `{hotkey}` and `{uid}` are placeholders for the caller's hotkey and UID. The empty
/// prefix matches all keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyPrefix(String);

impl KeyPrefix {
    const HOTKEY: &str = "{hotkey}";
    const UID: &str = "{uid}";

    /// Returns the prefix with its placeholders filled in for a caller, or `None` if the prefix contains `{uid}` and
    /// the caller has no UID.
    pub fn of_caller(&self, name: &str, uid: Option<u16>) -> Option<String> {
        let text = self.0.replace(Self::HOTKEY, name);
        if text.contains(Self::UID) { Some(text.replace(Self::UID, &uid?.to_string())) } else { Some(text) }
    }

    /// Returns the part of the prefix before `{uid}`, with `{hotkey}` replaced by the caller's name.
    pub fn before_uid(&self, name: &str) -> String {
        self.0.split(Self::UID).next().unwrap_or_default().replace(Self::HOTKEY, name)
    }

    /// Returns whether the prefix contains `{hotkey}`, and so covers different store keys for each hotkey.
    pub fn is_per_hotkey(&self) -> bool {
        self.0.contains(Self::HOTKEY)
    }

    /// Returns whether the prefix contains `{uid}` but not `{hotkey}`. The next neuron with the same UID then inherits
    /// the store keys under it.
    pub fn is_per_uid(&self) -> bool {
        self.0.contains(Self::UID) && !self.is_per_hotkey()
    }

    /// Checks that the prefix for one UID cannot match the store keys of another, as `{uid}` for UID 1 would match UID
    /// 10. Parsing does not check this, because existing Raft logs contain such prefixes.
    ///
    /// # Errors
    /// The prefix depends only on the UID, and no separator follows `{uid}`.
    pub fn check_uid(&self) -> Result<(), ValueError> {
        let after = self.0.split(Self::UID).skip(1);
        if self.is_per_uid() && after.flat_map(str::chars).all(|c| c.is_ascii_digit()) {
            let expected = "gives no rights, because UID 1 would get the keys of UID 10: add `/` after {uid}";
            return Err(ValueError::new("bindings", &self.0, expected));
        }
        Ok(())
    }
}

impl FromStr for KeyPrefix {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.replace(Self::HOTKEY, "").replace(Self::UID, "").contains(['{', '}']) {
            return Err(ValueError::new(
                "prefix",
                text,
                "has an unknown placeholder: use {hotkey} or {uid}, or no braces",
            ));
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for KeyPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

macro_rules! as_text {
    ($name:ident) => {
        impl TryFrom<String> for $name {
            type Error = ValueError;

            fn try_from(text: String) -> Result<Self, ValueError> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }
    };
}

as_text!(Grantee);
as_text!(KeyPrefix);

/// An access rule that allows callers to read or write the store keys with certain prefixes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Binding {
    /// Callers that receive the permissions.
    pub to: Grantee,
    /// Keys that the callers may read.
    #[serde(default)]
    pub read: Vec<KeyPrefix>,
    /// Keys that the callers may read and change.
    #[serde(default)]
    pub write: Vec<KeyPrefix>,
}

/// An access rule that forbids callers to use the store keys with certain prefixes. It overrides the bindings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Denial {
    /// Callers that lose the rights.
    pub to: Grantee,
    /// Keys that the callers may neither read nor change.
    pub keys: Vec<KeyPrefix>,
}

/// A rule for how much callers may store, and how often they may send requests. Unset fields fall back to the built-in
/// limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LimitRule {
    /// Callers to which the limits apply. A rule for an individual caller overrides a rule for that caller's role.
    pub to: Grantee,
    /// Maximum number of keys.
    #[serde(default)]
    pub keys: Option<u64>,
    /// Maximum size of keys and values, in KiB.
    #[serde(default)]
    pub kibibytes: Option<u64>,
    /// Maximum number of requests per second to each member of the store.
    #[serde(default)]
    pub requests_per_second: Option<u32>,
}

/// Limits of one caller. A missing number means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct StoreLimits {
    /// Maximum number of keys.
    pub keys: Option<u64>,
    /// Maximum size of keys and values, in bytes.
    pub bytes: Option<u64>,
    /// Maximum number of requests per second to each member of the store.
    pub requests_per_second: Option<u32>,
}

/// Settings of a group's store: its size limit, and the access rules that apply in addition to the built-in rules.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreAccess {
    /// Hotkeys with the role `owner`.
    pub owners: Vec<Hotkey>,
    /// Additional rights.
    pub bindings: Vec<Binding>,
    /// Rules that forbid some callers to use certain store keys.
    pub deny: Vec<Denial>,
    /// Limits that replace the built-in ones.
    pub limits: Vec<LimitRule>,
    /// Size limit for all keys and values, in MiB. The field is omitted for [`SIZE_MIB_DEFAULT`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_mib: Option<u32>,
    /// Number of blocks for which the store keeps a hotkey's data after the hotkey is deregistered. `None` means
    /// [`RETENTION_BLOCKS_DEFAULT`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_blocks: Option<u32>,
}

impl StoreAccess {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the size limit for all keys and values, in bytes.
    pub fn size_bytes(&self) -> u64 {
        u64::from(self.size_mib.unwrap_or(SIZE_MIB_DEFAULT)) << 20
    }

    /// Returns the bindings, with one for each of `members` in place of each binding for the Network's own validators.
    pub fn bindings_for(&self, members: &BTreeSet<Hotkey>) -> Vec<Binding> {
        let mut bindings = Vec::new();
        for binding in &self.bindings {
            if binding.to == Grantee::OwnValidators {
                let of_member =
                    |member: &Hotkey| Binding { to: Grantee::Caller(member.to_string()), ..binding.clone() };
                bindings.extend(members.iter().map(of_member));
            } else {
                bindings.push(binding.clone());
            }
        }
        bindings
    }

    /// Returns the error for the first binding prefix that is ignored because no separator follows its `{uid}`. All
    /// other rules still apply.
    pub fn ignored_prefix(&self) -> Option<ValueError> {
        let mut prefixes = self.bindings.iter().flat_map(|binding| binding.read.iter().chain(&binding.write));
        prefixes.find_map(|prefix| prefix.check_uid().err())
    }

    /// Checks that the size limit is in range, and that each rule applies to a role or a hotkey.
    ///
    /// # Errors
    /// The size limit is out of range, or a rule names something other than a role or a hotkey.
    pub fn check(&self) -> Result<(), ValueError> {
        if let Some(size) = self.size_mib.filter(|size| !SIZES_MIB.contains(size)) {
            return Err(ValueError::new("size_mib", size, "is out of bounds: use 8 to 1024"));
        }
        let (bindings, denials) = (self.bindings.iter().map(|rule| &rule.to), self.deny.iter().map(|rule| &rule.to));
        let bindings = bindings.filter(|to| **to != Grantee::OwnValidators);
        let limits = self.limits.iter().map(|rule| &rule.to);
        bindings.chain(denials).chain(limits).try_for_each(Grantee::check_hotkey)
    }
}

/// Whether a caller may use a key, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Decision {
    /// Whether the store would accept the request.
    pub allowed: bool,
    /// Hotkey of the caller.
    pub caller: String,
    /// Role of the caller.
    pub role: StoreRole,
    /// Reason for the role.
    pub standing: String,
    /// Access rule that allows or denies the request.
    pub rule: String,
    /// How to grant the caller this permission; null if the caller already has it.
    pub fix: Option<String>,
    /// Limits of the caller.
    pub limits: StoreLimits,
    /// Number of keys that the caller stores.
    pub keys: u64,
    /// Total size of the keys and values that the caller stores, in bytes.
    pub bytes: u64,
    /// Whether `keys` and `bytes` are known. They are 0 on a sidecar without a copy of the store, such as a miner's.
    #[serde(default)]
    pub usage_known: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_parsed_with_their_errors() {
        let parse = |text: &str| serde_json::from_str::<StoreAccess>(text).map_err(|error| error.to_string());
        let access = parse(r#"{"bindings": [{"to": "miner", "write": ["results/{hotkey}/{uid}/"]}]}"#).unwrap();
        assert_eq!(access.bindings[0].to, Grantee::Role(StoreRole::Miner));
        let prefix = &access.bindings[0].write[0];
        assert_eq!(prefix.of_caller("5F", Some(7)).as_deref(), Some("results/5F/7/"));
        assert_eq!(prefix.of_caller("5F", None), None);
        assert_eq!(access.check(), Ok(()));
        assert!(parse(r#"{"deny": [{"to": "miner", "keys": ["a/{uuid}"]}]}"#).unwrap_err().contains("use {hotkey}"));
        assert!(parse(r#"{"deny": [{"to": "a/b", "keys": [""]}]}"#).unwrap_err().contains("is not a name"));
        let typo = parse(r#"{"bindings": [{"to": "miners"}]}"#).unwrap().check().unwrap_err().to_string();
        assert!(typo.starts_with("to: `miners` is neither a role"), "{typo}");
        assert_eq!(parse(r#"{"bindings": [{"to": "own-validators"}]}"#).unwrap().check(), Ok(()));
        let own = parse(r#"{"limits": [{"to": "own-validators"}]}"#).unwrap().check().unwrap_err().to_string();
        assert!(own.starts_with("to: `own-validators` only works in `bindings`"), "{own}");
        let large = parse(r#"{"size_mib": 1025}"#).unwrap().check().unwrap_err().to_string();
        assert_eq!(
            large,
            format!("size_mib: `1025` is out of bounds: use {} to {}", SIZES_MIB.start(), SIZES_MIB.end())
        );
    }

    #[test]
    fn defaults_have_only_the_fields_of_earlier_releases() {
        let text = serde_json::to_string(&StoreAccess::default()).unwrap();
        assert_eq!(text, r#"{"owners":[],"bindings":[],"deny":[],"limits":[]}"#);
    }

    #[test]
    fn prefix_that_can_match_another_uid_parses_and_fails_its_check() {
        let is_valid = |text: &str| text.parse::<KeyPrefix>().unwrap().check_uid().is_ok();
        for text in ["results/{uid}", "{uid}0", "{uid}{uid}"] {
            assert!(!is_valid(text), "{text}");
        }
        for text in ["", "results/1", "results/{uid}/", "{uid}-", "{uid}/{uid}", "{hotkey}/{uid}"] {
            assert!(is_valid(text), "{text}");
        }
    }
}
