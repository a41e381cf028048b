//! Decides the order in which calls may use the endpoint's budget. This module does no I/O.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// After this many consecutive urgent calls, one read is served. Otherwise a client could starve all reads with urgent
/// calls.
const URGENT_IN_A_ROW_MAX: u32 = 8;

/// Maximum number of queued calls per client address, counted separately for urgent calls and ordinary reads.
const WAITING_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Lane {
    /// Submissions, and the calls that prepare them.
    Urgent,
    Read,
}

pub(super) trait Call {
    /// Returns whether the call is waiting to be sent. Returns `false` while the call is in flight, is paused, or has
    /// no client.
    fn is_waiting(&self) -> bool;

    /// Returns whether the call is waiting and its client is about to give up. Such calls may skip the queue, but only
    /// for every second read that is served.
    fn is_overdue(&self) -> bool;
}

/// A queue with two lanes, each of which serves the client addresses round-robin. A call keeps its place until its
/// owner drops it, even while it is not waiting.
pub(super) struct Queue<T> {
    lanes: [VecDeque<Line<T>>; 2],
    urgent_in_a_row: u32,
    last_read_was_overdue: bool,
}

/// The queued calls from one address.
struct Line<T> {
    address: IpAddr,
    calls: VecDeque<Weak<T>>,
}

fn waiting<T: Call>(call: &Weak<T>) -> Option<Arc<T>> {
    call.upgrade().filter(|call| call.is_waiting())
}

impl<T: Call> Queue<T> {
    pub(super) fn new() -> Self {
        Self { lanes: Default::default(), urgent_in_a_row: 0, last_read_was_overdue: false }
    }

    /// Returns the number of waiting calls.
    pub(super) fn len(&self) -> usize {
        self.lanes.iter().flatten().flat_map(|line| &line.calls).filter_map(waiting).count()
    }

    /// Adds a call behind the other calls from its address. A call that is already queued stays where it is if
    /// `keeps_place` is set. Returns `false` if the address has too many calls.
    pub(super) fn push(&mut self, lane: Lane, address: IpAddr, call: &Arc<T>, keeps_place: bool) -> bool {
        let lane = &mut self.lanes[lane as usize];
        let index = lane.iter().position(|line| line.address == address).unwrap_or_else(|| {
            lane.push_back(Line { address, calls: VecDeque::new() });
            lane.len() - 1
        });
        let (calls, call) = (&mut lane[index].calls, Arc::downgrade(call));
        if let Some(place) = calls.iter().position(|other| other.ptr_eq(&call)) {
            if keeps_place {
                return true;
            }
            calls.remove(place);
        }
        if calls.len() >= WAITING_MAX {
            calls.retain(|call| waiting(call).is_some());
        }
        let has_room = calls.len() < WAITING_MAX;
        if has_room {
            calls.push_back(call);
        }
        has_room
    }

    /// Returns whether the next call is urgent or an ordinary read, or `None` if no call is waiting.
    pub(super) fn next_lane(&self) -> Option<Lane> {
        self.find().map(|(lane, ..)| lane)
    }

    /// Returns the next call and moves its address to the back of the lane, unless the call is overdue and skips the
    /// queue.
    pub(super) fn next(&mut self) -> Option<Arc<T>> {
        for lane in &mut self.lanes {
            lane.retain_mut(|line| {
                line.calls.retain(|call| call.strong_count() > 0);
                !line.calls.is_empty()
            });
        }
        let (lane, index, call) = self.find()?;
        match lane {
            Lane::Urgent => self.urgent_in_a_row = self.urgent_in_a_row.saturating_add(1),
            Lane::Read => {
                self.urgent_in_a_row = 0;
                let overdue = if self.last_read_was_overdue { None } else { self.find_overdue() };
                self.last_read_was_overdue = overdue.is_some();
                if overdue.is_some() {
                    return overdue;
                }
            }
        }
        let served = self.lanes[lane as usize].remove(index)?;
        self.lanes[lane as usize].push_back(served);
        Some(call)
    }

    fn find_overdue(&self) -> Option<Arc<T>> {
        let reads = self.lanes[Lane::Read as usize].iter().flat_map(|line| &line.calls);
        reads.filter_map(Weak::upgrade).find(|call| call.is_overdue())
    }

    fn find(&self) -> Option<(Lane, usize, Arc<T>)> {
        let reads_first = self.urgent_in_a_row >= URGENT_IN_A_ROW_MAX;
        for lane in if reads_first { [Lane::Read, Lane::Urgent] } else { [Lane::Urgent, Lane::Read] } {
            for (index, line) in self.lanes[lane as usize].iter().enumerate() {
                if let Some(call) = line.calls.iter().find_map(waiting) {
                    return Some((lane, index, call));
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    /// A test call whose letter identifies its address. An upper-case letter is urgent, and `z` is overdue.
    struct Letter(u8, AtomicBool);

    impl Call for Letter {
        fn is_waiting(&self) -> bool {
            self.1.load(Relaxed)
        }

        fn is_overdue(&self) -> bool {
            self.is_waiting() && self.0 == b'z'
        }
    }

    fn push(queue: &mut Queue<Letter>, call: &Arc<Letter>, keeps_place: bool) {
        let lane = if call.0.is_ascii_uppercase() { Lane::Urgent } else { Lane::Read };
        call.1.store(true, Relaxed);
        queue.push(lane, [10, 0, 0, call.0.to_ascii_lowercase()].into(), call, keeps_place);
    }

    fn queue_of(letters: &str) -> (Queue<Letter>, Vec<Arc<Letter>>) {
        let calls: Vec<_> = letters.bytes().map(|letter| Arc::new(Letter(letter, AtomicBool::new(true)))).collect();
        let mut queue = Queue::new();
        for call in &calls {
            push(&mut queue, call, true);
        }
        (queue, calls)
    }

    fn serve(queue: &mut Queue<Letter>) -> Option<Arc<Letter>> {
        queue.next().inspect(|call| call.1.store(false, Relaxed))
    }

    /// Returns the order in which the calls are served.
    fn order(letters: &str) -> String {
        let (mut queue, _calls) = queue_of(letters);
        std::iter::from_fn(|| serve(&mut queue)).map(|call| char::from(call.0)).collect()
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
    fn overdue_reads_overtake_reads_but_do_not_stop_them() {
        assert_eq!(order("abcdzzA"), "Azazbcd");
    }

    #[test]
    fn a_full_queue_rejects_only_its_address() {
        assert_eq!(order(&("a".repeat(WAITING_MAX + 5) + "b")), "ab".to_owned() + &"a".repeat(WAITING_MAX - 1));
    }

    #[test]
    fn a_call_that_misses_its_turn_is_next_when_it_returns() {
        let (mut queue, calls) = queue_of("abcd");
        calls[0].1.store(false, Relaxed);
        assert_eq!(serve(&mut queue).unwrap().0, b'b');
        push(&mut queue, &calls[0], true);
        assert_eq!(serve(&mut queue).unwrap().0, b'a');
    }

    #[test]
    fn a_repeated_call_stays_first_in_its_address_unless_it_gives_up_its_place() {
        for (keeps_place, next) in [(true, 0), (false, 1)] {
            let (mut queue, calls) = queue_of("aa");
            serve(&mut queue);
            push(&mut queue, &calls[0], keeps_place);
            assert!(Arc::ptr_eq(&serve(&mut queue).unwrap(), &calls[next]));
        }
    }
}
