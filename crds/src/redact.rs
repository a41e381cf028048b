//! Redacts secrets from data that leaves the cluster: the plugin's report and the operator's notifications. This module
//! does no I/O.
//!
//! The first pass hides the free-text fields of a spec. A key cannot be reliably told apart from other words, so this
//! pass keeps only the fields and words that are known to be harmless. The second pass covers all text, because
//! messages and logs can quote secrets. It removes the secrets found in the first pass, container output, and the paths
//! and credentials in URLs.

use std::collections::BTreeSet;

use serde_json::Value;
use sidecar_util::{Endpoint, Hotkey};

use crate::v1alpha1::GROUP;

const HIDDEN: &str = "[hidden]";
/// If the name of an environment variable or flag contains one of these, its value is secret, whatever it looks like.
const SECRET_NAMES: [&str; 9] = ["key", "token", "secret", "pass", "pwd", "auth", "credential", "mnemonic", "seed"];
/// Minimum lengths of secrets to search for. Shorter values would match other text by chance.
const NAMED_LENGTH_MIN: usize = 6;
const RANDOM_LENGTH_MIN: usize = 16;
/// Prefix of the messages that [`container_fault`] builds.
const FAULT: &str = "container `";
/// Container failure reasons whose message comes from the kubelet, and not from the container's output.
pub const REASONS_WITHOUT_OUTPUT: [&str; 5] =
    ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "CreateContainerConfigError"];

/// Lower-case name suffixes of spec fields that hold only names, addresses, amounts or enum values. Such a field may
/// also be a list or map of strings.
const HARMLESS: &str = "name names key ref image path policy mode type protocol scheme exposure grant proof retention timing form kind \
    operator effect medium propagation apiversion resource signal unsatisfiable labels selector values limits requests size \
    sizelimit add drop accessmodes serviceaccount hotkey coldkey owners to id abandon group hash stake address ip ips \
    ipfamilies affinity repository packages requirements paths tag versions container containers calls schemes days workingdir";

/// Formats the message for a failing container. `detail` may contain the container's output, so redaction can remove
/// everything after the reason.
pub fn container_fault(container: &str, reason: &str, detail: &str) -> String {
    format!("{FAULT}{container}`: {reason}: {detail}")
}

/// Returns the part of `text` before the first output of a container other than the sidecar, if there is such output.
fn before_output(text: &str) -> Option<&str> {
    text.match_indices(FAULT).find_map(|(start, _)| {
        let (container, rest) = text[start + FAULT.len()..].split_once('`')?;
        let (reason, output) = rest.strip_prefix(": ")?.split_once(": ")?;
        let is_harmless = container == "sidecar" || REASONS_WITHOUT_OUTPUT.contains(&reason);
        (!is_harmless).then(|| &text[..text.len() - output.len()])
    })
}

/// Where in an object a value is located, which decides whether it is hidden.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// Kubernetes or the operator has written it.
    OutsideSpec,
    Harmless,
    FreeText,
}

impl Place {
    fn of_field(self, name: &str, value: &Value) -> Self {
        let lower = name.to_ascii_lowercase();
        match self {
            Self::OutsideSpec if name == "spec" => Self::FreeText,
            Self::FreeText
                if is_flat(value) && HARMLESS.split_whitespace().any(|end| ends_with_word(name, &lower, end)) =>
            {
                Self::Harmless
            }
            place => place,
        }
    }

    /// Returns whether `text` must be hidden. Names contain no spaces, so a harmless field with a space has been
    /// misused.
    fn hides(self, text: &str) -> bool {
        self == Self::FreeText || (self == Self::Harmless && text.contains(char::is_whitespace))
    }
}

/// Whether a name in `camelCase` ends with this word.
fn ends_with_word(name: &str, lower: &str, word: &str) -> bool {
    lower
        .strip_suffix(word)
        .is_some_and(|start| start.is_empty() || name[start.len()..].starts_with(char::is_uppercase))
}

/// Returns whether `value` is a scalar, or a list or map of strings.
fn is_flat(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().all(Value::is_string),
        Value::Object(fields) => fields.values().all(Value::is_string),
        _ => true,
    }
}

/// Redacts objects and text, and remembers the secrets that it has found.
pub struct Redactor {
    secrets: BTreeSet<String>,
    keeps_program_output: bool,
}

