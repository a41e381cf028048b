//! Describes the crashes in a workload's status.

use crds::v1alpha1::CrashStatus;
use jiff::Timestamp;

use crate::output;

/// Returns a sentence about a crash or a series of crashes.
pub(crate) fn describe(crash: &CrashStatus, now: Timestamp) -> String {
    let (time, age) = (output::exact_time(crash.time.0), output::duration(output::seconds_since(crash.time.0, now)));
    let revision = crash.revision.map_or_default(|number| format!(" of revision {number}"));
    let series = if crash.count > 1 { format!(" ({} times in a row)", crash.count) } else { String::new() };
    format!("{time}, {age} ago: container `{}`{revision}: {}{series}", crash.container, crash.cause)
}
