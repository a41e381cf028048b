//! Tests that the committed CRDs and examples match the Rust types.

use std::fs;
use std::path::Path;

use crds::v1alpha1::{Miner, Network, Validator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

fn workspace(path: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

#[test]
fn committed_crds_match_the_types() {
    for (name, text) in crds::files().unwrap() {
        let committed = fs::read_to_string(workspace("charts/mycelium-crds/templates").join(&name)).unwrap_or_default();
        assert!(committed == text, "{name} is out of date: run `make generate`");
    }
}

#[test]
fn crds_contain_no_helm_template() {
    for (name, text) in crds::files().unwrap() {
        assert!(!text.contains("{{"), "{name} contains `{{{{`, which Helm treats as a template");
    }
}

#[test]
fn examples_use_existing_fields_only() {
    fn read<T: DeserializeOwned + Serialize>(name: &str, text: &str) -> Value {
        let object: T = serde_saphyr::from_str(text).unwrap_or_else(|error| panic!("{name}: {error}"));
        serde_json::to_value(object).unwrap()
    }
    fn check(name: &str, written: &Value, read: &Value) {
        match written {
            Value::Object(fields) => fields.iter().for_each(|(field, value)| {
                check(
                    &format!("{name}: {field}"),
                    value,
                    read.get(field).unwrap_or_else(|| panic!("{name} has no `{field}`")),
                );
            }),
            Value::Array(items) => items.iter().enumerate().for_each(|(i, item)| check(name, item, &read[i])),
            _ => {}
        }
    }
    let examples = fs::read_dir(workspace("crds/examples")).unwrap().map(|entry| entry.unwrap().path());
    let examples: Vec<_> =
        examples.filter(|path| path.extension().is_some_and(|extension| extension == "yaml")).collect();
    assert!(examples.len() >= 6, "{examples:?}");
    let mut manifests: Vec<_> =
        examples.iter().map(|path| (path.display().to_string(), fs::read_to_string(path).unwrap())).collect();
    let readme = fs::read_to_string(workspace("README.md")).unwrap();
    let (manifest, _) = readme.split_once("```yaml\n").unwrap().1.split_once("```").unwrap();
    manifests.push(("README.md".into(), manifest.into()));
    for (name, text) in manifests {
        // Further documents in a file are objects of Kubernetes itself.
        let text = text.split("\n---\n").next().unwrap().to_owned();
        let written: Value = serde_saphyr::from_str(&text).unwrap();
        let object = match written["kind"].as_str() {
            Some("Network") => read::<Network>(&name, &text),
            Some("Validator") => read::<Validator>(&name, &text),
            Some("Miner") => read::<Miner>(&name, &text),
            kind => panic!("{name}: {kind:?}"),
        };
        check(&name, &written, &object);
    }
}

#[test]
fn crds_stay_far_below_the_size_limits() {
    // etcd rejects requests above 1.5 MiB, and the Secret of a Helm release has room for 1 MiB of compressed chart.
    let total: usize = crds::v1alpha1::crds().iter().map(|crd| serde_json::to_vec(crd).unwrap().len()).sum();
    assert!(total < 400 * 1024, "{total} bytes");
}
