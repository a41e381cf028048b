//! A proxy that modifies the responses of a development chain.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::spawn;

use parking_lot::Mutex;
use sidecar_util::Endpoint;

use super::chain::Devchain;

/// Texts, each with a replacement of the same length.
pub(crate) type Replacements = Arc<Mutex<Vec<(String, String)>>>;

/// Starts a proxy that replaces texts. It runs until the test process ends.
pub(crate) fn rewriting(chain: &Devchain, replacements: &[(&str, &str)]) -> Endpoint {
    let replacements = replacements.iter().map(|(old, new)| ((*old).to_owned(), (*new).to_owned()));
    following(chain, Arc::new(Mutex::new(replacements.collect())))
}

/// Like [`rewriting`], with replacements that the test can change.
pub(crate) fn following(chain: &Devchain, replacements: Replacements) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("ws://{}", listener.local_addr().unwrap());
    let address = chain.rpc().address.to_owned();
    spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(chain) = TcpStream::connect(&address) else { continue };
            let requests = (client.try_clone().unwrap(), chain.try_clone().unwrap());
            let replacements = replacements.clone();
            spawn(move || forward(requests, &Replacements::default()));
            spawn(move || forward((chain, client), &replacements));
        }
    });
    endpoint.into()
}

fn forward((mut from, mut to): (TcpStream, TcpStream), replacements: &Replacements) -> std::io::Result<()> {
    let (mut bytes, mut chunk) = (Vec::new(), vec![0; 1 << 16]);
    while let Ok(length @ 1..) = from.read(&mut chunk) {
        bytes.extend_from_slice(&chunk[..length]);
        let mut kept = 0;
        for (old, new) in replacements.lock().iter().map(|(old, new)| (old.as_bytes(), new.as_bytes())) {
            while let Some(at) = bytes.windows(old.len()).position(|window| window == old) {
                bytes[at..at + old.len()].copy_from_slice(new);
            }
            // The next bytes may complete the text.
            kept = kept.max((1..old.len()).rfind(|length| bytes.ends_with(&old[..*length])).unwrap_or(0));
        }
        to.write_all(bytes.drain(..bytes.len() - kept).as_slice())?;
    }
    to.shutdown(Shutdown::Both)
}