impl Redactor {
    /// Creates a redactor. Set `keeps_program_output` if the user has asked for the logs of their containers.
    pub fn new(keeps_program_output: bool) -> Self {
        Self { secrets: BTreeSet::new(), keeps_program_output }
    }

    /// Runs the first pass: hides the free text in `value` and remembers its secrets.
    pub fn strip(&mut self, value: &mut Value) {
        self.strip_at(Place::OutsideSpec, value);
    }

    fn strip_at(&mut self, place: Place, value: &mut Value) {
        let fields = match value {
            Value::Object(fields) => fields,
            Value::Array(items) => return items.iter_mut().for_each(|item| self.strip_at(place, item)),
            Value::String(text) if place.hides(text) => return self.strip_arguments(std::slice::from_mut(value)),
            _ => return,
        };
        fields.remove("managedFields");
        for (name, field) in fields {
            match (name.as_str(), field) {
                ("env" | "httpHeaders", Value::Array(entries)) => {
                    for entry in entries {
                        let name = entry["name"].as_str().unwrap_or_default().to_owned();
                        let value = entry.get_mut("value").map(Value::take);
                        self.strip_at(place, entry);
                        if let Some(Value::String(value)) = value {
                            self.note(&name, &value);
                            entry["value"] = HIDDEN.into();
                        }
                    }
                }
                ("command" | "args", Value::Array(arguments)) => self.strip_arguments(arguments),
                ("annotations" | "serviceAnnotations" | "volumeAttributes" | "options", Value::Object(entries)) => {
                    for (_, entry) in entries.iter_mut().filter(|(name, _)| !name.starts_with(&format!("{GROUP}/"))) {
                        *entry = HIDDEN.into();
                    }
                }
                ("endpoints" | "archiveEndpoints", Value::Array(entries)) if entries.iter().all(Value::is_string) => {
                    for entry in entries {
                        let url = entry.as_str().unwrap_or_default();
                        self.note_url(url);
                        *entry = Endpoint::from(url).to_string().into();
                        self.strip_at(Place::Harmless, entry);
                    }
                }
                ("path", Value::String(path)) if path.contains('?') => {
                    self.note_url(&format!("http://pod/{path}"));
                    *path = HIDDEN.into();
                }
                ("terminated", Value::Object(state)) if !self.keeps_program_output => drop(state.remove("message")),
                (name, field) => self.strip_at(place.of_field(name, field), field),
            }
        }
    }

    /// Redacts command-line arguments word by word, because one argument can be a whole script.
    fn strip_arguments(&mut self, arguments: &mut [Value]) {
        let mut flag = String::new();
        for argument in arguments {
            let mut words = Vec::new();
            for word in argument.as_str().unwrap_or_default().split_whitespace() {
                let before = std::mem::take(&mut flag);
                words.push(match word.split_once('=').filter(|(name, _)| is_name(name)) {
                    _ if is_secret_name(&before) && !word.starts_with("--") => self.value(&before, word),
                    Some((name, value)) => format!("{name}={}", self.value(name, value)),
                    None if is_name(word) && (word.starts_with("--") || (word.starts_with('-') && word.len() == 2)) => {
                        word.clone_into(&mut flag);
                        word.into()
                    }
                    None => self.value(&before, word),
                });
            }
            words.dedup_by(|a, b| a == HIDDEN && b == HIDDEN);
            *argument = words.join(" ").into();
        }
    }

    /// Redacts a value unless it is a small number after a long flag, a script name, an interpreter or a boolean.
    fn value(&mut self, name: &str, value: &str) -> String {
        self.note(name, value);
        let is_number = name.starts_with("--") && value.parse::<u16>().is_ok();
        let is_script = value.rsplit_once('.').is_some_and(|(_, ending)| ["py", "sh"].contains(&ending))
            && is_name(&value.replace('/', ""));
        let is_harmless =
            is_number || is_script || ["python", "python3", "sh", "bash", "true", "false"].contains(&value);
        if is_harmless && !is_secret_name(name) { value.into() } else { HIDDEN.into() }
    }

