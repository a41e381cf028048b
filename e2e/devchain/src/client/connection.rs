//! [`DevchainClient`]: reads storage, signs calls and submits extrinsics.

use anyhow::{Context, bail, ensure};
use codec::{Decode, Encode};
use frame_system::{EventRecord, Phase};
use jsonrpsee::core::client::{ClientT, Subscription, SubscriptionClientT};
use jsonrpsee::core::params::ArrayParams;
use jsonrpsee::rpc_params;
use jsonrpsee::ws_client::{WsClient, WsClientBuilder};
use serde_json::Value;
use sp_core::{Pair, sr25519};
use sp_runtime::MultiAddress;
use sp_runtime::generic::Era;
use sp_runtime::traits::{BlakeTwo256, Hash as _};
use sp_version::RuntimeVersion;

use crate::keys;
use crate::runtime::{
    AccountId, Hash, Header, RuntimeCall, RuntimeEvent, SignedPayload, UncheckedExtrinsic, VERSION, tx_extension,
};
use crate::upgrade::SPEC_VERSIONS;

/// Number of blocks in which an extrinsic is valid.
const ERA_BLOCKS: u64 = 64;

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: u32 = 128 * 1024 * 1024;

/// Time limit for a response.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// An extrinsic in a block, with its events.
#[derive(Debug)]
#[expect(missing_docs, reason = "the field names are clear")]
pub struct Inclusion {
    pub extrinsic: Hash,
    /// Number of the block.
    pub number: u32,
    /// Hash of the block.
    pub block: Hash,
    pub events: Vec<RuntimeEvent>,
}

/// A client of a development chain, connected over a WebSocket.
pub struct DevchainClient {
    client: WsClient,
    genesis: Hash,
}

impl DevchainClient {
    /// Connects to the WebSocket endpoint of a chain.
    ///
    /// # Errors
    /// Fails if nothing listens at the URL, or if the chain has another runtime than this program.
    pub async fn open(url: &str) -> anyhow::Result<Self> {
        let client = WsClientBuilder::default()
            .max_response_size(MAX_RESPONSE_BYTES)
            .request_timeout(REQUEST_TIMEOUT)
            .build(url)
            .await
            .with_context(|| format!("cannot connect to `{url}`: start mycelium-devchain, or set --url"))?;
        let genesis: Hash = client.request("chain_getBlockHash", rpc_params![0]).await?;
        let version: RuntimeVersion = client.request("state_getRuntimeVersion", rpc_params![]).await?;
        ensure!(
            version.spec_name == VERSION.spec_name && SPEC_VERSIONS.contains(&version.spec_version),
            "`{url}` runs {} {}, but this program supports {} {SPEC_VERSIONS:?} only: use the same version for client and \
             chain",
            version.spec_name,
            version.spec_version,
            VERSION.spec_name
        );
        Ok(Self { client, genesis })
    }

    /// Calls a JSON-RPC method.
    ///
    /// # Errors
    /// Returns the error of the server.
    pub async fn request<V: serde::de::DeserializeOwned>(
        &self,
        method: &str,
        params: ArrayParams,
    ) -> anyhow::Result<V> {
        self.client.request(method, params).await.map_err(explain)
    }

    /// Calls a runtime API.
    ///
    /// # Errors
    /// Returns the error of the server. Fails if the result does not decode as `V`.
    pub async fn runtime<V: Decode>(&self, method: &str, args: &impl Encode) -> anyhow::Result<V> {
        let data = format!("0x{}", hex::encode(args.encode()));
        let result: String = self.request("state_call", rpc_params![method, data]).await?;
        decode_hex(&result).with_context(|| format!("cannot decode the result of `{method}`"))
    }

    /// Reads a storage value at a block, or at the best block.
    ///
    /// # Errors
    /// Returns the error of the server. Fails if the value does not decode as `V`.
    pub async fn storage<V: Decode>(&self, key: &[u8], at: Option<Hash>) -> anyhow::Result<Option<V>> {
        let key = format!("0x{}", hex::encode(key));
        let value: Option<String> = self.request("state_getStorage", rpc_params![key, at]).await?;
        value.map(|value| decode_hex(&value)).transpose()
    }

    /// Signs a call with the account's next nonce.
    ///
    /// # Errors
    /// Fails if the chain cannot be read.
    pub async fn sign(&self, call: RuntimeCall, signer: &sr25519::Pair) -> anyhow::Result<UncheckedExtrinsic> {
        let account = keys::account_of(signer);
        let nonce: u32 = self.request("system_accountNextIndex", rpc_params![keys::address(&account)]).await?;
        self.sign_with_nonce(call, signer, nonce).await
    }

