//! Loads a container's [`Variables`] from the cluster, and stores their changes.

use anyhow::{Context as _, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Container, EnvFromSource, Secret};
use serde_json::{Value, json};
use sidecar_util::random;

use super::kubectl::{List, MINERS, VALIDATORS};
use super::target::Target;
use super::variables::{Source, Values, Variables};
use super::{pod_spec, storage};

/// Label of the Secrets that `env` creates. Its value is the name of the workload's pod. They have no owner, because a
/// Validator that is deleted and applied again needs them.
const VARIABLES_OF: &str = "mycelium.network/variables-of";
/// The age below which an unused Secret is kept, because another command may be about to use it.
const UNUSED_MIN: SignedDuration = SignedDuration::from_hours(1);

pub(crate) struct Environment<'a> {
    target: &'a Target,
    container: Container,
    pub(crate) variables: Variables,
}

impl<'a> Environment<'a> {
    pub(crate) fn read(target: &'a Target, container: &str) -> Result<Self> {
        let container = pod_spec::container(&storage::template(&target.workload), container)?.clone();
        let sources = container.env_from.iter().flatten().map(|entry| source(target, entry)).collect::<Result<_>>()?;
        let variables = Variables { env: container.env.clone().unwrap_or_default(), sources };
        Ok(Self { target, container, variables })
    }

    /// Creates the new Secrets, and then changes the template in one request.
    pub(crate) fn store(mut self) -> Result<()> {
        let pod = self.target.object_name();
        for source in self.variables.sources.iter_mut().filter(|source| source.needs_secret()) {
            let name = format!("{pod}-env-{:08x}", random::value::<u32>());
            let data = source.values.iter().map(|(key, value)| (key.clone(), ByteString(value.clone()))).collect();
            let mut secret = json!(Secret { data: Some(data), ..Secret::default() });
            secret["metadata"] = json!({ "name": name, "labels": { VARIABLES_OF: pod } });
            self.target.kubectl.send(&["create", "--filename=-"], &secret)?;
            source.use_secret(name);
        }

        let fields = json!(self.variables.fields());
        self.target.rewrite(|workload, spec, _| {
            let template = storage::template(workload);
            let now = pod_spec::container(&template, &self.container.name)?;
            ensure!(
                (&now.env, &now.env_from) == (&self.container.env, &self.container.env_from),
                "something else has just changed the variables: repeat the command"
            );
            let container = in_template(spec, &self.container.name).context("the container has been removed")?;
            for field in ["env", "envFrom"] {
                match fields.get(field) {
                    Some(value) => container.insert(field.into(), value.clone()),
                    None => container.remove(field),
                };
            }
            Ok(())
        })
    }
}

fn in_template<'a>(spec: &'a mut Value, name: &str) -> Option<&'a mut serde_json::Map<String, Value>> {
    let lists = spec["template"]["spec"].as_object_mut()?.iter_mut();
    let lists = lists.filter(|(field, _)| ["containers", "initContainers"].contains(&field.as_str()));
    let mut containers = lists.filter_map(|(_, list)| list.as_array_mut()).flatten();
    containers.find(|container| container["name"] == name)?.as_object_mut()
}

/// Reads an entry of `envFrom`. A missing object is empty, because it may be optional.
fn source(target: &Target, entry: &EnvFromSource) -> Result<Source> {
    let object = Source::object(entry);
    let mut source = Source { entry: entry.clone(), values: Values::new(), is_own: false };
    if entry.secret_ref.is_some() {
        let secret: Secret = target.kubectl.find(&object)?.unwrap_or_default();
        source.is_own = secret.metadata.labels.is_some_and(|labels| labels.contains_key(VARIABLES_OF));
        source.values.extend(secret.data.into_iter().flatten().map(|(key, value)| (key, value.0)));
    } else {
        let config_map: ConfigMap = target.kubectl.find(&object)?.unwrap_or_default();
        source.values.extend(config_map.data.into_iter().flatten().map(|(key, value)| (key, value.into_bytes())));
    }
    Ok(source)
}

/// Deletes the workload's Secrets that no spec, pod or history in the namespace refers to. A copy of a Validator can
/// use the Secrets of the original.
pub(crate) fn delete_unused(target: &Target) -> Result<()> {
    let selector = format!("--selector={VARIABLES_OF}={}", target.object_name());
    let own: List<Secret> = target.kubectl.get(&["secrets", &selector])?;
    let is_old = |created: Timestamp| Timestamp::now().duration_since(created) > UNUSED_MIN;
    let old = own.items.into_iter().map(|secret| secret.metadata);
    let old = old.filter(|secret| secret.creation_timestamp.as_ref().is_some_and(|created| is_old(created.0)));
    let mut names: Vec<String> = old.filter_map(|secret| secret.name).collect();
    if names.is_empty() {
        return Ok(());
    }
    let users = target.kubectl.run(&["get", &format!("{VALIDATORS},{MINERS},pods,configmaps"), "--output=json"])?;
    names.retain(|name| !users.contains(name));
    for name in names {
        target.kubectl.run(&["delete", "secret", &name, "--ignore-not-found"])?;
    }
    Ok(())
}
