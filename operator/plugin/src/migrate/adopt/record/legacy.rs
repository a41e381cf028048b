//! Reads migration records of format versions 1 and 2. The fields that later versions add are optional.

use super::{Migration, Stage, VERSION, Verdict};

/// Converts a record to the current format version.
pub(super) fn upgrade(mut record: Migration) -> Migration {
    // Version 1 has no verdict, and a migration that reached this stage has succeeded.
    if record.version == 1 && record.stage == Stage::Migrated {
        record.verdict = Some(Verdict::NoReference);
    }
    Migration { version: VERSION, ..record }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::Value;
    use sidecar_data::Inventory;

    use super::*;

    #[test]
    fn record_and_inventory_of_version_2_open() {
        let text = include_str!("../../../../../../e2e/compatibility/70e15b6f/adopt.v2/move.json");
        let mut sample: Value = serde_json::from_str(text).unwrap();
        let record = Migration::parse(sample.clone()).unwrap();
        sample["version"] = VERSION.into();
        assert_eq!(serde_json::to_value(record).unwrap(), sample);
        let text = include_str!("../../../../../../e2e/compatibility/70e15b6f/adopt.v2/copied-1.json");
        assert!(serde_json::from_str::<Inventory>(text).unwrap()[Path::new("scores")].has_stamp(0, 1_800_000_000));
    }

    #[test]
    fn records_of_version_1_keep_all_their_fields() {
        let samples: Vec<Value> = serde_json::from_str(include_str!("../../../../tests/adopt/moves-v1.json")).unwrap();
        let released = [
            include_str!("../../../../../../e2e/compatibility/2f496c57/move-pm2.json"),
            include_str!("../../../../../../e2e/compatibility/2f496c57/move-compose.json"),
        ];
        for sample in samples.into_iter().chain(released.map(|text| serde_json::from_str(text).unwrap())) {
            let record = Migration::parse(sample.clone()).unwrap();
            assert_eq!(record.has_succeeded(), record.stage == Stage::Migrated);
            let written = serde_json::to_value(record).unwrap();
            // `cachedAt` can be dropped: without the time of the early copy, the final copy includes the whole cache.
            for (name, value) in
                sample.as_object().unwrap().iter().filter(|(name, _)| *name != "version" && *name != "cachedAt")
            {
                assert_eq!(written[name], *value, "{name}");
            }
        }
    }
}
