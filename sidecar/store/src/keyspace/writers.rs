//! Tracks the callers that have written keys, and how much each stores. A key counts against the caller that set its
//! current value.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;

use sidecar_util::access::StoreLimits;

use super::wide;

/// The number that identifies a caller in [`Writers`]. 0 stands for the store itself, which has no limits.
pub(super) type Writer = u32;

/// The number and total size of the keys that a caller stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Number of keys.
    pub keys: u64,
    /// Total size of the keys' names and values, in bytes.
    pub bytes: u64,
}

impl Usage {
    pub(super) fn of(key: &[u8], value: &[u8]) -> Self {
        Self { keys: 1, bytes: wide(key.len() + value.len()) }
    }

    /// Returns the quota that these limits give.
    pub(crate) fn quota(limits: StoreLimits) -> Self {
        Self { keys: limits.keys.unwrap_or(u64::MAX), bytes: limits.bytes.unwrap_or(u64::MAX) }
    }

    pub(crate) fn fits_in(self, other: Self) -> bool {
        self.keys <= other.keys && self.bytes <= other.bytes
    }

    pub(crate) fn saturating_sub(self, other: Self) -> Self {
        Self { keys: self.keys.saturating_sub(other.keys), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }
}

/// The caller that issues a command, with its storage quota.
#[derive(Debug, Clone, Copy)]
pub struct Author<'a> {
    /// Name of the caller.
    pub name: &'a str,
    /// Maximum number and total size of the keys that the caller may store.
    pub quota: Usage,
}

/// Prefix of the placeholder name that marks an unused slot in the list of writers. No caller has such a name, so
/// snapshots need no separate list of unused slots.
const FREE: &str = "#";

/// The callers that have written keys, with their usage. Key versions refer to a caller by its number in this list. A
/// new caller reuses a freed number if there is one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Writers {
    all: Vec<(Arc<str>, Usage)>,
    by_name: BTreeMap<Arc<str>, Writer>,
}

impl Writers {
    /// Returns a caller's writer number, and assigns one if this is the caller's first write.
    pub(super) fn number(&mut self, name: &str) -> Writer {
        if let Some(number) = self.by_name.get(name) {
            return *number;
        }
        let first = self.by_name.first_key_value().filter(|(first, _)| first.starts_with(FREE));
        if let Some(number) = first.map(|(_, number)| *number) {
            self.rename(number, name.into());
            return number;
        }
        self.push(name)
    }

    /// Appends a caller to the list, and returns its new writer number.
    pub(super) fn push(&mut self, name: &str) -> Writer {
        let name: Arc<str> = name.into();
        self.all.push((name.clone(), Usage::default()));
        let number = Writer::try_from(self.all.len()).expect("each caller needs a registration on the chain");
        self.by_name.insert(name, number);
        number
    }

    /// Frees the writer number of a caller without keys. Old versions may still refer to the number, but they do not
    /// count towards any caller's usage.
    pub(super) fn release(&mut self, name: &str) {
        let number = self.find(name);
        if self.usage(name).keys == 0 {
            self.rename(number, format!("{FREE}{number}").into());
        }
    }

    fn rename(&mut self, number: Writer, name: Arc<str>) {
        let Some((current, _)) = index(number).and_then(|index| self.all.get_mut(index)) else { return };
        self.by_name.remove(&std::mem::replace(current, name.clone()));
        self.by_name.insert(name, number);
    }

    /// Returns the names of the callers, without the placeholders of freed numbers.
    pub(super) fn callers(&self) -> impl Iterator<Item = &str> {
        self.names().filter(|name| !name.starts_with(FREE))
    }

    pub(super) fn find(&self, name: &str) -> Writer {
        self.by_name.get(name).copied().unwrap_or(0)
    }

    pub(super) fn usage(&self, name: &str) -> Usage {
        self.get(self.find(name)).map_or_default(|(_, usage)| *usage)
    }

    pub(super) fn name(&self, writer: Writer) -> Option<Arc<str>> {
        self.get(writer).map(|(name, _)| name.clone())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(|(name, _)| &**name)
    }

    pub(super) fn usages(&self) -> impl Iterator<Item = (&str, Usage)> {
        self.all.iter().map(|(name, usage)| (&**name, *usage))
    }

    pub(super) fn add(&mut self, writer: Writer, added: Usage) {
        if let Some(usage) = self.get_mut(writer) {
            *usage += added;
        }
    }

    pub(super) fn remove(&mut self, writer: Writer, removed: Usage) {
        if let Some(usage) = self.get_mut(writer) {
            usage.keys -= removed.keys;
            usage.bytes -= removed.bytes;
        }
    }

    fn get(&self, writer: Writer) -> Option<&(Arc<str>, Usage)> {
        self.all.get(index(writer)?)
    }

    fn get_mut(&mut self, writer: Writer) -> Option<&mut Usage> {
        self.all.get_mut(index(writer)?).map(|(_, usage)| usage)
    }
}

fn index(writer: Writer) -> Option<usize> {
    usize::try_from(writer).ok()?.checked_sub(1)
}
