//! The registry operations that a release needs, on top of the OCI client library.
//!
//! An image's tag points to an index with one image per CPU architecture, so that a second builder can add its
//! architecture under the same tag.

use anyhow::{Context as _, Result, anyhow};
use docker_credential::DockerCredential;
use oci_client::{
    Client, Reference, RegistryOperation,
    client::{ClientConfig, ClientProtocol},
    errors::{OciDistributionError, OciErrorCode},
    secrets::RegistryAuth,
};
use serde_json::{Value, json};

use super::{Artifact, Target};
use crate::image::archive::MANIFEST;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// A registry, with the credentials of the person who runs the release.
pub(super) struct Registry {
    client: Client,
    auth: RegistryAuth,
    target: Target,
}

/// Whether an artifact is published already.
pub(super) enum Published {
    /// Its tag exists with the same content.
    Yes,
    /// Its tag exists with other content.
    OtherContent,
    /// These manifests are missing.
    No(Vec<Manifest>),
}

/// A manifest and its tag.
pub(super) struct Manifest {
    tag: String,
    media_type: &'static str,
    content: Vec<u8>,
}

impl Registry {
    pub(super) fn new(target: &Target) -> Result<Self> {
        let host = target.registry.split('/').next().unwrap_or_default();
        // As container tools do it: a registry on this machine needs no certificate.
        let local = ["localhost", "127.0.0.1"].contains(&host.split(':').next().unwrap_or_default());
        let protocol = if local { ClientProtocol::Http } else { ClientProtocol::Https };
        let client = Client::try_from(ClientConfig { protocol, ..ClientConfig::default() })
            .context("cannot create an HTTP client")?;
        let credential =
            docker_credential::get_credential(host).or_else(|_| docker_credential::get_podman_credential(host));
        let auth = match credential {
            Ok(DockerCredential::UsernamePassword(user, password)) => RegistryAuth::Basic(user, password),
            Ok(DockerCredential::IdentityToken(token)) => RegistryAuth::Bearer(token),
            Err(_) => RegistryAuth::Anonymous,
        };
        Ok(Self { client, auth, target: target.clone() })
    }

    /// Checks that this user may upload to a repository.
    pub(super) async fn log_in(&self, repository: &str) -> Result<()> {
        let reference = self.reference(repository, &self.target.tag)?;
        let authenticated = self.client.auth(&reference, &self.auth, RegistryOperation::Push).await;
        authenticated.map(drop).map_err(|error| self.failure(error))
    }

    /// Compares an artifact with what its tag has.
    pub(super) async fn find(&self, artifact: &Artifact) -> Result<Published> {
        let tag = &self.target.tag;
        // The same rights as for the upload, so that a missing right shows before anything is published.
        self.log_in(&artifact.name).await?;
        let reference = self.reference(&artifact.name, tag)?;
        let pulled = self.client.pull_manifest_raw(&reference, &self.auth, &[MANIFEST, INDEX]).await;
        let present = match pulled {
            Ok((content, _)) => Some(content),
            Err(error) if is_missing(&error) => None,
            Err(error) => return Err(self.failure(error)),
        };
        let own = |tag: String| Manifest { tag, media_type: MANIFEST, content: artifact.manifest.clone() };
        let Some(architecture) = artifact.architecture else {
            return Ok(match present {
                None => Published::No(vec![own(tag.clone())]),
                Some(content) if content == artifact.manifest => Published::Yes,
                Some(_) => Published::OtherContent,
            });
        };
        let index = match present.map(|content| serde_json::from_slice(&content)) {
            None => Value::Null,
            Some(Ok(index)) => index,
            Some(Err(_)) => return Ok(Published::OtherContent),
        };
        Ok(match with_image(&index, artifact.index_entry(MANIFEST)) {
            Some(new) if new == index => Published::Yes,
            Some(new) => Published::No(vec![
                own(format!("{tag}-{architecture}")),
                Manifest { tag: tag.clone(), media_type: INDEX, content: new.to_string().into() },
            ]),
            None => Published::OtherContent,
        })
    }

