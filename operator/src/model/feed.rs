//! What a node follows in a registry, and what the registry can answer. Pure.

use crds::v1alpha1::conditions::reason;
use oci_client::Reference;
use semver::{Version, VersionReq};

use crate::model::node::NodeSpec;

/// Which image of a repository is the newest one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Selector {
    Tag(String),
    Versions(VersionReq),
}

/// Nodes with the same feed share their checks.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Feed {
    pub(crate) registry: String,
    pub(crate) repository: String,
    pub(crate) selector: Selector,
    pub(crate) plain_http: bool,
}

/// `spec.updates`, resolved with the template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Followed {
    pub(crate) container: String,
    /// The container's image in the template.
    pub(crate) template: String,
    pub(crate) feed: Result<Feed, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) tag: String,
    pub(crate) digest: String,
}

/// Why a check has no result, as a condition says it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FeedProblem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Followed {
    /// `None` without `spec.updates`. An error names the field and the fix.
    pub(crate) fn of(spec: &NodeSpec) -> Option<Result<Self, String>> {
        let updates = spec.updates.as_ref()?;
        let pod = spec.template.spec.read();
        let container =
            updates.container.clone().or_else(|| spec.programs(&pod).into_iter().next()).unwrap_or_default();
        let mut all = pod.containers.iter().chain(pod.init_containers.iter().flatten());
        let Some(template) = all.find(|one| one.name == container).and_then(|one| one.image.clone()) else {
            return Some(Err(format!(
                "updates.container: the template has no container `{container}` with an image: name one that it has"
            )));
        };
        let feed = || {
            let image: Reference = template.parse().map_err(|_| {
                format!("template: `{template}` is no image name: use the form registry.example/subnet/validator:1.0")
            })?;
            let selector = match (&updates.versions, updates.tag.as_deref().or(image.tag())) {
                (Some(range), _) => Selector::Versions(range.parse().map_err(|error| {
                    format!("updates.versions: `{range}` is no range of versions: {error}: use a form such as `^1.4` or `>=1.4, <3`")
                })?),
                (None, Some(tag)) => Selector::Tag(tag.to_owned()),
                (None, None) => return Err(format!("updates: the image `{template}` has no tag to follow: set updates.tag or updates.versions")),
            };
            let (registry, repository) = (image.registry().to_owned(), image.repository().to_owned());
            Ok(Feed { registry, repository, selector, plain_http: updates.plain_http })
        };
        Some(Ok(Self { feed: feed(), container, template }))
    }
}

impl Feed {
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.registry, self.repository)
    }

    pub(crate) fn image(&self, release: &Release) -> String {
        format!("{}:{}@{}", self.name(), release.tag, release.digest)
    }

    /// The tag with the highest version in a range.
    pub(crate) fn highest(&self, range: &VersionReq, tags: &[String]) -> Result<String, FeedProblem> {
        let versions = || tags.iter().filter_map(|tag| Some((version(tag)?, tag)));
        if let Some((_, tag)) = versions().filter(|(version, _)| range.matches(version)).max() {
            return Ok(tag.clone());
        }
        let name = self.name();
        let message = match versions().max() {
            Some((_, highest)) => {
                format!(
                    "no tag of `{name}` is in the range `{range}`, and the highest is `{highest}`: correct updates.versions"
                )
            }
            None => format!("no tag of `{name}` is a version such as 1.4.2: follow a tag with updates.tag"),
        };
        Err(FeedProblem { reason: reason::IMAGE_NOT_FOUND, message })
    }
}

/// The version that a tag stands for.
pub(crate) fn version(tag: &str) -> Option<Version> {
    tag.strip_prefix('v').unwrap_or(tag).parse().ok()
}
