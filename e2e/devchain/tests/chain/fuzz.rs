//! Fuzz targets for untrusted input: JSON-RPC requests, extrinsics, calls, and arguments of runtime APIs.
#![expect(clippy::unwrap_used, reason = "a failed target stops")]

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use arbitrary::{Arbitrary, Unstructured};
use codec::{Decode, DecodeLimit, Encode};
use e2e_devchain::faults::Faults;
use e2e_devchain::genesis::{Genesis, author};
use e2e_devchain::node::{
    AuthorHandle, BlockTime, Node, NodeConfig, NodeRole, PoolError, RUNTIME_STACK_BYTES, TxStatus,
};
use e2e_devchain::runtime::{Hash, Runtime, RuntimeCall, UncheckedExtrinsic, VERSION};
use e2e_devchain::{client, keys, rpc};
use e2e_fuzz::Fuzz;
use frame_metadata::{RuntimeMetadata, RuntimeMetadataPrefixed};
use jsonrpsee::RpcModule;
use serde_json::{Value, json};
use sp_core::sr25519;
use sp_runtime::generic::Era;

const FUZZ: Fuzz =
    Fuzz { manifest_dir: env!("CARGO_MANIFEST_DIR"), cases: 2000, max_input: 1024, max_shrinks: MAX_SHRINKS };

/// Maximum number of attempts to shrink a failing input. Each attempt can take [`PATIENCE`].
const MAX_SHRINKS: u32 = 8;

/// Time after which a chain without a new block counts as stalled.
const PATIENCE: Duration = Duration::from_mins(1);

e2e_fuzz::targets!(FUZZ: rpc_text rpc_params extrinsic_bytes signed_calls runtime_arguments);

/// Checks that the corpus contains valid calls. Inputs that do not decode would test the decoders only.
#[test]
fn corpus_reaches_the_runtime() {
    let seeds = FUZZ.corpus("signed_calls");
    for seed in &seeds {
        signed_calls(seed);
    }
    let blocks = CALLS.get().unwrap().node.best().header.number;
    assert!(blocks as usize >= seeds.len() / 2, "{blocks} of {} calls reached a block", seeds.len());
}

/// A chain in this process, without sockets.
struct World {
    node: Arc<Node>,
    module: RpcModule<Arc<Node>>,
    methods: Vec<String>,
    runtime: tokio::runtime::Runtime,
    _author: AuthorHandle,
}

/// Returns the chain of a target. Each target has its own chain, so that targets do not affect each other.
fn world(cell: &'static OnceLock<World>) -> &'static World {
    cell.get_or_init(|| {
        let state = Genesis::localnet().build(BlockTime::Instant).unwrap();
        let config = NodeConfig {
            block_time: BlockTime::Instant,
            finality_lag: 0,
            history: 64,
            state_dir: None,
            gossip_blocks: None,
        };
        let (node, author) = Node::start(state, author(), config, Arc::new(Faults::default())).unwrap();
        let module = rpc::methods(Arc::clone(&node)).unwrap();
        let methods = module.method_names().map(ToOwned::to_owned).collect();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().thread_stack_size(RUNTIME_STACK_BYTES).enable_all().build();
        World { node, module, methods, runtime: runtime.unwrap(), _author: author }
    })
}

impl World {
    /// Sends a request. The response must be valid JSON-RPC without an internal error.
    fn request(&self, text: &str) {
        let answer = self.runtime.block_on(self.module.raw_json_request(text, 16));
        // Invalid requests are rejected before they reach a method.
        let Ok((answer, _subscription)) = answer else { return };
        let answer: Value = serde_json::from_str(answer.get()).unwrap();
        assert_ne!(answer["error"]["code"], -32603, "{text}: {answer}");
        assert!(answer["error"].is_object() != answer.get("result").is_some(), "{text}: {answer}");
    }

    fn bob(&self) -> (sr25519::Pair, u32) {
        let bob = keys::pair_from_uri("//Bob").unwrap();
        let nonce = self.node.next_nonce(NodeRole::Author, &keys::account_of(&bob)).unwrap();
        (bob, nonce)
    }

    fn sign(&self, call: RuntimeCall) -> UncheckedExtrinsic {
        let (bob, nonce) = self.bob();
        let genesis = self.node.genesis_hash();
        client::sign(call, &bob, Era::Immortal, nonce, &VERSION, [genesis, genesis])
    }

    /// Submits an extrinsic. If the pool accepts it, the extrinsic must get a final status.
    fn submit(&self, bytes: &[u8]) -> Result<TxStatus, PoolError> {
        let (_, mut statuses) = self.node.submit_and_watch(NodeRole::Author, bytes)?;
        let started = Instant::now();
        loop {
            match statuses.try_recv() {
                Ok(TxStatus::Ready | TxStatus::Future) => {}
                Ok(status) => return Ok(status),
                Err(_) => std::thread::sleep(Duration::from_micros(200)),
            }
            assert!(started.elapsed() < PATIENCE, "the chain stalls on 0x{}", hex::encode(bytes));
        }
    }
}

/// Any text as a request.
fn rpc_text(bytes: &[u8]) {
    static WORLD: OnceLock<World> = OnceLock::new();
    world(&WORLD).request(&String::from_utf8_lossy(bytes));
}

/// A parameter as a client could write it, valid or invalid.
#[derive(Debug, Clone, Arbitrary)]
enum Param {
    Null,
    Bool(bool),
    Number(i64),
    Hex(Vec<u8>),
    /// The start of an existing storage key.
    Prefix(u8),
    Text(String),
    /// A block of the chain.
    Block(bool),
    Texts(Vec<Vec<u8>>),
    Numbers(Vec<u32>),
    RuntimeMethod(u8),
}

impl Param {
    fn json(&self, world: &World) -> Value {
        let hex = |bytes: &[u8]| format!("0x{}", hex::encode(bytes));
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => json!(value),
            Self::Number(value) => json!(value),
            Self::Hex(bytes) => hex(bytes).into(),
            Self::Prefix(length) => {
                let key = frame_support::storage::storage_prefix(b"System", b"Account");
                hex(&key[..usize::from(*length) % 33]).into()
            }
            Self::Text(text) => json!(text),
            Self::Block(genesis) => {
                json!(if *genesis { world.node.genesis_hash() } else { world.node.best().hash })
            }
            Self::Texts(all) => all.iter().map(|bytes| hex(bytes)).collect(),
            Self::Numbers(all) => json!(all),
            Self::RuntimeMethod(index) => {
                let methods = runtime_methods();
                json!(methods[usize::from(*index) % methods.len()])
            }
        }
    }
}

