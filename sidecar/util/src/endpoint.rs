//! The URL of a chain endpoint. It has its own type because it can contain a secret, such as an API key.

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use crate::ValueError;

/// Minimum length of a word that [`Endpoint::redact`] hides. API keys are longer, and words such as `v2` are harmless.
const SECRET_LENGTH_MIN: usize = 8;

/// Prefix of the URL fragment that holds the ID of a gateway's TLS key. The ID thus accompanies the URL
/// wherever that is configured, and is never sent to the server.
const KEY_ID: &str = "#id=";

/// The names of networks that Bittensor's tools accept in place of an address.
const NETWORKS: [(&str, &str); 3] = [
    ("finney", "wss://entrypoint-finney.opentensor.ai:443"),
    ("test", "wss://test.finney.opentensor.ai:443/"),
    ("local", "ws://127.0.0.1:9944"),
];

/// URL of a chain endpoint, such as `wss://host/v2/KEY`. It can also be created from a network name such as `finney`.
/// Surrounding whitespace is ignored.
///
/// Providers put API keys into the path, the query or the user name. `Display`, `Debug` and `Serialize` show only
/// scheme, host and port, so that no log, status or error contains a key. [`Self::url`] returns the whole address.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(from = "String")]
pub struct Endpoint(String);

impl Endpoint {
    /// Returns the full URL, including any secrets.
    pub fn url(&self) -> &str {
        &self.0
    }

    /// Returns the ID of the TLS key with which the server must authenticate, from a URL such as
    /// `ws://gateway:9944#id=ID`. Connections to an endpoint with a key ID are always encrypted.
    pub fn key_id(&self) -> Option<&str> {
        self.0.split_once(KEY_ID).map(|(_, id)| id)
    }

    /// Returns a copy of the endpoint with its TLS key ID set to `id`, or removed if `id` is `None`.
    #[must_use]
    pub fn with_key_id(&self, id: Option<&str>) -> Self {
        let address = self.0.split(KEY_ID).next().unwrap_or_default();
        Self(id.map_or_else(|| address.to_owned(), |id| format!("{address}{KEY_ID}{id}")))
    }

    /// Returns whether connections use TLS, because the scheme is `wss` or the URL has a key ID.
    pub fn has_tls(&self) -> bool {
        self.parts().0 == "wss" || self.key_id().is_some()
    }

    /// Rejects addresses that are not WebSocket addresses.
    ///
    /// # Errors
    /// The URL is invalid. The error gives the reason, and shows the URL without its secrets.
    pub fn check(&self) -> Result<(), ValueError> {
        let wrong = |expected: &str| Err(ValueError::new("chain endpoint", self, expected));
        if self.key_id().is_some_and(|id| id.len() != 64 || !id.bytes().all(|digit| digit.is_ascii_hexdigit())) {
            return wrong(
                "has no 64 hex digits after `#id=`: `mycelium-sidecar signer identity FILE` prints the id of a key",
            );
        }
        match self.parts() {
            ("ws" | "wss", host) if host.is_empty() || host.starts_with(':') => {
                wrong("has no host: use the form ws://host:9944")
            }
            ("ws" | "wss", _) => Ok(()),
            _ => wrong("is not a WebSocket URL such as ws://host:9944, or one of the names finney, test and local"),
        }
    }

    /// Returns `text` with this URL's secrets hidden. Use it for text that may quote the URL, such as a server's
    /// response.
    pub fn redact(&self, text: &str) -> String {
        let (_, host) = self.parts();
        let words = self.0.split(|char: char| !(char.is_ascii_alphanumeric() || char == '-' || char == '_'));
        let secrets = words.filter(|word| word.len() >= SECRET_LENGTH_MIN && !host.contains(word));
        secrets.fold(text.to_owned(), |text, secret| text.replace(secret, "…"))
    }

    /// Splits the URL into its scheme and its `host:port`.
    fn parts(&self) -> (&str, &str) {
        let (scheme, rest) = self.0.split_once("://").unwrap_or(("", &self.0));
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        (scheme, authority.rsplit('@').next().unwrap_or_default())
    }

    /// Serialises full URLs, including their secrets. Use it with `#[serde(serialize_with)]` for configuration files
    /// that other programs read.
    pub(crate) fn serialize_urls<S: Serializer>(endpoints: &[Self], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(endpoints.iter().map(Self::url))
    }
}

impl From<String> for Endpoint {
    fn from(url: String) -> Self {
        Self::from(url.as_str())
    }
}

impl From<&Self> for Endpoint {
    fn from(endpoint: &Self) -> Self {
        endpoint.clone()
    }
}

impl From<&str> for Endpoint {
    fn from(url: &str) -> Self {
        let url = url.trim();
        let network = NETWORKS.iter().find(|(name, _)| *name == url);
        Self(network.map_or(url, |(_, address)| address).to_owned())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            ("", host) => f.write_str(host),
            (scheme, host) => write!(f, "{scheme}://{host}"),
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shown_endpoints_have_scheme_host_and_port_only() {
        for (url, shown) in [
            ("wss://host/v2/marker-key", "wss://host"),
            ("wss://host:443?apikey=marker-key#marker-key", "wss://host:443"),
            ("ws://marker-key:marker-key@[::1]:9944/", "ws://[::1]:9944"),
            ("http://host/marker-key", "http://host"),
            ("host:9944/marker-key", "host:9944"),
        ] {
            let endpoint = Endpoint::from(url);
            assert_eq!((endpoint.to_string().as_str(), endpoint.url()), (shown, url));
            assert_eq!(format!("{endpoint:?}"), shown);
            assert_eq!(serde_json::to_string(&endpoint).unwrap(), format!("\"{shown}\""));
            assert!(!format!("{:?}", endpoint.check()).contains("marker"));
            assert!(!endpoint.redact(&format!("404 {url}: unknown key marker-key")).contains("marker"));
        }
    }

    #[test]
    fn names_of_networks_and_spaces_are_accepted() {
        assert_eq!(Endpoint::from(" finney\n").url(), "wss://entrypoint-finney.opentensor.ai:443");
        assert_eq!(Endpoint::from(" ws://host/local ").url(), "ws://host/local");
        assert_eq!(serde_json::from_str::<Endpoint>("\"local\"").unwrap().url(), "ws://127.0.0.1:9944");
    }

    #[test]
    fn only_websocket_addresses_with_a_host_are_endpoints() {
        Endpoint::from("ws://127.0.0.1:9944").check().unwrap();
        Endpoint::from("wss://entrypoint.example:443").check().unwrap();
        assert!(Endpoint::from("ws://host#id=abc").check().unwrap_err().to_string().contains("64 hex digits"));
        for (url, part) in
            [("http://host:9944", "ws://"), ("host:9944", "ws://"), ("ws://", "host"), ("ws://:9944", "host")]
        {
            let error = Endpoint::from(url).check().unwrap_err().to_string();
            assert!(error.starts_with(&format!("chain endpoint: `{url}` ")) && error.contains(part), "{error}");
        }
    }
}
