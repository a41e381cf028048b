//! Picks the earliest or latest of several times, blocks or durations, ignoring those that are unknown.

/// Returns the smallest known value, or `None` if no value is known.
pub(super) fn earliest<T: Ord>(values: impl IntoIterator<Item = Option<T>>) -> Option<T> {
    values.into_iter().flatten().min()
}

/// Returns the largest known value, or `None` if no value is known.
pub(super) fn latest<T: Ord>(values: impl IntoIterator<Item = Option<T>>) -> Option<T> {
    values.into_iter().flatten().max()
}
