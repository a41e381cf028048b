use super::*;

/// Returns the chosen tag and the skipped tag, each as an empty string if there is none.
fn choose(versions: &Versions, tags: &str) -> [String; 2] {
    let mut ranking = Ranking::new(versions);
    tags.split(' ').for_each(|tag| ranking.add(tag));
    let skipped = ranking.skipped().map(|message| message.split('`').nth(1).unwrap().to_owned());
    [ranking.chosen().map(|tag| tag.name.clone()), skipped].map(Option::unwrap_or_default)
}

#[test]
fn a_tag_with_a_clear_meaning_is_a_version() {
    for (range, tags, expected) in [
        ("^1", "v1.9.0 v1.10", "v1.10"),
        ("^1", "0.9.0 v.1.0.0", "v.1.0.0"),
        ("^1", "1.0.9 V1.01.0", "V1.01.0"),
        ("*", "2026.12.0 2027.01.0", "2027.01.0"),
        ("*", "v9 v10", "v10"),
        ("^1", "1.10 v1.10 1.10.0 1 v1", "1.10.0"),
        ("^1, <1.10.1", "1.9.0 1.10 1.10.1", "1.9.0"),
        ("*", "1.9.0 1.10-rc.1 1.10-alpine 1234567 latest", "1.9.0"),
    ] {
        assert_eq!(choose(&range.parse().unwrap(), tags), [expected, ""], "{range}: {tags}");
    }
}

#[test]
fn a_date_only_outranks_a_version_for_a_workload_that_follows_dates() {
    for (range, running, tags, expected) in [
        ("*", "latest", "1.9.0 2027.01.05", ["1.9.0", "2027.01.05"]),
        ("*", "latest", "1.9.0 27.01.05", ["1.9.0", "27.01.05"]),
        ("*", "latest", "1.9.0 v20270105", ["1.9.0", "v20270105"]),
        ("*", "1.8.0", "1.9.0 2026.12.24", ["1.9.0", "2026.12.24"]),
        ("^1", "1.8.0", "1.9.0 2027.01.05", ["1.9.0", ""]),
        (">=2027", "1.8.0", "1.9.0 2027.01.05", ["2027.01.05", ""]),
        ("*", "2027.01.0", "0.9.0 2027.01.0 2027.02.0", ["2027.02.0", ""]),
        ("*", "latest", "0.9.0 2026.12.0 2027.01.0", ["2027.01.0", ""]),
    ] {
        let running = Tag::of_image(&format!("registry.example:5000/subnet:{running}@sha256:1"));
        let versions = Versions { running: running.map(|tag| tag.numbering), ..range.parse().unwrap() };
        assert_eq!(choose(&versions, tags), expected, "{range}: {tags}");
    }
}

#[test]
fn an_unreadable_tag_is_named_only_if_it_looks_newer() {
    let skipped = |range: &str, tag: &str| choose(&range.parse().unwrap(), &format!("1.9.0 {tag}"));
    for tag in
        ["release-1.10.0", "sn7-v1.10", "version_1_10_0", "1.9.0.1", "1.9.0.post1", "2027-01-05", "05.01.2027", "1.10x"]
    {
        assert_eq!(skipped("*", tag), ["1.9.0", tag]);
    }
    for tag in ["release-1.9.0", "1.9.0.0", "1.10.0rc1", "1.10.0.dev3", "cuda12.4", "py-3.11", "pr-12", "2.0.0.1`"] {
        assert_eq!(skipped("*", tag), ["1.9.0", ""], "{tag}");
    }
    assert_eq!(skipped("^1", "release-2.0.0"), ["1.9.0", ""]);
    assert_eq!(skipped("^2", "release-2.0.0"), ["", "release-2.0.0"]);
}

#[test]
fn a_strict_reading_chooses_as_semantic_versioning_does_and_names_the_rest() {
    let strict = Versions { is_strict: true, running: Some(Numbering::Semantic), .."*".parse().unwrap() };
    assert_eq!(choose(&strict, "1.9.0 v1.10"), ["1.9.0", "v1.10"]);
    assert_eq!(choose(&strict, "1.9.0 v1.9"), ["1.9.0", ""]);
    assert_eq!(choose(&strict, "2027.01.0"), ["", "2027.01.0"]);
}
