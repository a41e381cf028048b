//! The commit of `spec.source`. It is an update like the digest of an image, but a pod cannot do without it.
//!
//! So the first commit of a repository and ref is a part of the edit, and waits for no delay and no approval. Until it is known, the
//! spec cannot be applied.

use crds::v1alpha1::conditions::reason;

use super::facts::Facts;
use super::history::{History, Update};
use crate::model::feed::{Followed, HEAD, Release};

/// The commit for the spec, which is `None` without a source. An error is reason and message of `UpToDate`.
pub(super) fn resolve(facts: &Facts<'_>, history: &History) -> Result<Option<Update>, (&'static str, String)> {
    let spec = &facts.workload.spec;
    let Some((source, followed)) = spec.source.as_ref().zip(Followed::source(spec)) else { return Ok(None) };
    // To turn updates off ends the tries of a commit that has not worked.
    if spec.updates.is_none()
        && let Some(working) = history.working_updates().into_iter().find(|update| update.template == followed.template)
    {
        return Ok(Some(working));
    }
    if let Some(known) = history.commit_of(source) {
        return Ok(Some(known));
    }
    // After a change of the ref, the first commit would be a step back.
    if let (Some(digest), Ok(feed), None) = (source.initial_commit.clone(), &followed.feed, &history.working) {
        let tag = source.git_ref.clone().unwrap_or(HEAD.into());
        return Ok(Some(Update { image: feed.image(&Release { tag, digest }), template: followed.template }));
    }
    match (followed.feed, facts.registry.answers.get(&followed.container)) {
        (Ok(feed), Some(Ok(release))) => Ok(Some(Update { template: followed.template, image: feed.image(release) })),
        (_, Some(Err(problem))) => Err((reason::SOURCE_UNRESOLVED, problem.message.clone())),
        _ => Err((reason::DOWNLOADING, "the operator is looking up the commit on the git server".into())),
    }
}
