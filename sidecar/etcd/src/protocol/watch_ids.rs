//! Assigns ids to the watches of a stream.

/// Generates watch ids, counting up from 0 as etcd does. Ids are not reused, because a client that cancels a watch
/// twice would cancel a newer watch with the same id.
#[derive(Debug, Default)]
pub(crate) struct WatchIds {
    next: i64,
}

impl WatchIds {
    /// Returns a new watch id, skipping the ids that the client has chosen itself.
    pub(crate) fn next(&mut self, is_in_use: impl Fn(i64) -> bool) -> i64 {
        while is_in_use(self.next) {
            self.next += 1;
        }
        self.next += 1;
        self.next - 1
    }
}
