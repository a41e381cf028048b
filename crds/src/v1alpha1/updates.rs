//! Automatic updates of a container's image, with a rollback if the new image does not work.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Follow a tag or a range of versions in the registry of a container's image. The operator downloads a new image, replaces the pod,
/// and goes back if the new image does not work. It never changes the spec. With `source`, it
/// follows the commits of the repository in the same way.
///
/// Example: `{versions: "^1.4", delaySeconds: 3600}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.tag) || !has(self.versions)")
    .message("updates.tag and updates.versions are mutually exclusive: remove one of them"))]
#[serde(rename_all = "camelCase")]
pub struct UpdatesSpec {
    /// Name of the container in `template` to update. Containers that use the same image are updated together.
    /// Default: the first container in `sidecar.containers`, or else in the template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub container: Option<String>,
    /// Image tag to track. Default: the tag of the container's image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"))]
    pub tag: Option<String>,
    /// Version range to track. The operator selects the highest matching tag, such as `1.4.2`, `v1.4` or `2027.01.0`,
    /// and reports a tag that looks newer but cannot be read.
    ///
    /// Example: `">=1.4, <3"`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub versions: Option<String>,
    /// Up to 8 other images in the template to auto-update. Unlisted images are not updated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub additional_images: Vec<AdditionalImage>,
    /// Up to 16 files or directories in the repository to watch. A git commit is installed only if one of them differs
    /// from the running commit, or if the subnet has raised its version key. Requires `source`. Default: every commit
    /// is installed.
    ///
    /// Example: `[my_subnet/__init__.py]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub paths: Vec<String>,
    /// Seconds between checks for updates, 10 to 86400. The operator checks sooner when the subnet raises its version
    /// key. Default: 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86400))]
    pub interval_seconds: Option<u32>,
    /// Seconds that an image must remain the latest before it is deployed, up to 30 days. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub delay_seconds: Option<u32>,
    /// Weekly maintenance window in which updates may start. Rollbacks ignore the window. Default: any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<UpdateWindow>,
    /// Postpone updates until the first pod has set weights or served requests, so that there is a working revision to
    /// roll back to. The wait also ends if the pod fails, if it does neither for five epochs (typically 6 hours), or if
    /// the subnet raises its version key. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_first_pod: bool,
    /// Deploy an update only if it matches `approvedDigest`. The `ImageCurrent` condition shows the digest awaiting
    /// approval. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_approval: bool,
    /// The approved update: an image digest (`sha256:` followed by 64 hexadecimal digits) or a git commit hash. For a
    /// release with several images, use the combined digest in `status.updates.availableDigest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^((sha256:)?[0-9a-f]{64}|[0-9a-f]{40})$"))]
    pub approved_digest: Option<String>,
    /// Connect to the registry without TLS. Credentials from the image pull secret are also sent unencrypted.
    /// Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain_http: bool,
}

/// An additional image to auto-update.
///
/// Example: `{container: worker}`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.tag) || !has(self.versions)")
    .message("an additional image cannot have both tag and versions: remove one of them"))]
#[serde(rename_all = "camelCase")]
pub struct AdditionalImage {
    /// Name of a container in `template` that uses the image.
    #[schemars(length(min = 1, max = 63))]
    pub container: String,
    /// Image tag to track. Default: the tag of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"))]
    pub tag: Option<String>,
    /// Version range to track. The operator selects the highest matching tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub versions: Option<String>,
}

/// A time of the day in UTC, on some days of the week.
///
/// Example: `{days: [Mon, Tue, Wed, Thu], start: "08:00", end: "14:00"}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdateWindow {
    /// Days on which the window opens. Default: all days.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 7))]
    pub days: Vec<Day>,
    /// Time at which the window opens, as `HH:MM` in UTC.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"))]
    pub start: String,
    /// Time at which the window closes, as `HH:MM` in UTC. If it is at or before `start`, the window closes the next
    /// day.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"))]
    pub end: String,
}

/// A day of the week.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Day {
    Mon,
    Tue,
    Wed,
    Thu,
    Fri,
    Sat,
    Sun,
}

/// Images of the container in `spec.updates`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdatesStatus {
    /// Image that the pod is running or is about to run, including its digest. If `source` is set, this and the related
    /// fields use the format `URL:REF@COMMIT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Latest image in the registry, if it differs from `image`. The `ImageCurrent` condition explains why it has not
    /// been deployed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available: Option<String>,
    /// Other new images in the same release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_available: Vec<String>,
    /// Value to set in `approvedDigest` to approve all images in the pending release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_digest: Option<String>,
    /// Time since which the release has been pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_since: Option<Time>,
    /// The last 20 images that were rolled back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<String>,
}
