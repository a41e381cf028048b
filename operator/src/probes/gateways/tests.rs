use std::sync::Arc;

use serde_json::Value;
use sidecar_transport::tls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::fixtures::api_server::ApiServer;

const SECRET: &str = "/api/v1/namespaces/system/secrets/identity";

/// How the mock gateway responds.
#[derive(Clone)]
enum Answer {
    Nothing,
    PlainText,
    Key(Identity),
}

struct Lab {
    server: Arc<ApiServer>,
    client: Client,
    url: String,
    answer: Arc<Mutex<Answer>>,
}

impl Lab {
    async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("ws://{}", listener.local_addr().unwrap());
        let answer = Arc::new(Mutex::new(Answer::Nothing));
        let shared = answer.clone();
        tokio::spawn(async move {
            loop {
                let (mut socket, _) = listener.accept().await.unwrap();
                let answer = shared.lock().clone();
                match answer {
                    Answer::Nothing => {}
                    Answer::PlainText => {
                        socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
                        let _ = socket.read_to_end(&mut Vec::new()).await;
                    }
                    Answer::Key(identity) => {
                        let config = tls::server(None, identity.key, tls::HTTP).unwrap();
                        let _ = TlsAcceptor::from(Arc::new(config)).accept(socket).await;
                    }
                }
            }
        });
        let (server, client) = ApiServer::start();
        Self { server, client, url, answer }
    }

    /// An operator that has just started.
    fn operator(&self) -> Gateways {
        let (endpoints, secret) = (vec![self.url.as_str().into()], Some("identity".into()));
        Gateways { endpoints, namespace: "system".into(), secret, key: Mutex::default() }
    }

    fn stored(&self) -> Identity {
        let secret: Secret = serde_json::from_value(self.server.get(SECRET).unwrap()).unwrap();
        Identity::from_pem(&key_in(&secret).unwrap().0).unwrap()
    }

    /// Runs one round with this response, and returns the key ID that sidecars would then get.
    async fn id_after(&self, operator: &Gateways, answer: Answer) -> Option<KeyId> {
        *self.answer.lock() = answer;
        operator.round(&Api::namespaced(self.client.clone(), "system"), "identity").await;
        let urls = operator.secure(&[self.url.clone(), "wss://public".into()]);
        assert_eq!(urls[1], "wss://public");
        Endpoint::from(urls[0].as_str()).key_id().map(|id| id.parse().unwrap())
    }
}

#[tokio::test]
async fn answer_in_plain_text_never_turns_tls_off() {
    let lab = Lab::new().await;
    let operator = lab.operator();
    assert!(operator.is_key_unknown());
    let id = lab.id_after(&operator, Answer::PlainText).await;
    let key = lab.stored();
    assert_eq!(id, Some(key.id));
    assert_eq!(lab.id_after(&operator, Answer::Key(key.clone())).await, Some(key.id));

    lab.server.take_writes();
    assert_eq!(lab.id_after(&operator, Answer::PlainText).await, Some(key.id));
    assert_eq!(lab.id_after(&lab.operator(), Answer::PlainText).await, Some(key.id));
    assert_eq!(lab.server.take_writes(), Vec::<String>::new());
}

#[tokio::test]
async fn lost_secret_changes_the_id_when_the_gateway_has_the_new_key() {
    let lab = Lab::new().await;
    let operator = lab.operator();
    let first_id = lab.id_after(&operator, Answer::Nothing).await;
    let first = lab.stored();
    assert_eq!(first_id, Some(first.id), "a new installation has TLS from its start");

    for lose in [|server: &ApiServer| server.remove(SECRET), damage] {
        let old = lab.stored();
        assert_eq!(lab.id_after(&operator, Answer::Key(old.clone())).await, Some(old.id));
        lose(&lab.server);
        assert_eq!(lab.id_after(&operator, Answer::Key(old.clone())).await, Some(old.id));
        let new = lab.stored();
        assert_ne!(new.id, old.id);
        assert_eq!(lab.id_after(&operator, Answer::Key(new.clone())).await, Some(new.id));
    }
}

fn damage(server: &ApiServer) {
    let mut secret = server.get(SECRET).unwrap();
    secret["data"][FILE] = Value::from("AAAA");
    server.put(SECRET, secret);
}

#[tokio::test]
async fn outage_of_the_api_server_takes_no_key_away_and_a_refusal_stops_no_network() {
    let lab = Lab::new().await;
    let (running, starting) = (lab.operator(), lab.operator());
    let id = lab.id_after(&running, Answer::Nothing).await;
    for (code, is_unknown) in [(503, true), (403, false)] {
        lab.server.refuse(&format!("GET {SECRET}"), code, "no");
        assert_eq!(lab.id_after(&running, Answer::Nothing).await, id);
        lab.id_after(&starting, Answer::Nothing).await;
        assert_eq!(starting.is_key_unknown(), is_unknown);
    }
    assert!(starting.lack_of_key(&lab.url.as_str().into()).unwrap().contains("cannot get Secret system/identity"));
}

#[test]
fn each_name_of_a_gateway_counts() {
    let gateways = Gateways { endpoints: vec!["ws://gateway.system.svc:9944".into()], ..Gateways::default() };
    for url in ["ws://gateway.system:9944", "ws://gateway.system.svc.cluster.local:9944/"] {
        assert!(gateways.contains(&url.into()), "{url}");
    }
    assert!(!gateways.contains(&"ws://gateway.other.svc:9944".into()));
}