    /// Remembers a value for the second pass, unless it is an ordinary word that the report needs elsewhere.
    fn note(&mut self, name: &str, value: &str) {
        let value = value.trim().trim_matches(['"', '\'', ';']);
        // These flags and variables name a wallet's file, or a path of the sidecar.
        let is_reference = name.to_lowercase().ends_with("hotkey") || value.starts_with("/var/run/secrets/");
        if is_secret_name(name) && !is_reference && value.len() >= NAMED_LENGTH_MIN {
            self.secrets.insert(value.into());
        }
        if value.contains("://") {
            self.note_url(value);
        } else {
            let words = value.split(|c: char| !c.is_ascii_alphanumeric());
            self.secrets.extend(words.filter(|word| looks_random(word)).map(String::from));
        }
    }

    fn note_url(&mut self, url: &str) {
        let words = url.split(|c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '_'));
        let endpoint = Endpoint::from(url);
        let is_key = |word: &&str| endpoint.redact(word) != *word && !word.chars().all(|c| c.is_ascii_lowercase());
        self.secrets.extend(words.filter(is_key).map(String::from));
    }

    /// Runs the second pass on a value that has been through the first pass.
    pub fn json(&self, value: Value) -> Value {
        match value {
            Value::String(text) => self.text(&text).into(),
            Value::Array(items) => items.into_iter().map(|item| self.json(item)).collect(),
            Value::Object(fields) => fields.into_iter().map(|(name, field)| (name, self.json(field))).collect(),
            other => other,
        }
    }

    /// Runs the second pass on a string.
    pub fn text(&self, text: &str) -> String {
        let text = match before_output(text) {
            Some(start) if !self.keeps_program_output => format!("{start}{HIDDEN}"),
            _ => text.to_owned(),
        };
        // Reverse order replaces a secret before any shorter secret that is a prefix of it.
        let text = self.secrets.iter().rev().fold(text, |text, secret| text.replace(secret, HIDDEN));
        text.split_inclusive(|c: char| c.is_whitespace() || "\"`<>".contains(c)).map(without_url_secrets).collect()
    }
}

/// Keeps only scheme, host and port of a URL in a word.
fn without_url_secrets(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.into() };
    let url = rest.trim_end_matches(|c: char| c.is_whitespace() || "\"`<>:,.;')".contains(c));
    // A password can contain a slash.
    let host = url.rsplit('@').next().unwrap_or_default().split(['/', '?', '#']).next().unwrap_or_default();
    let is_host = url.split(['/', '?', '#']).next().is_some_and(|start| start.ends_with(host));
    format!("{scheme}://{}{}", if is_host { host } else { HIDDEN }, &rest[url.len()..])
}

fn is_name(word: &str) -> bool {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_plain && !word.split(['-', '_', '.']).any(looks_random)
}

fn is_secret_name(name: &str) -> bool {
    SECRET_NAMES.iter().any(|part| name.to_lowercase().contains(part))
}

fn looks_random(word: &str) -> bool {
    word.len() >= RANDOM_LENGTH_MIN && word.contains(|c: char| c.is_ascii_digit()) && word.parse::<Hotkey>().is_err()
}

#[cfg(test)]
mod tests {
    use kube::CustomResourceExt as _;
    use serde_json::json;

    use super::*;
    use crate::v1alpha1::{Miner, Network, Validator};

    fn redacted(mut value: Value) -> Value {
        let mut redactor = Redactor::new(false);
        redactor.strip(&mut value);
        redactor.json(value)
    }

    #[test]
    fn arguments_keep_only_their_flags_scripts_and_small_numbers() {
        let script = "TOKEN=abc python3 neurons/validator.py --netuid 7 --api-key 1234 --axon.port=8091 -p 99 -phunter2 'two words'";
        assert_eq!(
            redacted(json!({ "args": ["-c", script, "--password", "-x", "c2VjcmV0MTIzNDU2Nzg5MA=="] }))["args"],
            json!([
                "-c",
                "TOKEN=[hidden] python3 neurons/validator.py --netuid 7 --api-key [hidden] --axon.port=8091 -p [hidden]",
                "--password",
                "[hidden]",
                "[hidden]",
            ])
        );
    }