    /// Signs a call with a nonce.
    ///
    /// # Errors
    /// Fails if the chain cannot be read.
    pub async fn sign_with_nonce(
        &self,
        call: RuntimeCall,
        signer: &sr25519::Pair,
        nonce: u32,
    ) -> anyhow::Result<UncheckedExtrinsic> {
        let finalized: Hash = self.request("chain_getFinalizedHead", rpc_params![]).await?;
        let header: Header = self.request("chain_getHeader", rpc_params![finalized]).await?;
        let number = u64::from(header.number);
        let era = Era::mortal(ERA_BLOCKS, number);
        let birth: Hash = self.request("chain_getBlockHash", rpc_params![era.birth(number)]).await?;
        // The version can change at any time, because the chain can be upgraded.
        let version: RuntimeVersion = self.request("state_getRuntimeVersion", rpc_params![]).await?;
        Ok(sign(call, signer, era, nonce, &version, [self.genesis, birth]))
    }

    /// Submits an extrinsic and waits until a block contains it.
    ///
    /// # Errors
    /// Gives the reason if the pool rejects the extrinsic or no block includes it.
    pub async fn submit(&self, extrinsic: &UncheckedExtrinsic) -> anyhow::Result<Inclusion> {
        let bytes = extrinsic.encode();
        let hex = format!("0x{}", hex::encode(&bytes));
        let mut updates: Subscription<Value> = self
            .client
            .subscribe("author_submitAndWatchExtrinsic", rpc_params![hex], "author_unwatchExtrinsic")
            .await
            .map_err(explain)?;
        while let Some(update) = updates.next().await {
            let update = update?;
            if let Some(block) = update.get("inBlock").or_else(|| update.get("finalized")) {
                let block: Hash = serde_json::from_value(block.clone())?;
                return self.inclusion(block, &bytes).await;
            }
            match update.as_str() {
                Some("ready" | "broadcast") => {}
                Some("future") => {
                    bail!("the extrinsic waits for a lower nonce: submit the extrinsic with that nonce first")
                }
                _ => bail!("the extrinsic was not included: {update}"),
            }
        }
        bail!("the connection closed before the extrinsic was included")
    }

    async fn inclusion(&self, block: Hash, extrinsic: &[u8]) -> anyhow::Result<Inclusion> {
        let body: Value = self.request("chain_getBlock", rpc_params![block]).await?;
        let header: Header = serde_json::from_value(body["block"]["header"].clone())?;
        let hex = format!("0x{}", hex::encode(extrinsic));
        let extrinsics = body["block"]["extrinsics"].as_array().context("the block has no extrinsics")?;
        let index = extrinsics.iter().position(|known| known.as_str() == Some(&hex));
        let index = u32::try_from(index.context("the block does not contain the extrinsic")?)?;
        let key = frame_support::storage::storage_prefix(b"System", b"Events");
        let records: Vec<Box<EventRecord<RuntimeEvent, Hash>>> =
            self.storage(&key, Some(block)).await?.unwrap_or_default();
        let events = records
            .into_iter()
            .filter(|record| record.phase == Phase::ApplyExtrinsic(index))
            .map(|record| record.event)
            .collect();
        Ok(Inclusion { extrinsic: BlakeTwo256::hash(extrinsic), number: header.number, block, events })
    }
}

/// Signs a call for a runtime. The hashes are those of the genesis block and of the block at which the era starts.
pub fn sign(
    call: RuntimeCall,
    signer: &sr25519::Pair,
    era: Era,
    nonce: u32,
    version: &RuntimeVersion,
    [genesis, birth]: [Hash; 2],
) -> UncheckedExtrinsic {
    let extension = tx_extension(era, nonce, 0);
    let versions = (version.spec_version, version.transaction_version);
    let implicit = (((), versions.0, versions.1, genesis, birth, (), ()), ((), (), (), (), (), None));
    let payload = SignedPayload::from_raw(call.clone(), extension.clone(), implicit);
    let signature = payload.using_encoded(|bytes| signer.sign(bytes));
    let address = MultiAddress::Id(AccountId::new(signer.public().0));
    UncheckedExtrinsic::new_signed(call, address, signature.into(), extension)
}

fn decode_hex<V: Decode>(text: &str) -> anyhow::Result<V> {
    let bytes = hex::decode(text.strip_prefix("0x").unwrap_or(text))?;
    Ok(V::decode(&mut bytes.as_slice())?)
}

/// Adds the data of a server error, which contains the reason.
fn explain(error: jsonrpsee::core::ClientError) -> anyhow::Error {
    match error {
        jsonrpsee::core::ClientError::Call(error) => {
            let data = error.data().map_or_default(|data| format!(": {}", data.get()));
            anyhow::anyhow!("{} {}{data}", error.code(), error.message())
        }
        other => other.into(),
    }
}
