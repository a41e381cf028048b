//! Signs a hotkey's commands, and sends them to the group in batches called envelopes.
//!
//! Only one envelope is in flight at a time, and the next envelope contains the commands that arrived meanwhile.
//! Signing therefore costs little under load, and a caller's commands take effect in order.
//!
//! After a timeout, it is unknown whether the envelope took effect. The writer then sends an empty envelope with the
//! same sequence number, so that the sequence has no gap either way.
//!
//! A member can only refuse an envelope as a whole. The writer then sends each command that the member named in a
//! separate envelope, and the remaining commands together.
//!
//! An envelope that exceeds the rate limit is sent again after a pause. Revocations of leases then go first, each in
//! its own envelope, because the rate limit does not apply to them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ed25519_dalek::SigningKey;
use sidecar_store::envelope::{Certificate, Envelope, EnvelopeError, first_sequence};
use sidecar_store::{Command, KeysReply, Reply, keyspace};
use sidecar_util::{Hotkey, Sign, random};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use crate::types::error::RequestError;

/// Maximum number of commands in an envelope (a signed batch of commands).
pub(crate) const COMMANDS_MAX: usize = 256;
/// Maximum total size of the commands in an envelope, in bytes. A larger command is sent alone.
const ENVELOPE_BYTES: usize = 1024 * 1024;

/// Maximum total size of the commands that wait to be sent, in bytes. A command stays in the queue even if its caller
/// has given up.
const QUEUE_BYTES: u32 = 8 * 1024 * 1024;

/// Estimated memory of a decoded operation, excluding its keys and values, in bytes.
const STEP_BYTES: usize = 128;

/// Minimum number of commands in an envelope for the writer to count as busy. A busy writer waits briefly for more
/// commands before it sends the next envelope.
const BUSY_COMMANDS: usize = 5;
/// Maximum time that a busy writer waits for more commands.
const GATHER_MAX: Duration = Duration::from_millis(2);

/// Pause before a small envelope is sent again after "too many requests": the interval between two requests at a
/// miner's default rate.
const RATE_PAUSE: Duration = Duration::from_millis(20);
/// Number of bytes of an envelope that lengthen this pause by a millisecond. The member reads each attempt in full.
const RATE_PAUSE_BYTES: u64 = 1024;

/// Maximum number of session keys with which the writer tries to send a batch. Another process with the same hotkey can
/// invalidate a session key by certifying its own.
const KEYS_MAX: usize = 3;

/// A [`Writer`]'s connection to the Raft group: through a member in this process, or from outside the group.
#[async_trait]
pub trait Group: Send + Sync + 'static {
    /// Id of the group.
    fn id(&self) -> &str;

    /// Time limit for a command.
    fn timeout(&self) -> Duration;

    /// Returns the generation (serial number) of the hotkey's latest session key certificate, or 0 if there is none.
    async fn generation(&self, hotkey: &Hotkey) -> Result<u64, RequestError>;

    /// Executes a [`Command::Certify`] or [`Command::Envelope`]. After [`RequestError::Denied`] and
    /// [`RequestError::TooManyRequests`], an envelope must never take effect.
    async fn submit(&self, command: Command) -> Result<Reply, RequestError>;
}

/// Writes to the store with the permissions of one hotkey. Clones share the same queue and signing key.
#[derive(Clone)]
pub struct Writer {
    caller: Arc<str>,
    queue: mpsc::UnboundedSender<Waiting>,
    /// Limits the size of the queue, with one permit for each free byte.
    room: Arc<Semaphore>,
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Writer").field(&self.caller).finish()
    }
}

/// A queued command, with the channel on which its caller waits for the reply.
struct Waiting {
    command: keyspace::Command,
    /// The command's share of the queue's capacity: one permit for each byte.
    room: OwnedSemaphorePermit,
    /// Whether the command needs an envelope of its own.
    is_alone: bool,
    since: Instant,
    /// How long the command may wait for the rate limit.
    rate_wait: Duration,
    caller: oneshot::Sender<Result<KeysReply, RequestError>>,
}

