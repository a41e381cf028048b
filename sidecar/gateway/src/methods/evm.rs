//! Ethereum RPC methods, for subnets that use the chain's EVM. Their results are never cached.
//!
//! Filters and subscriptions are not supported, because they would not survive a failover to another endpoint. Methods
//! that use the subtensor node's own accounts are not supported either.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::Value;

use super::submissions::submission_error;
use super::{Backend, Call};
use crate::Json;
use crate::error::RpcResult;
use crate::upstream::Connection;

pub(super) const SEND: &str = "eth_sendRawTransaction";

pub(super) const CALLS: &[(&str, &[&str], Call)] = &[
    (SEND, &[], Call::SubmitToEvm),
    ("eth_getTransactionCount", &[], Call::Pool),
    ("eth_blockNumber", &[], Call::Now),
    ("eth_call", &[], Call::Now),
    ("eth_chainId", &[], Call::Now),
    ("eth_estimateGas", &[], Call::Now),
    ("eth_feeHistory", &[], Call::Now),
    ("eth_gasPrice", &[], Call::Now),
    ("eth_getBalance", &[], Call::Now),
    ("eth_getBlockByHash", &[], Call::Now),
    ("eth_getBlockByNumber", &[], Call::Now),
    ("eth_getBlockReceipts", &[], Call::Now),
    ("eth_getBlockTransactionCountByHash", &[], Call::Now),
    ("eth_getBlockTransactionCountByNumber", &[], Call::Now),
    ("eth_getCode", &[], Call::Now),
    ("eth_getLogs", &[], Call::Now),
    ("eth_getStorageAt", &[], Call::Now),
    ("eth_getTransactionByBlockHashAndIndex", &[], Call::Now),
    ("eth_getTransactionByBlockNumberAndIndex", &[], Call::Now),
    ("eth_getTransactionByHash", &[], Call::Now),
    ("eth_getTransactionReceipt", &[], Call::Now),
    ("eth_maxPriorityFeePerGas", &[], Call::Now),
    ("eth_syncing", &[], Call::Now),
    ("net_listening", &[], Call::Now),
    ("net_version", &[], Call::Now),
    ("web3_clientVersion", &[], Call::Now),
];

impl Backend {
    pub(super) async fn submit_to_evm(&self, address: IpAddr, params: &[Value]) -> RpcResult<Json> {
        let call = |connection: Arc<Connection>| async move { connection.call(SEND, params).await };
        self.upstream.submit(address, SEND, call).await?.0.map_err(submission_error)
    }
}
