//! Uses the `etcd-client` crate with a custom channel, which can be a unix socket.

use etcd_client::{Channel, Client, LockOptions};
use tonic::transport::Endpoint;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, url, prefix] = &arguments[..] else { return Err("pass a URL and a prefix".into()) };
    let channel = Endpoint::from_shared(url.clone())?.connect().await?;
    let mut client = Client::from_channel(Channel::Tonic(channel), None).await?;

    let lease = client.lease_grant(600, None).await?.id();
    let lock = client.lock(format!("{prefix}lock"), Some(LockOptions::new().with_lease(lease))).await?;
    client.put(format!("{prefix}a"), "1", None).await?;
    assert_eq!(client.get(format!("{prefix}a"), None).await?.kvs()[0].value(), b"1");
    client.unlock(lock.key()).await?;

    client.campaign(format!("{prefix}election"), "me", lease).await?;
    let leader = client.leader(format!("{prefix}election")).await?;
    assert_eq!(leader.kv().map(|entry| entry.value()), Some(&b"me"[..]));
    println!("passed");
    Ok(())
}