    #[test]
    fn planted_secrets_are_in_no_field_and_no_message() {
        let container = json!({
            "env": [{ "name": "WANDB_API_KEY", "value": "planted-a" }, { "name": "X", "value": "sk-planted0123456789abc" }],
            "args": ["--token", "planted-b", "--db=postgres://me:planted/c@db/x"],
            "livenessProbe": { "httpGet": { "path": "/?k=planted-d", "httpHeaders": [{ "name": "A", "value": "planted-e" }] } },
            "lifecycle": { "preStop": { "exec": { "command": ["curl", "planted-f"] } } },
        });
        let found = redacted(json!({
            "metadata": { "annotations": { "kubectl.kubernetes.io/last-applied-configuration": "planted-g" }, "managedFields": ["planted-h"] },
            "spec": { "containers": [container], "endpoints": ["wss://u:planted-i@host/v2/planted-j?k=planted-k", "host/planted-l"] },
            "state": { "terminated": { "message": "planted-m" } },
            "messages": [
                "planted-a planted-b sk-planted0123456789abc, 401 for key planted-j",
                "cannot reach (https://other:8/planted-n), or `redis://:planted/o@db`",
                "container `main`: CrashLoopBackOff: planted-p",
            ],
        }));
        assert!(!found.to_string().contains("planted"), "{found:#}");
        assert_eq!(found["spec"]["endpoints"], json!(["wss://host", "host"]));
        assert_eq!(found["messages"][1], "cannot reach (https://other:8), or `redis://[hidden]`");
    }

    /// A value with all fields of a schema, and one item in each list and map.
    fn filled(schema: &Value, text: &dyn Fn(&Value) -> Value) -> Value {
        let fields = schema["properties"].as_object().into_iter().flatten();
        match schema["type"].as_str() {
            Some("array") => json!([filled(&schema["items"], text)]),
            Some("object") if schema["additionalProperties"].is_object() => {
                json!({ "any": filled(&schema["additionalProperties"], text) })
            }
            Some("object") => fields.map(|(name, field)| (name.clone(), filled(field, text))).collect(),
            Some("boolean" | "integer" | "number") => Value::Null,
            _ => text(schema),
        }
    }

    fn specs(text: &dyn Fn(&Value) -> Value) -> Value {
        let spec = |crd| {
            let crd = serde_json::to_value(crd).unwrap();
            json!({ "spec": filled(&crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"], text) })
        };
        [Validator::crd(), Miner::crd(), Network::crd()].map(spec).into()
    }

    #[test]
    fn no_text_of_any_spec_keeps_a_secret_and_each_choice_stays() {
        let with_secrets = specs(&|_| "export API_TOKEN=planted".into());
        assert!(with_secrets.to_string().matches("planted").count() > 1000);
        let found = format!("{:#}", redacted(with_secrets));
        assert_eq!(found.lines().filter(|line| line.contains("planted")).collect::<Vec<_>>(), [""; 0]);

        let with_choices = specs(&|field| field["enum"].get(0).map_or(Value::Null, |_| "Choice".into()));
        let choices = |specs: &Value| -> Vec<String> {
            format!("{specs:#}").lines().filter(|line| line.contains("Choice")).map(String::from).collect()
        };
        assert_eq!(choices(&redacted(with_choices.clone())), choices(&with_choices));
    }

    #[test]
    fn unknown_field_is_hidden_and_its_secret_is_in_no_message() {
        let spec =
            json!({ "source": { "install": "export API_TOKEN=planted-a", "ref": "main" }, "future": "planted-b" });
        let found = redacted(json!({ "spec": spec, "status": { "message": "401 for planted-a" } }));
        assert!(!found.to_string().contains("planted"), "{found:#}");
        assert_eq!(found["spec"]["source"], json!({ "install": "[hidden] API_TOKEN=[hidden]", "ref": "main" }));
    }

    #[test]
    fn only_the_output_of_the_sidecar_and_the_texts_of_the_kubelet_stay() {
        let stays = |container, reason| {
            let text = format!("container `x` has restarted: {}: retry", container_fault(container, reason, "line"));
            Redactor::new(false).text(&text).contains("line")
        };
        assert!(stays("sidecar", "CrashLoopBackOff") && stays("main", "ImagePullBackOff"));
        assert!(!stays("main", "CrashLoopBackOff") && !stays("mycelium-install", "Error") && !stays("main", ""));
    }

    #[test]
    fn ordinary_values_stay_in_messages() {
        let hotkey = "5Frzxz1qmyABhyEUNVTpmBGzd2UvmEPYmojApuLmmWkoNJFZ";
        let message = format!("validator {hotkey} in default");
        let env = json!([{ "name": "ROLE", "value": "validator" }, { "name": "OWNER", "value": hotkey }]);
        let found = redacted(json!({ "env": env, "args": ["--wallet.hotkey", "default"], "message": message }));
        assert_eq!(found["message"], message);
    }
}
