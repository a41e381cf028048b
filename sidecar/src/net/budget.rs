//! Shares a limited resource, such as memory, between clients. Each client can only reserve part of it, so that there
//! is room for the others.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::client::Origin;

/// A limited amount of a resource, such as memory, that is shared between clients.
#[derive(Debug)]
pub(crate) struct Budget {
    total: usize,
    used: Mutex<HashMap<Origin, usize>>,
}

/// A reservation of part of a budget, which is released when this value is dropped.
#[derive(Debug)]
pub(crate) struct Reserved {
    budget: Arc<Budget>,
    origins: Vec<Origin>,
    amount: usize,
}

impl Budget {
    pub(crate) fn new(total: usize) -> Arc<Self> {
        Arc::new(Self { total, used: Mutex::default() })
    }

    /// Returns the maximum amount that the clients in `origin` may reserve together.
    pub(crate) fn limit(&self, origin: Origin) -> usize {
        match origin {
            Origin::All => self.total,
            Origin::Anonymous => self.total / 4 * 3,
            Origin::Container(_) => self.total / 2,
            Origin::Address(_) | Origin::Hotkey(_) => self.total / 4,
        }
    }

    /// Creates an empty reservation for `origins`, which can be grown later.
    pub(crate) fn open(self: &Arc<Self>, origins: Vec<Origin>) -> Reserved {
        Reserved { budget: self.clone(), origins, amount: 0 }
    }

    /// Reserves an amount. Returns `None` if a limit is reached.
    pub(crate) fn reserve(self: &Arc<Self>, origins: Vec<Origin>, amount: usize) -> Option<Reserved> {
        let mut reserved = self.open(origins);
        reserved.grow(amount).then_some(reserved)
    }
}

impl Reserved {
    /// Grows the reservation to a total of `amount`. Returns `false` and changes nothing if a limit would be exceeded.
    pub(crate) fn grow(&mut self, amount: usize) -> bool {
        let more = amount.saturating_sub(self.amount);
        if more == 0 {
            return true;
        }
        let mut used = self.budget.used.lock();
        let has_room = |origin: &Origin| {
            used.get(origin).copied().unwrap_or_default().saturating_add(more) <= self.budget.limit(*origin)
        };
        if !self.origins.iter().all(has_room) {
            return false;
        }
        for origin in &self.origins {
            *used.entry(*origin).or_default() += more;
        }
        self.amount = amount;
        true
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let mut used = self.budget.used.lock();
        for origin in &self.origins {
            if let Some(left) = used.get_mut(origin) {
                *left -= self.amount;
                if *left == 0 {
                    used.remove(origin);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn anonymous(id: u8) -> Vec<Origin> {
        vec![Origin::All, Origin::Anonymous, Origin::Address([10, 0, 0, id].into())]
    }

    #[test]
    fn anonymous_clients_leave_room_for_the_pod() {
        let budget = Budget::new(8);
        let mut held: Vec<Reserved> = (0..9).filter_map(|id| budget.reserve(anonymous(id / 3), 1)).collect();
        assert_eq!(held.len(), 6, "two for each address, and six for all");
        assert!(budget.reserve(anonymous(9), 1).is_none());
        let pod = |id| vec![Origin::All, Origin::Container(id)];
        held.extend(budget.reserve(pod(1), 2));
        assert_eq!(held.len(), 7);
        held.clear();
        assert!(budget.reserve(pod(1), 5).is_none(), "the other container needs room too");
        let both = [budget.reserve(pod(1), 4), budget.reserve(pod(2), 4)];
        assert!(both.iter().all(Option::is_some));
        drop(both);
        assert!(budget.used.lock().is_empty());
    }
}
