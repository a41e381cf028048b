//! Tracks each client's recent call rate to the endpoint, so that `kubectl mycelium status` can show it without
//! Prometheus.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tokio::time::Instant;

/// Time constant of the moving average, long enough to span the pauses of a client that reads in bursts.
const WINDOW_S: f64 = 300.0;

/// Minimum rate, in calls per second, at which a client is still tracked. A single call decays to this rate in six
/// minutes.
const RATE_MIN: f64 = 0.001;

/// Maximum number of tracked clients, because each client adds a time series to the metrics.
const CLIENTS_MAX: usize = 256;

/// The call rate of each address as of its last call, and the time of that call.
#[derive(Default)]
pub(crate) struct ClientRates(BTreeMap<IpAddr, (f64, Instant)>);

impl ClientRates {
    pub(crate) fn record(&mut self, address: IpAddr) {
        let address = address.to_canonical();
        let before = self.0.remove(&address);
        if before.is_none() {
            self.0.retain(|_, last| decayed(*last) >= RATE_MIN);
        }
        if self.0.len() < CLIENTS_MAX {
            self.0.insert(address, (before.map_or(0.0, decayed) + 1.0 / WINDOW_S, Instant::now()));
        }
    }

    /// Returns each client's current rate in calls per second.
    pub(super) fn current(&self) -> Vec<(IpAddr, f64)> {
        self.0.iter().map(|(address, last)| (*address, decayed(*last))).filter(|(_, rate)| *rate >= RATE_MIN).collect()
    }
}

fn decayed((rate, at): (f64, Instant)) -> f64 {
    rate * (-at.elapsed().as_secs_f64() / WINDOW_S).exp()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn steady_client_has_its_rate_and_a_silent_one_disappears() {
        let (mut rates, steady) = (ClientRates::default(), IpAddr::from([10, 0, 0, 1]));
        rates.record([10, 0, 0, 2].into());
        for _ in 0..1000 {
            rates.record("::ffff:10.0.0.1".parse().unwrap());
            tokio::time::advance(std::time::Duration::from_secs(2)).await;
        }
        assert!(matches!(rates.current()[..], [(address, rate)] if address == steady && (rate - 0.5).abs() < 0.01));
    }
}