/// All methods, with all kinds of parameters.
fn rpc_params(bytes: &[u8]) {
    static WORLD: OnceLock<World> = OnceLock::new();
    let Ok((method, params)) = <(u8, Vec<Param>)>::arbitrary_take_rest(Unstructured::new(bytes)) else { return };
    let world = world(&WORLD);
    let method = &world.methods[usize::from(method) % world.methods.len()];
    let params: Vec<Value> = params.iter().take(6).map(|param| param.json(world)).collect();
    world.request(&json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params }).to_string());
}

/// Any bytes as an extrinsic, and a valid extrinsic with changed bytes.
fn extrinsic_bytes(bytes: &[u8]) {
    static WORLD: OnceLock<World> = OnceLock::new();
    type Input = (bool, Vec<(u16, u8)>, Vec<u8>);
    let Ok((noise, edits, remark)) = Input::arbitrary_take_rest(Unstructured::new(bytes)) else { return };
    let world = world(&WORLD);
    if noise {
        // The bytes may decode, but they have no valid signature.
        assert!(world.submit(bytes).is_err());
        return;
    }
    let good = world.sign(frame_system::Call::remark { remark }.into()).encode();
    let mut edited = good.clone();
    for (position, value) in edits {
        let position = usize::from(position) % edited.len();
        edited[position] ^= value;
    }
    if let Ok(status) = world.submit(&edited) {
        // A signature stays valid only if the change is another encoding of the same length.
        let same = UncheckedExtrinsic::decode(&mut edited.as_slice()).is_ok_and(|read| read.encode() == good);
        assert!(same, "the pool accepted a changed extrinsic: {status:?}");
    }
}

/// The chain of [`signed_calls`].
static CALLS: OnceLock<World> = OnceLock::new();
/// Serialises the submissions of two tests that sign with the same account. If the call of one test is removed from the
/// pool, the call of the other test would wait for its nonce forever.
static TURN: Mutex<()> = Mutex::new(());

/// Valid calls, signed by an ordinary account, are rejected or end up in a block.
fn signed_calls(bytes: &[u8]) {
    // Indices of the pallets, because most bytes are not the index of a pallet.
    const PALLETS: [u8; 10] = [0, 2, 5, 7, 7, 7, 11, 16, 18, 19];
    let [pallet, call, args @ ..] = bytes else { return };
    // Short arguments are padded with zeros, because most calls would not decode otherwise.
    let filled = [&[PALLETS[usize::from(*pallet) % PALLETS.len()], call % 150], args, &[0; 256]].concat();
    let limit = frame_support::MAX_EXTRINSIC_DEPTH;
    let Ok(call) = RuntimeCall::decode_with_depth_limit(limit, &mut filled.as_slice()) else { return };
    let world = world(&CALLS);
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let before = world.node.best().header.number;
    if let Ok(status) = world.submit(&world.sign(call).encode()) {
        let included = matches!(status, TxStatus::InBlock(_));
        assert!(!included || world.node.best().header.number > before);
    }
}

/// Names of all runtime API methods, except those for metadata, which are slow.
fn runtime_methods() -> &'static [String] {
    static METHODS: OnceLock<Vec<String>> = OnceLock::new();
    METHODS.get_or_init(|| {
        let encoded = sp_state_machine::BasicExternalities::default()
            .execute_with(|| Runtime::metadata_at_version(15).unwrap().to_vec());
        let prefixed = RuntimeMetadataPrefixed::decode(&mut encoded.as_slice()).unwrap();
        let RuntimeMetadata::V15(metadata) = prefixed.1 else { return Vec::new() };
        let apis = metadata.apis.iter().filter(|api| api.name != "Metadata");
        apis.flat_map(|api| api.methods.iter().map(|method| format!("{}_{}", api.name, method.name))).collect()
    })
}

/// Any arguments of runtime APIs.
fn runtime_arguments(bytes: &[u8]) {
    static WORLD: OnceLock<World> = OnceLock::new();
    let [method, data @ ..] = bytes else { return };
    let methods = runtime_methods();
    let method = &methods[usize::from(*method) % methods.len()];
    let world = world(&WORLD);
    // Errors are allowed. A crash of the process and a panic outside the runtime are not.
    drop(world.node.runtime_call(None, method, data));
    let alive: Hash = world.node.best().hash;
    assert!(world.node.state(Some(alive)).is_ok());
}
