//! Follows the chain for the signer: finds foreign signers, and the block after which an earlier lease holder's extrinsics expire.
//!
//! Only the nonce of the account proves a foreign signer. The chain and delegates also change weights.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use super::{Moment, NonceSample, Refusal, Signer, Standing, Verdict};

/// Blocks between two reads of the account's nonce while the neuron does not change. Each read needs a few calls.
const NONCE_BLOCKS: u64 = 8;

impl Signer {
    /// Compares the account's nonce with the extrinsics of this process, as soon as the state of the lease is known.
    pub(super) async fn watch_chain(&self, stop: CancellationToken) {
        let (mut views, mut heard) = (self.chain.watch(), self.lease.listen());
        // Block of the last read, and the neuron's last update and axon at that time.
        let mut last = None;
        loop {
            heard.borrow_and_update();
            self.accept_configured();
            let view = views.borrow_and_update().clone();
            let standing = self.lease.standing();
            if let (Some(metagraph), Some(standing)) = (&view.metagraph, standing) {
                let block = metagraph.block;
                // The time of this view is unknown, so it cannot set the fence.
                let unknown = Moment { boot: Duration::ZERO, wall: Duration::ZERO };
                self.lease.record_head(unknown, block, block);
                if self.lease.needs_head()
                    && let Err(cause) = self.refresh_head(self.best_block()).await
                {
                    warn!(%cause, "cannot check the extrinsics of the previous signer yet");
                }
                // These are no proof, but most foreign extrinsics change one of them.
                let neuron = metagraph.by_hotkey(&self.hotkey());
                let traces = neuron.map(|own| (own.last_update, own.axon.as_ref().map(|axon| axon.block)));
                let is_calm =
                    last.is_some_and(|(at, before)| (at..at + NONCE_BLOCKS).contains(&block) && before == traces);
                if !is_calm || matches!(self.foreign.lock().verdict(), Verdict::Unchecked | Verdict::Watching { .. }) {
                    match self.read_nonce(block).await {
                        Ok(sample) => {
                            last = Some((block, traces));
                            self.check_nonce(sample, standing);
                        }
                        Err(error) if last.is_none() => warn!(%error, "cannot read the nonce of the account yet"),
                        Err(_) => {}
                    }
                }
            }
            let known = standing.is_some();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = views.changed() => if changed.is_err() {
                    return;
                },
                _ = heard.changed(), if !known => {}
            }
        }
    }

    fn check_nonce(&self, sample: NonceSample, standing: Standing) {
        let (found, memory, has_changed) = {
            let mut foreign = self.foreign.lock();
            let before = foreign.memory().clone();
            let found = foreign.observe(sample, standing);
            (found, foreign.memory().clone(), before != *foreign.memory())
        };
        if let Some(finding) = found {
            error!(block = finding.block, %finding, "another process signs with this hotkey: this sidecar has stopped signing");
        }
        let has_failed = self.write_error.lock().is_some();
        if (has_changed || has_failed)
            && let Err(cause) = self.keep(&memory)
            && !has_failed
        {
            warn!(%cause, "cannot write the signer state");
        }
    }

    /// Reads the last final block from the chain, not from a cache. `best` is the best block, or 0.
    pub(super) async fn refresh_head(&self, best: impl Future<Output = u64>) -> Result<u64, Refusal> {
        let asked = self.lease.now();
        let best = best.await;
        let view = self.chain.refresh().await.map_err(|problem| Refusal::ChainNotChecked(problem.to_string()))?;
        let metagraph = view.metagraph.as_ref();
        let block =
            metagraph.ok_or_else(|| Refusal::ChainNotChecked("the chain has not been read yet".to_owned()))?.block;
        self.lease.record_head(asked, best.max(block), block);
        Ok(block)
    }
}