    /// Uploads the blobs of an artifact.
    pub(super) async fn upload(&self, artifact: &Artifact) -> Result<()> {
        let reference = self.reference(&artifact.name, &self.target.tag)?;
        for blob in &artifact.blobs {
            let pushed = self.client.push_blob(&reference, &blob.content, &blob.digest).await;
            pushed.map_err(|error| self.failure(error))?;
        }
        Ok(())
    }

    /// Makes an artifact visible.
    pub(super) async fn publish(&self, artifact: &Artifact, manifests: &[Manifest]) -> Result<()> {
        for manifest in manifests {
            let reference = self.reference(&artifact.name, &manifest.tag)?;
            let media_type = manifest.media_type.parse().context("a media type is a header value")?;
            let pushed = self.client.push_manifest_raw(&reference, manifest.content.clone(), media_type).await;
            pushed.map_err(|error| self.failure(error))?;
        }
        Ok(())
    }

    fn reference(&self, repository: &str, tag: &str) -> Result<Reference> {
        let text = format!("{}/{repository}:{tag}", self.target.registry);
        text.parse().with_context(|| format!("REGISTRY: `{}` is not a registry with a path", self.target.registry))
    }

    /// The failure in one line, with the fix where there is one.
    fn failure(&self, error: OciDistributionError) -> anyhow::Error {
        let registry = &self.target.registry;
        match error {
            OciDistributionError::AuthenticationFailure(_)
            | OciDistributionError::UnauthorizedError { .. }
            | OciDistributionError::ServerError { code: 401 | 403, .. } => anyhow!(
                "registry {registry} refuses the upload: log in with `docker login` or `podman login`, with an account that may push"
            ),
            OciDistributionError::RequestError(error) => {
                let mut cause: &dyn std::error::Error = &error;
                while let Some(source) = cause.source() {
                    cause = source;
                }
                anyhow!("cannot reach registry {registry}: {cause}")
            }
            error => anyhow!("registry {registry} refuses the upload: {error}"),
        }
    }
}

fn is_missing(error: &OciDistributionError) -> bool {
    match error {
        OciDistributionError::ImageManifestNotFoundError(_) | OciDistributionError::ServerError { code: 404, .. } => {
            true
        }
        OciDistributionError::RegistryError { envelope, .. } => envelope.errors.iter().any(|error| {
            matches!(error.code, OciErrorCode::ManifestUnknown | OciErrorCode::NameUnknown | OciErrorCode::NotFound)
        }),
        _ => false,
    }
}

/// The index with this image: the same index if it has the image, `None` if it has another one for the same processor.
fn with_image(index: &Value, entry: Value) -> Option<Value> {
    let mut entries = match &index["manifests"] {
        Value::Array(entries) => entries.clone(),
        // Either there is nothing under the tag, or something that is not ours.
        _ if index.is_null() => Vec::new(),
        _ => return None,
    };
    let processor = |entry: &Value| entry["platform"]["architecture"].as_str().map(str::to_owned);
    match entries.iter().find(|present| processor(present) == processor(&entry)) {
        Some(present) if present["digest"] == entry["digest"] => return Some(index.clone()),
        Some(_) => return None,
        None => entries.push(entry),
    }
    entries.sort_by_key(processor);
    Some(json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": entries }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(architecture: &str, digest: &str) -> Value {
        json!({ "digest": digest, "platform": { "architecture": architecture, "os": "linux" } })
    }

    #[test]
    fn a_second_builder_adds_its_processor_and_changes_no_other() {
        let first = with_image(&Value::Null, entry("arm64", "sha256:1")).unwrap();
        let both = with_image(&first, entry("amd64", "sha256:2")).unwrap();
        assert_eq!(both["manifests"], json!([entry("amd64", "sha256:2"), entry("arm64", "sha256:1")]));
        assert_eq!(with_image(&both, entry("arm64", "sha256:1")), Some(both.clone()));
        assert_eq!(with_image(&both, entry("arm64", "sha256:3")), None);
        assert_eq!(with_image(&json!({ "layers": [] }), entry("arm64", "sha256:1")), None);
    }
}