impl Writer {
    /// Creates a writer, and the task that sends its commands. The task ends with the last clone of the writer.
    pub fn new(group: Arc<dyn Group>, key: Arc<dyn Sign>) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (sender, queue) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(QUEUE_BYTES as usize));
        (Self { caller: key.hotkey().to_string().into(), queue: sender, room }, WriterTask { group, key, queue }.run())
    }

    /// Name of the caller: the SS58 address of the hotkey.
    pub fn caller(&self) -> &Arc<str> {
        &self.caller
    }

    /// Executes a command. Each member verifies the signature and checks the hotkey's permissions when it applies the
    /// command.
    ///
    /// # Cancel safety
    /// A dropped command may still take effect.
    ///
    /// # Errors
    /// There was no result in time, or no signature.
    pub async fn execute(&self, command: keyspace::Command) -> Result<KeysReply, RequestError> {
        self.execute_within(command, Duration::MAX).await
    }

    /// Like [`Self::execute`], but waits for the rate limit for no longer than `rate_wait`.
    ///
    /// # Errors
    /// Those of [`Self::execute`], and [`RequestError::TooManyRequests`].
    pub async fn execute_within(
        &self,
        command: keyspace::Command,
        rate_wait: Duration,
    ) -> Result<KeysReply, RequestError> {
        let (caller, reply) = oneshot::channel();
        let since = Instant::now();
        let room = self.room.clone().acquire_many_owned(size(&command)).await.map_err(|_| RequestError::Stopped)?;
        let waiting = Waiting { command, room, is_alone: false, since, rate_wait, caller };
        self.queue.send(waiting).map_err(|_| RequestError::Stopped)?;
        reply.await.unwrap_or(Err(RequestError::Stopped))
    }
}

/// Returns the estimated memory of a command in bytes, capped at the capacity of the queue.
fn size(command: &keyspace::Command) -> u32 {
    let encoded = postcard::serialized_size(command).unwrap_or(ENVELOPE_BYTES);
    let steps = command.transaction().map_or(1, keyspace::Transaction::steps);
    u32::try_from(encoded + steps * STEP_BYTES).map_or(QUEUE_BYTES, |bytes| bytes.min(QUEUE_BYTES))
}

/// Sends the envelopes of one hotkey.
struct WriterTask {
    group: Arc<dyn Group>,
    key: Arc<dyn Sign>,
    queue: mpsc::UnboundedReceiver<Waiting>,
}

/// A session key for signing envelopes, which the hotkey has certified to the group, and the key's sequence number.
struct Session {
    key: SigningKey,
    /// Sequence number of the next envelope.
    next: u64,
    /// True if an envelope with the sequence number `next` may have taken effect, or still can.
    is_in_doubt: bool,
}

/// The reply to the commands of an envelope.
enum Sent {
    Executed(Vec<KeysReply>),
    /// Nothing has changed, because the commands at these positions would fail.
    Mixed(Vec<usize>),
}

impl WriterTask {
    async fn run(mut self) {
        let (mut session, mut waiting) = (None, Vec::new());
        // The error for commands that time out in the queue: the last envelope's error, or else a plain timeout.
        let mut delay = RequestError::TimedOut;
        while !waiting.is_empty() || self.queue.recv_many(&mut waiting, COMMANDS_MAX).await > 0 {
            // Commands that have arrived at the same time share an envelope.
            tokio::task::yield_now().await;
            let room = COMMANDS_MAX.saturating_sub(waiting.len());
            waiting.extend(std::iter::from_fn(|| self.queue.try_recv().ok()).take(room));
            // A caller that has timed out must not wait for another attempt.
            let timeout = self.group.timeout();
            for late in waiting.extract_if(.., |waiting| waiting.since.elapsed() > timeout) {
                let _ = late.caller.send(Err(delay));
            }
            let mut bytes = 0;
            let mut is_within = |waiting: &Waiting| {
                bytes += waiting.room.num_permits();
                bytes <= ENVELOPE_BYTES && !waiting.is_alone
            };
            let count = waiting.iter().take(COMMANDS_MAX).take_while(|waiting| is_within(waiting)).count();
            let count = count.max(1).min(waiting.len());
            let batch: Vec<Waiting> = waiting.drain(..count).collect();
            if batch.is_empty() {
                continue;
            }
            let start = Instant::now();
            match self.send(&mut session, &batch).await {
                Ok(Sent::Executed(replies)) => {
                    delay = RequestError::TimedOut;
                    batch.into_iter().zip(replies).for_each(|(sent, reply)| drop(sent.caller.send(Ok(reply))));
                    self.gather(&mut waiting, count, start.elapsed()).await;
                }
                Ok(Sent::Mixed(positions)) => {
                    let mark = |(position, sent)| Waiting { is_alone: positions.contains(&position), ..sent };
                    waiting.splice(..0, batch.into_iter().enumerate().map(mark));
                }
                // All commands would fail, or together they exceed a limit. Retry each in a separate envelope.
                Err(RequestError::Denied) if count > 1 => {
                    waiting.splice(..0, batch.into_iter().map(|refused| Waiting { is_alone: true, ..refused }));
                }
                Err(RequestError::TooManyRequests) => {
                    delay = RequestError::TooManyRequests;
                    self.wait_for_rate(batch, &mut waiting).await;
                }
                Err(error) => {
                    delay = error;
                    for failed in batch {
                        let _ = failed.caller.send(Err(error));
                    }
                }
            }
        }
    }

