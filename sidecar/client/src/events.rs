//! Server-sent events.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use crate::ClientError;
use crate::connection::Exchange;

/// How long an event stream may be silent before it times out. The sidecar sends a heartbeat every 15 seconds.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// Maximum size of an event. A snapshot of a full subnet has about 300 kB.
const EVENT_BYTES_MAX: usize = 16 << 20;

/// An event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Type of the event.
    pub name: String,
    /// JSON text.
    pub data: String,
}

/// Stream of events.
pub struct Events {
    exchange: Exchange,
    body: Incoming,
    received: Vec<u8>,
}

impl Events {
    pub(crate) fn new(exchange: Exchange, body: Incoming) -> Self {
        Self { exchange, body, received: Vec::new() }
    }

    /// Returns the next event, or `None` if the sidecar has ended the stream.
    ///
    /// # Errors
    /// The connection has failed, or no heartbeat arrived.
    ///
    /// # Cancel safety
    /// A dropped future loses no event.
    pub async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        loop {
            if let Some(end) = self.received.windows(2).position(|pair| pair == b"\n\n") {
                let frame: Vec<u8> = self.received.drain(..end + 2).collect();
                // Comments, such as heartbeats, have no data.
                if let Some(event) = parse(&String::from_utf8_lossy(&frame)) {
                    return Ok(Some(event));
                }
                continue;
            }
            if self.received.len() > EVENT_BYTES_MAX {
                return Err(ClientError::Decode {
                    address: self.exchange.address().clone(),
                    cause: format!("an event exceeds {EVENT_BYTES_MAX} bytes"),
                });
            }
            let frame = tokio::time::timeout(SILENCE_MAX, self.exchange.run(self.body.frame())).await;
            let frame = frame.map_err(|_| ClientError::Timeout {
                address: self.exchange.address().clone(),
                path: "/v1/watch".to_owned(),
                after: SILENCE_MAX,
            })?;
            match frame {
                None => return Ok(None),
                Some(Err(cause)) => return Err(self.exchange.broken(&cause)),
                Some(Ok(frame)) => self.received.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            }
        }
    }
}

fn parse(frame: &str) -> Option<Event> {
    let field = |name| frame.lines().find_map(|line| line.strip_prefix(name)).map(|text: &str| text.trim_start());
    let data = field("data:")?.to_owned();
    Some(Event { name: field("event:").unwrap_or_default().to_owned(), data })
}
