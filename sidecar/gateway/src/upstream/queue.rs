//! The order in which calls get the endpoint's budget. The code is pure.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// After this many urgent calls in a row, one read follows. Otherwise a client could stop all reads with urgent calls.
const URGENT_IN_A_ROW_MAX: u32 = 8;

/// Maximum number of calls of one address in a lane.
const WAITING_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Lane {
    /// Submissions, and the calls that prepare them.
    Urgent,
    Read,
}

/// Two lanes, in each of which the client addresses take turns. A call leaves the queue when its owner drops it.
pub(super) struct Queue<T> {
    lanes: [VecDeque<Waiting<T>>; 2],
    urgent_in_a_row: u32,
}

struct Waiting<T> {
    address: IpAddr,
    calls: VecDeque<Weak<T>>,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        Self { lanes: Default::default(), urgent_in_a_row: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lanes.iter().all(VecDeque::is_empty)
    }

    pub(super) fn len(&self) -> usize {
        self.lanes.iter().flatten().flat_map(|waiting| &waiting.calls).filter(|call| call.strong_count() > 0).count()
    }

    /// Adds a call. A retry goes before the other calls of its address. Returns false if the address has too many.
    pub(super) fn push(&mut self, lane: Lane, address: IpAddr, call: &Arc<T>, is_retry: bool) -> bool {
        let lane = &mut self.lanes[lane as usize];
        let index = lane.iter().position(|waiting| waiting.address == address).unwrap_or_else(|| {
            lane.push_back(Waiting { address, calls: VecDeque::new() });
            lane.len() - 1
        });
        let calls = &mut lane[index].calls;
        if calls.len() >= WAITING_MAX {
            calls.retain(|call| call.strong_count() > 0);
        }
        let has_room = calls.len() < WAITING_MAX;
        if has_room {
            calls.insert(if is_retry { 0 } else { calls.len() }, Arc::downgrade(call));
        }
        has_room
    }

    /// Removes calls until `claim` accepts one. An address does not lose its turn to calls that no longer wait.
    pub(super) fn pop<R>(&mut self, claim: impl Fn(&T) -> Option<R>) -> Option<R> {
        let reads_first = self.urgent_in_a_row >= URGENT_IN_A_ROW_MAX;
        for lane in if reads_first { [Lane::Read, Lane::Urgent] } else { [Lane::Urgent, Lane::Read] } {
            while let Some(mut waiting) = self.lanes[lane as usize].pop_front() {
                let mut calls = std::iter::from_fn(|| waiting.calls.pop_front());
                let Some(claimed) = calls.find_map(|call| claim(&*call.upgrade()?)) else { continue };
                if !waiting.calls.is_empty() {
                    self.lanes[lane as usize].push_back(waiting);
                }
                self.urgent_in_a_row = match lane {
                    Lane::Urgent => self.urgent_in_a_row.saturating_add(1),
                    Lane::Read => 0,
                };
                return Some(claimed);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order in which calls leave. Each letter is a call: its address, and in upper case an urgent one.
    fn order(calls: &str) -> String {
        let calls: Vec<Arc<u8>> = calls.bytes().map(Arc::new).collect();
        let mut queue = Queue::new();
        for call in &calls {
            let lane = if call.is_ascii_uppercase() { Lane::Urgent } else { Lane::Read };
            queue.push(lane, [10, 0, 0, call.to_ascii_lowercase()].into(), call, false);
        }
        std::iter::from_fn(|| queue.pop(|call| Some(char::from(*call)))).collect()
    }

    #[test]
    fn urgent_calls_go_first_and_addresses_take_turns() {
        assert_eq!(order("aaaabbcAAB"), "ABAabcabaa");
    }

    #[test]
    fn urgent_calls_do_not_stop_all_reads() {
        assert_eq!(order("bbAAAAAAAAAA"), "AAAAAAAAbAAb");
    }

    #[test]
    fn a_full_queue_rejects_only_its_address() {
        assert_eq!(order(&("a".repeat(WAITING_MAX + 5) + "b")), "ab".to_owned() + &"a".repeat(WAITING_MAX - 1));
    }
}