    /// Pauses after the rate limit has refused a batch, and puts it back into the queue, behind any revocations.
    async fn wait_for_rate(&mut self, batch: Vec<Waiting>, waiting: &mut Vec<Waiting>) {
        let bytes: usize = batch.iter().map(|refused| refused.room.num_permits()).sum();
        let pause = RATE_PAUSE + Duration::from_millis(bytes as u64 / RATE_PAUSE_BYTES);
        waiting.splice(..0, batch);
        waiting.extend(std::iter::from_fn(|| self.queue.try_recv().ok()));

        let is_revocation = |waiting: &Waiting| matches!(waiting.command, keyspace::Command::RevokeLease { .. });
        let is_late =
            |waiting: &Waiting| !is_revocation(waiting) && waiting.since.elapsed() + pause > waiting.rate_wait;
        for late in waiting.extract_if(.., |waiting| is_late(waiting)) {
            let _ = late.caller.send(Err(RequestError::TooManyRequests));
        }
        let revocations: Vec<Waiting> = waiting.extract_if(.., |waiting| is_revocation(waiting)).collect();
        waiting.splice(..0, revocations.into_iter().map(|revocation| Waiting { is_alone: true, ..revocation }));
        sleep(pause).await;
    }

    /// Waits briefly for the next commands from callers that have just received their replies (group commit).
    /// Otherwise, busy callers would split into two alternating batches, with twice as many signatures and flushes.
    /// `took` is the duration of the last envelope.
    async fn gather(&mut self, waiting: &mut Vec<Waiting>, replies: usize, took: Duration) {
        // Timers have a resolution of a millisecond, so a fast group would wait too long.
        if replies < BUSY_COMMANDS || took < GATHER_MAX {
            return;
        }
        let expected = COMMANDS_MAX.min(waiting.len() + self.queue.len() + replies);
        let deadline = Instant::now() + GATHER_MAX.min(took / 2);
        while waiting.len() < expected
            && let Ok(Some(next)) = timeout_at(deadline, self.queue.recv()).await
        {
            waiting.push(next);
        }
    }

    async fn send(&self, session: &mut Option<Session>, batch: &[Waiting]) -> Result<Sent, RequestError> {
        for _ in 0..KEYS_MAX {
            let current = match session {
                Some(session) => session,
                None => session.insert(self.certify().await?),
            };
            if current.is_in_doubt {
                // Either the last envelope took effect, or this empty envelope uses its number. Neither leaves a gap.
                self.submit(current, Vec::new()).await?;
            }
            if !current.is_in_doubt {
                let commands = batch.iter().map(|waiting| waiting.command.clone()).collect();
                match self.submit(current, commands).await? {
                    Reply::Envelope(Ok(replies)) => return Ok(Sent::Executed(replies)),
                    Reply::Envelope(Err(EnvelopeError::Mixed { positions })) => {
                        // Unless the batch is split, the same envelope would be sent again.
                        let is_split = batch.len() > 1 && positions.iter().any(|position| *position < batch.len());
                        return if is_split { Ok(Sent::Mixed(positions)) } else { Err(RequestError::Denied) };
                    }
                    Reply::Envelope(Err(EnvelopeError::Repeated)) => return Err(RequestError::TimedOut),
                    _ => {}
                }
            }
            *session = None;
        }
        Err(RequestError::NotSigned)
    }

