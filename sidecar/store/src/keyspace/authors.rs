//! Lists the keys of a range with the verified authors of their values, one page at a time.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sidecar_util::Hotkey;
use sidecar_util::proof::{AuthorsBody, KeyAuthor};

use super::history::Version;
use super::{Key, KeyRange, Keyspace};

/// The size at which a page ends, counting each key with [`ROW_BYTES`].
const PAGE_BYTES: usize = 1 << 20;
/// What a key takes in the response beside its name.
const ROW_BYTES: usize = 128;
/// Maximum length of the start of the next page, which has to fit into a URL. A page does not end between two keys that
/// have a longer prefix in common.
const START_BYTES_MAX: usize = 1024;

/// Keys whose authors have yet to be verified. It shares their values with the keyspace, and needs no lock.
#[derive(Debug, Default)]
pub struct AuthorsPage {
    keys: Vec<(Key, Version)>,
    next: Option<Vec<u8>>,
}

impl Keyspace {
    /// Returns the page of `range` that begins at the key `start`, or after it.
    pub fn authors(&self, range: &KeyRange, start: &[u8]) -> AuthorsPage {
        let (first, end) = range.clone().into_parts();
        let (mut page, mut bytes) = (AuthorsPage::default(), 0);
        for (key, version) in self.existing(&KeyRange::new(start.max(&first), end), 0) {
            if let Some((last, _)) = page.keys.last().filter(|_| bytes >= PAGE_BYTES) {
                let common = last.iter().zip(key.iter()).take_while(|(one, other)| one == other).count();
                if common < START_BYTES_MAX {
                    page.next = Some(key[..=common].to_vec());
                    break;
                }
            }
            bytes += key.len() + ROW_BYTES;
            page.keys.push((key.clone(), version.clone()));
        }
        page
    }
}

impl AuthorsPage {
    /// Verifies the proof of each value. This hashes all values, and can therefore take a while.
    pub fn verify(self) -> AuthorsBody {
        // An address takes longer to compute than a proof takes to verify.
        let mut addresses = BTreeMap::new();
        let mut address = |hotkey: Hotkey| addresses.entry(hotkey).or_insert_with(|| hotkey.to_string()).clone();
        let verify = |(key, version): (Key, Version)| KeyAuthor {
            key: BASE64_STANDARD.encode(&key),
            revision: version.mod_revision,
            size: version.value.len(),
            hotkey: version.proof.and_then(|step| step.author(&key, &version.value)).map(&mut address),
        };
        AuthorsBody { keys: self.keys.into_iter().map(verify).collect(), next: self.next.map(hex::encode) }
    }
}
