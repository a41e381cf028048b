//! Saves and restores the chart values, and every Secret and ConfigMap that they refer to.
//!
//! The values are read from Helm's release Secret, because Helm may not be in the `PATH` of a cron job.

use std::io::Write as _;

use anyhow::{Context as _, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::read::GzDecoder;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use serde_json::{Value, json};

use super::directory::Directory;
use super::hotkeys::KnownKeys;
use super::index::Chart;
use super::objects::{self, Object, SECRET};
use super::say;
use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::storage;
use crate::output::{Format, shell};

pub(super) const SUBJECT: &str = "the chart values";
const DEFAULT_NOTIFICATION_SECRET: &str = "mycelium-notifications";

/// Mycelium's Helm release.
pub(super) struct Release {
    /// A `Kubectl` for the namespace of the Helm release.
    kubectl: Kubectl,
    /// The values that the user has set. `None` if another tool has rendered the chart, as Argo CD does.
    pub(super) values: Option<Value>,
}

impl Release {
    pub(super) fn find(kubectl: &Kubectl) -> Result<Self> {
        #[derive(Deserialize)]
        struct Record {
            config: Option<Value>,
        }
        let operator = storage::operator(kubectl)?.metadata;
        let kubectl = kubectl.in_namespace(&operator.namespace.unwrap_or_default());
        let name = operator.annotations.unwrap_or_default().remove("meta.helm.sh/release-name").unwrap_or_default();
        let mut records: List<Secret> =
            kubectl.get(&["secrets", &format!("--selector=owner=helm,status=deployed,name={name}")])?;
        let Some(record) = records.items.pop().and_then(|secret| secret.data?.remove("release")) else {
            return Ok(Self { kubectl, values: None });
        };
        let json = std::io::read_to_string(GzDecoder::new(&*BASE64_STANDARD.decode(record.0)?))?;
        let record: Record = serde_json::from_str(&json).context("cannot read the Helm release")?;
        Ok(Self { kubectl, values: Some(record.config.unwrap_or(json!({}))) })
    }

    pub(super) fn save(&self, directory: &mut Directory, keys: &KnownKeys) -> Result<()> {
        let values = without_images(self.values.clone().unwrap_or(json!({})));
        let mut references = objects::references(&values);
        references.extend(objects::references(&json!({ "secret": notification_secret(&values) })));
        let mut resources = objects::fetch(&self.kubectl, &references)?;
        for secret in resources.iter_mut().filter(|object| object.kind == SECRET) {
            for entry in keys.remove_copies(secret)? {
                say(&format!(
                    "note: the entry `{entry}` of the Secret `{}` contains a wallet key, so it is left out",
                    secret.name()
                ));
            }
        }
        let chart = Chart {
            values: directory.add_yaml("chart-values", &values)?,
            resources: directory.add_yaml("chart-resources", &objects::list(&resources))?,
        };
        directory.update(|index| index.chart = Some(chart))
    }
}

fn notification_secret(values: &Value) -> &str {
    values["operator"]["notificationSecret"].as_str().unwrap_or(DEFAULT_NOTIFICATION_SECRET)
}

/// Verifies the saved files. If the installed chart values differ, returns a hint on how to apply the saved values.
pub(super) fn compare(kubectl: &Kubectl, directory: &Directory) -> Result<Option<String>> {
    let (Some(chart), installed) = (&directory.index.chart, Release::find(kubectl)?.values) else { return Ok(None) };
    directory.verify(&chart.resources)?;
    let stored: Value = directory.read_yaml(&chart.values)?;
    let saved = without_images(stored.clone());
    if installed.is_none_or(|installed| without_images(installed) == saved) {
        return Ok(None);
    }
    let mut file = directory.path_of(&chart.values);
    // Version 1 backups also contain the images. Write the values without them to a temporary file, because the backup
    // may be read-only and its checksums must remain valid.
    if saved != stored {
        let mut copy = tempfile::Builder::new().prefix("mycelium-values-").suffix(".yaml").tempfile()?;
        copy.write_all(Format::Yaml.text(&saved)?.as_bytes())?;
        file = copy.keep()?.1;
    }
    let command = shell(["kubectl", "mycelium", "install", "--values", &file.to_string_lossy()]);
    Ok(Some(format!("This installation has different chart values. To use the saved ones: {command}")))
}

/// Removes the image settings from chart values, because a new server may not have the old server's images.
fn without_images(mut values: Value) -> Value {
    if let Some(sections) = values.as_object_mut() {
        sections.retain(|_, section| {
            let Some(fields) = section.as_object_mut() else { return true };
            fields.remove("image").is_none() || !fields.is_empty()
        });
    }
    values
}

/// Restores every Secret and ConfigMap that the chart values refer to. A practice restore (`is_production` is false)
/// skips the notification Secret, because it would send false alerts, and its heartbeat would hide a real outage.
pub(super) fn restore(kubectl: &Kubectl, directory: &Directory, is_production: bool) -> Result<()> {
    let Some(chart) = &directory.index.chart else { return Ok(()) };
    let (values, release) = (directory.read_yaml(&chart.values)?, Release::find(kubectl)?);
    for mut object in directory.read_yaml::<List<Object>>(&chart.resources)?.items {
        if is_production || object.name() != notification_secret(&values) {
            object.metadata.namespace = None;
            object.provide(&release.kubectl)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_no_settings() {
        let image = json!({ "repository": "localhost/mycelium", "tag": "old" });
        let values = json!({ "operator": { "image": image, "replicas": 1 }, "sidecar": { "image": image }, "imagePullSecrets": ["a"] });
        assert_eq!(without_images(values), json!({ "operator": { "replicas": 1 }, "imagePullSecrets": ["a"] }));
    }
}