    /// Sends an envelope with the session's next sequence number, and records whether that number is now used up.
    async fn submit(&self, session: &mut Session, commands: Vec<keyspace::Command>) -> Result<Reply, RequestError> {
        let envelope = Envelope::new(self.group.id(), self.key.hotkey(), &session.key, session.next, commands);
        let reply = self.group.submit(Command::Envelope(envelope)).await;
        match &reply {
            Ok(Reply::Envelope(Ok(_) | Err(EnvelopeError::Repeated))) => {
                (session.next, session.is_in_doubt) = (session.next + 1, false);
            }
            Ok(Reply::Envelope(Err(EnvelopeError::Mixed { .. })))
            | Err(RequestError::Denied | RequestError::TooManyRequests) => {}
            Ok(Reply::Envelope(Err(error))) => {
                tracing::info!(%error, "the group refused an envelope: will use a new key");
            }
            _ => session.is_in_doubt = true,
        }
        reply
    }

    /// Creates a session key, and registers it with the group in a certificate that the hotkey signs.
    async fn certify(&self) -> Result<Session, RequestError> {
        let key = SigningKey::from_bytes(&random::value());
        let (hotkey, public) = (self.key.hotkey(), key.verifying_key().to_bytes());
        let deadline = Instant::now() + self.group.timeout();
        while Instant::now() < deadline {
            let generation = self.group.generation(&hotkey).await? + 1;
            let statement = Certificate::statement(self.group.id(), generation, &public);
            let signature = self.key.sign(&statement).await.map_err(|error| {
                tracing::warn!(%error, "cannot sign the key for the store");
                RequestError::NotSigned
            })?;
            let certificate = Certificate { hotkey, key: public, generation, signature: signature.to_vec() };
            if let Reply::Envelope(Ok(_)) = self.group.submit(Command::Certify(certificate)).await? {
                return Ok(Session { key, next: first_sequence(generation), is_in_doubt: false });
            }
            // The group has no rules yet, or another process has certified a key at the same time.
            sleep(self.group.timeout() / 10).await;
        }
        Err(RequestError::NotSigned)
    }
}

#[cfg(test)]
mod tests {
    use sidecar_store::keyspace::KeyspaceError;

    use super::*;
    use crate::fake::{FakeKey, put};

    const FLUSH: Duration = Duration::from_millis(10);

    /// A group that needs the same time for each envelope.
    struct Slow;

    #[async_trait]
    impl Group for Slow {
        fn id(&self) -> &'static str {
            "test"
        }

        fn timeout(&self) -> Duration {
            Duration::from_mins(1)
        }

        async fn generation(&self, _: &Hotkey) -> Result<u64, RequestError> {
            Ok(0)
        }

        async fn submit(&self, command: Command) -> Result<Reply, RequestError> {
            sleep(FLUSH).await;
            Ok(Reply::Envelope(Ok(vec![Err(KeyspaceError::NoSpace); command.keys().len()])))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn busy_callers_wait_for_one_flush_like_a_single_caller() {
        let (writer, sending) = Writer::new(Arc::new(Slow), FakeKey::new(1));
        tokio::spawn(sending);
        let time_of_last_put = async |caller| {
            let mut start = Instant::now();
            for pause_ms in [caller, 1, 1, 1, 1, 1] {
                sleep(Duration::from_millis(pause_ms)).await;
                start = Instant::now();
                let _ = writer.execute(put("a", "")).await.unwrap();
            }
            start.elapsed()
        };
        for callers in [1, 20] {
            let times = futures::future::join_all((0..callers).map(&time_of_last_put)).await;
            assert!(times.iter().all(|time| *time <= FLUSH + GATHER_MAX), "{times:?}");
        }
    }
}
