//! Locks. `e2e/judges/clients.go` compares locks and elections with those of etcd.

use super::*;
use crate::protocol::concurrency::{HeaderResponse, LockRequest, LockResponse, UnlockRequest};

impl Client {
    pub(super) async fn grant(&self, id: i64, ttl: i64) {
        self.call::<_, LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl, id })
            .await
            .unwrap();
    }

    pub(super) async fn lock(&self, name: &str, lease: i64) -> Result<String, Status> {
        let response: LockResponse = self.call("/v3lockpb.Lock/Lock", LockRequest { name: name.into(), lease }).await?;
        Ok(String::from_utf8(response.key).unwrap())
    }

    pub(super) async fn unlock(&self, key: &str) {
        self.call::<_, HeaderResponse>("/v3lockpb.Lock/Unlock", UnlockRequest { key: key.into() }).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_fails_when_its_own_lease_ends() {
    let client = Client::new(settings());
    client.grant(1, 1000).await;
    client.grant(2, 5).await;
    assert_eq!(client.lock("a", 1).await.unwrap(), "a/1");
    assert_eq!(client.lock("a", 2).await.unwrap_err().message(), "mutex: session is expired");
    assert!(client.get("a/1").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn call_that_gives_up_does_not_remove_the_key_of_a_later_call() {
    let client = Client::new(settings());
    client.grant(1, 1000).await;
    client.grant(2, 1000).await;
    client.lock("a", 1).await.unwrap();
    let first = async {
        tokio::time::timeout(Duration::from_secs(2), client.lock("a", 2)).await.unwrap_err();
        tokio::time::sleep(Duration::from_secs(1)).await;
        client.unlock("a/1").await;
    };
    let second = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        client.lock("a", 2).await
    };
    assert_eq!(tokio::join!(first, second).1.unwrap(), "a/2");
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_an_error_when_the_store_stops() {
    let client = Client::new(settings());
    client.lock("a", 0).await.unwrap();
    let stop = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        client.member.stop();
    };
    assert_eq!(tokio::join!(client.lock("a", 0), stop).0.unwrap_err().message(), "etcdserver: server stopped");
}

#[tokio::test]
async fn lock_has_the_rights_of_its_user() {
    let password_sha256 = hex::encode(<sha2::Sha256 as sha2::Digest>::digest("secret"));
    let rules = serde_json::json!({"users": {"bob": {"role": "miner", "password_sha256": password_sha256}}});
    let users = Users::new(serde_json::from_value(rules).unwrap()).unwrap();
    let token = users.authenticate("bob", "secret").map(str::to_owned);
    let mut client = Client::new(Settings { clients: Clients::Users(users), ..settings() });
    assert_eq!(client.lock("miners/bob/a", 0).await.unwrap_err().message(), "etcdserver: user name is empty");
    client.token = token;
    assert!(client.lock("miners/bob/a", 0).await.unwrap().starts_with("miners/bob/a/"));
    let denied = client.lock("shared/a", 0).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied);
    assert!(denied.metadata().contains_key("reason"), "{denied:?}");
}
