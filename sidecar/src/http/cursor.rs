//! Deprecated pagination for `GET /v1/nodes`. All pages of a list show the same block and the same registry state.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::Problem;
use super::recent::NodeListing;

/// Maximum number of node listings that are kept for cursors to refer to. Each listing keeps a metagraph in memory.
const LISTINGS_MAX: usize = 8;

/// Length of each of the two hashes in a cursor, in hex digits.
const HASH_DIGITS: usize = 48;

/// The start of a page. As text, a cursor has 112 hex digits.
#[derive(Debug)]
pub(super) struct Cursor {
    /// Hash of the listing's `ETag`.
    listing: String,
    /// Hash of the filters and the order.
    pub(super) selection: String,
    /// Number of nodes on the earlier pages.
    pub(super) offset: usize,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (listing, rest) = text.split_at_checked(HASH_DIGITS)?;
        let (selection, offset) = rest.split_at_checked(HASH_DIGITS)?;
        let offset = usize::from_str_radix(offset, 16).ok()?;
        Some(Self { listing: listing.to_owned(), selection: selection.to_owned(), offset })
    }
}

pub(super) fn hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..HASH_DIGITS / 2])
}

/// The most recent node listings for which a client was given a pagination cursor.
#[derive(Default)]
pub(super) struct Pages(Mutex<VecDeque<(String, Arc<NodeListing>)>>);

impl Pages {
    /// Keeps a listing, and returns the cursor of its page at `offset`.
    pub(super) fn cursor(&self, listing: &Arc<NodeListing>, selection: &str, offset: usize) -> String {
        let id = hash(&listing.etag());
        let mut listings = self.0.lock();
        listings.retain(|(other, _)| *other != id);
        listings.push_front((id.clone(), listing.clone()));
        listings.truncate(LISTINGS_MAX);
        format!("{id}{selection}{offset:016x}")
    }

    pub(super) fn listing(&self, cursor: &Cursor) -> Result<Arc<NodeListing>, Problem> {
        let listings = self.0.lock();
        let found = listings.iter().find(|(id, _)| *id == cursor.listing);
        found.map(|(_, listing)| listing.clone()).ok_or(Problem::CursorExpired)
    }
}
