//! The kinds of clients that a store can have, and the users of a standalone store.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use sidecar_consensus::Writer;
use sidecar_store::access::{AccessTable, Standing, built_in, built_in_limits};
use sidecar_util::access::{Binding, Denial, Grantee, LimitRule, StoreRole, check_caller};
use sidecar_util::{Tao, ValueError, random};

/// The users of a standalone store, and the rules in addition to the built-in ones.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessRules {
    users: BTreeMap<String, UserRule>,
    #[serde(default)]
    bindings: Vec<Binding>,
    #[serde(default)]
    deny: Vec<Denial>,
    #[serde(default)]
    limits: Vec<LimitRule>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct UserRule {
    role: StoreRole,
    /// SHA-256 of the user's password in hexadecimal, as `sha256sum` prints it.
    password_sha256: String,
}

impl AccessRules {
    /// Builds the access table from the users' roles and rules.
    ///
    /// # Errors
    /// The name of a user is invalid, or a rule is for an unknown user.
    pub fn table(&self) -> Result<AccessTable, ValueError> {
        self.users.keys().try_for_each(|name| check_caller(name))?;
        let (bindings, denials) = (self.bindings.iter().map(|rule| &rule.to), self.deny.iter().map(|rule| &rule.to));
        for grantee in bindings.chain(denials).chain(self.limits.iter().map(|rule| &rule.to)) {
            match grantee {
                Grantee::Caller(name) if !self.users.contains_key(name) => {
                    return Err(ValueError::new("to", name, "is neither a role nor a user: add it to `users`"));
                }
                Grantee::OwnValidators => {
                    return Err(ValueError::new("to", grantee, "needs a Network: use the role `validator`"));
                }
                _ => {}
            }
        }
        let standing = |user: &UserRule| Standing { role: user.role, uid: None, stake: Tao::default() };
        Ok(AccessTable {
            block: 0,
            group: None,
            minimum_stake: Tao::default(),
            bindings: built_in().into_iter().chain(self.bindings.iter().cloned()).collect(),
            deny: self.deny.clone(),
            limits: self.limits.iter().cloned().chain(built_in_limits()).collect(),
            callers: self.users.iter().map(|(name, user)| (name.clone(), standing(user))).collect(),
        })
    }
}

/// How a store identifies its clients.
#[derive(Debug)]
pub enum Clients {
    /// Clients are not identified, and anyone who can connect has full access.
    Unknown,
    /// All clients have the permissions of the hotkey that signs their changes.
    Hotkey(Writer),
    /// Each client has a name and a password.
    Users(Users),
    /// Each connection belongs to a hotkey outside the group. Clients sign their changes themselves.
    Outside,
}

/// All users of a standalone store.
#[derive(Debug)]
pub struct Users {
    pub(crate) table: AccessTable,
    by_name: BTreeMap<String, User>,
    pub(crate) by_token: BTreeMap<String, Arc<str>>,
}

#[derive(Debug)]
struct User {
    password_sha256: String,
    /// The user's authentication token, which is valid until the store stops. It is reused for every login, because Go
    /// clients authenticate again before each stream.
    token: String,
}

impl Users {
    /// Validates the rules, and creates the users with a random token each.
    ///
    /// # Errors
    /// The same as for [`AccessRules::table`].
    pub fn new(rules: AccessRules) -> Result<Self, ValueError> {
        let mut users = Self { table: rules.table()?, by_name: BTreeMap::new(), by_token: BTreeMap::new() };
        for (name, UserRule { password_sha256, .. }) in rules.users {
            let token = format!("{:032x}", random::value::<u128>());
            users.by_token.insert(token.clone(), name.as_str().into());
            users.by_name.insert(name, User { password_sha256: password_sha256.to_ascii_lowercase(), token });
        }
        Ok(users)
    }

    pub(crate) fn authenticate(&self, name: &str, password: &str) -> Option<&str> {
        let hash = hex::encode(Sha256::digest(password));
        self.by_name.get(name).filter(|user| user.password_sha256 == hash).map(|user| &*user.token)
    }
}

/// The name of the user or hotkey that sent a request. `None` is a caller with full access.
pub(crate) type Caller = Option<Arc<str>>;
