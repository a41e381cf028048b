//! Decides when the leader sends its next append request to a member.
//!
//! After each commit, openraft announces the commit with an empty append. By default, the next entries would wait for
//! the reply to that announcement, which costs a busy client a second round trip for every write. This module sends
//! them without waiting.
//!
//! An announcement refers only to entries that the member has confirmed, so later entries may safely overtake it.
//! Requests with entries are still sent one at a time. The transport therefore does not have to preserve order, and all
//! entries that arrive during a round trip are sent in one request.

use futures::stream::{self, FuturesOrdered};
use futures::{Stream, StreamExt as _};

use crate::types::type_config::{AppendRequest, AppendResult};

/// Maximum number of calls in flight: one append without entries (an announcement), and the request after it.
const OPEN_CALLS_MAX: usize = 2;

struct Appends<S, F, C: Future> {
    requests: stream::Fuse<S>,
    send: F,
    calls: FuturesOrdered<C>,
    /// Whether the most recently sent request contains log entries.
    has_open_entries: bool,
}

/// Sends the requests, and returns their replies in the same order. The stream ends after the first failure.
pub(crate) fn send_all<C, E>(
    requests: impl Stream<Item = AppendRequest> + Unpin,
    send: impl Fn(AppendRequest) -> C,
) -> impl Stream<Item = C::Output>
where
    C: Future<Output = Result<AppendResult, E>>,
{
    let appends = Appends { requests: requests.fuse(), send, calls: FuturesOrdered::new(), has_open_entries: false };
    stream::unfold(Some(appends), |appends| async {
        let mut appends = appends?;
        let reply = appends.next_reply().await?;
        let is_confirmed = matches!(reply, Ok(Ok(_)));
        Some((reply, is_confirmed.then_some(appends)))
    })
}

impl<S, F, C> Appends<S, F, C>
where
    S: Stream<Item = AppendRequest> + Unpin,
    F: Fn(AppendRequest) -> C,
    C: Future,
{
    async fn next_reply(&mut self) -> Option<C::Output> {
        loop {
            let may_send = self.calls.is_empty() || (!self.has_open_entries && self.calls.len() < OPEN_CALLS_MAX);
            tokio::select! {
                biased;
                Some(reply) = self.calls.next() => return Some(reply),
                Some(request) = self.requests.next(), if may_send => {
                    self.has_open_entries = !request.entries.is_empty();
                    self.calls.push_back((self.send)(request));
                }
                else => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::EntryPayload;
    use parking_lot::Mutex;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::types::type_config::{Entry, LeaderId, LogId, Vote};

    /// Sends one request for each letter: `e` has entries, `a` is an announcement, and `x` is one that fails. A round trip
    /// takes a second. Returns the second at which each request has left, and whether each reply was a success.
    async fn send(letters: &str) -> (Vec<u64>, Vec<bool>) {
        let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index: 1 };
        let requests = letters.chars().map(|letter| AppendRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            leader_commit: (letter != 'x').then_some(log_id),
            entries: Vec::from_iter((letter == 'e').then_some(Entry { log_id, payload: EntryPayload::Blank })),
        });
        let (start, departures) = (Instant::now(), &Mutex::new(Vec::new()));
        let call = |request: AppendRequest| async move {
            departures.lock().push(start.elapsed().as_secs());
            sleep(Duration::from_secs(1)).await;
            request.leader_commit.map(|_| Ok(None)).ok_or("unreachable")
        };
        let replies = send_all(stream::iter(requests), call).map(|reply| reply.is_ok()).collect().await;
        (departures.lock().clone(), replies)
    }

    #[tokio::test(start_paused = true)]
    async fn entries_wait_for_earlier_entries_but_not_for_an_announcement() {
        assert_eq!(send("eaeaee").await, (vec![0, 1, 1, 2, 2, 3], vec![true; 6]));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_counts_after_a_failure() {
        assert_eq!(send("exee").await, (vec![0, 1, 1], vec![true, false]));
    }
}
