//! The description of the API (`OpenAPI` 3.1), from the types and attributes of the handlers. This module adds the
//! errors that every route can return.

use std::fmt::Write as _;
use std::sync::LazyLock;

use serde_json::{Value, json};
use utoipa::OpenApi;

use super::principal::Role;
use super::{
    admin, chain, checkpoint, commitments, consensus, nodes, read, reject, requests, routes, serving, sign, store,
    submissions, wallet, watch,
};

/// What is described.
#[derive(OpenApi)]
#[openapi(
    info(title = "Mycelium sidecar", license(name = "Apache-2.0", identifier = "Apache-2.0")),
    paths(
        admin::healthz,
        admin::readyz,
        admin::metrics,
        admin::openapi,
        serving::idle,
        read::status,
        read::metagraph,
        read::validators,
        read::verify,
        consensus::ranking,
        store::access,
        store::author,
        store::authors,
        nodes::list,
        nodes::one,
        watch::watch,
        chain::weights,
        chain::bonds,
        chain::hyperparameters,
        chain::identities,
        chain::balance,
        commitments::commitments,
        commitments::revealed_commitments,
        requests::sign,
        requests::verify,
        sign::sign,
        sign::signer,
        sign::acknowledge,
        submissions::weights,
        submissions::axon,
        submissions::commitment,
        submissions::list,
        submissions::one,
        wallet::sign,
        wallet::submit,
        wallet::report,
        checkpoint::newest,
        checkpoint::publish,
        checkpoint::part,
        checkpoint::add_part,
        checkpoint::report,
    ),
    components(schemas(
        sidecar_util::http::ProblemBody,
        sidecar_util::http::WatchSnapshot,
        sidecar_util::http::WatchChange,
        sidecar_util::http::WatchBlock,
    )),
    tags(
        (name = "subnet", description = "The subnet, its validators and miners, and this sidecar"),
        (name = "chain", description = "Data that is read from the chain for each request. Requires proof of the hotkey"),
        (name = "pod", description = "Signing and verification with the hotkey. Requires proof of the hotkey"),
        (name = "process", description = "For Kubernetes, Prometheus and tools"),
    )
)]
struct Description;

/// The `OpenAPI` document as JSON, exactly as it is served and as it is committed in `openapi.json`.
pub(crate) static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut text = serde_json::to_string_pretty(&document()).expect("a JSON value always serializes");
    text.push('\n');
    text
});

/// The problem types that every route can return.
const EVERYWHERE: [&str; 6] =
    ["uri-too-long", "headers-too-large", "invalid-signature", "rate-limited", "memory-in-use", "internal"];

/// The additional problem type of routes that require the role [`Role::Owner`].
const OWNER_ONLY: &str = "hotkey-required";

fn document() -> Value {
    let mut document = serde_json::to_value(Description::openapi()).expect("a description always serializes");
    let kinds = reject::every_kind();
    document["info"]["description"] = description(&kinds).into();
    for route in &routes::ROUTER.routes {
        let operation = &mut document["paths"][route.path][route.method.as_str().to_lowercase()];
        let Some(responses) = operation["responses"].as_object_mut() else { continue };
        for (status, name, title) in &kinds {
            let applies = EVERYWHERE.contains(name) || route.role == Role::Owner && *name == OWNER_ONLY;
            if !applies {
                continue;
            }
            let response = responses.entry(status.as_str()).or_insert_with(|| json!({"description": ""}));
            let current = response["description"].as_str().unwrap_or_default();
            let urn = format!("`{}{name}`", reject::URN);
            if !current.contains(&urn) {
                let separator = if current.is_empty() { "" } else { "\n\n" };
                response["description"] = format!("{current}{separator}{urn}: {title}").into();
            }
        }
        for (status, response) in responses {
            if status.starts_with(['4', '5']) {
                let schema = json!({"$ref": "#/components/schemas/ProblemBody"});
                response["content"] = json!({ reject::PROBLEM_JSON: { "schema": schema } });
            }
        }
    }
    document
}

fn description(kinds: &[(http::StatusCode, &str, &str)]) -> String {
    let mut text = "API of the sidecar. A sidecar runs beside every validator and miner.\n\n\
        The containers of the pod send their requests to the unix socket. Other clients get data from memory. They get \
        everything else if they sign their requests with the sidecar's hotkey, in the format `btauth/1`.\n\n\
        Errors are problem details (RFC 9457). Their `type` is stable and has one of these values:\n"
        .to_owned();
    for (status, name, title) in kinds {
        // Writing to a string cannot fail.
        let _ = write!(text, "\n- `{}{name}` ({}): {title}", reject::URN, status.as_u16());
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_is_described_and_every_description_has_a_route() {
        let document = serde_json::to_value(Description::openapi()).unwrap();
        let paths = document["paths"].as_object().unwrap().iter();
        let described = paths.flat_map(|(path, item)| {
            item.as_object().unwrap().keys().map(move |method| (path.as_str(), method.to_uppercase()))
        });
        let served = routes::ROUTER.routes.iter().map(|route| (route.path, route.method.to_string()));
        assert_eq!(described.collect::<BTreeSet<_>>(), served.collect::<BTreeSet<_>>());
    }

    #[test]
    fn the_committed_description_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(path, &*DOCUMENT).unwrap();
        }
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(committed == *DOCUMENT, "{path} is not current: run this test with UPDATE_GOLDEN=1");
    }

    #[test]
    fn every_refusal_that_is_described_names_its_problem_and_every_problem_is_described() {
        let kinds = reject::every_kind();
        let document = document();
        let mut described: Vec<&str> = vec![];
        for (path, item) in document["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                let name = format!("{method} {path}");
                assert!(operation["summary"].is_string(), "{name} has no summary");
                for parameter in operation["parameters"].as_array().into_iter().flatten() {
                    assert!(parameter["description"].is_string(), "{name}: {parameter}");
                    assert!(parameter["schema"].is_object(), "{name}: {parameter}");
                }
                for (status, response) in operation["responses"].as_object().unwrap() {
                    if !status.starts_with(['4', '5']) {
                        continue;
                    }
                    let text = response["description"].as_str().unwrap();
                    let urns: Vec<&str> = text.split('`').filter_map(|word| word.strip_prefix(reject::URN)).collect();
                    assert!(!urns.is_empty(), "{name} {status}: {text}");
                    for urn in urns {
                        let kind = kinds.iter().find(|(_, name, _)| *name == urn);
                        let kind = kind.unwrap_or_else(|| panic!("{name}: no problem is called {urn}"));
                        assert_eq!(kind.0.as_str(), status, "{name}: {urn}");
                        described.push(kind.1);
                    }
                }
            }
        }
        // Those that no path of its own has: they stand in the general description.
        let general = [
            "not-found",
            "method-not-allowed",
            "body-timeout",
            "body-too-large",
            "unsupported-media-type",
            "invalid-body",
        ];
        for (_, name, _) in kinds {
            assert!(described.contains(&name) || general.contains(&name), "{name} is described nowhere");
        }
    }
}
