use serde_json::json;

use super::*;
use crate::fixtures::key;

fn failing(reason: &str) -> NodeStatus {
    NodeStatus { problems: vec![Problem::new(Health::Failing, reason, "a\nb")], ..NodeStatus::default() }
}

/// The messages of these seconds, each with its time. `status` gets the number of a node, and the time.
fn play(
    news: &mut News,
    nodes: i64,
    seconds: std::ops::Range<i64>,
    status: impl Fn(i64, i64) -> NodeStatus,
) -> Vec<(i64, String)> {
    let mut messages = Vec::new();
    for second in seconds.step_by(15) {
        let now = Timestamp::from_second(second).unwrap();
        let of = |node| topics(&NodeKey { name: format!("v{node:02}"), ..key() }, &status(node, second), now);
        if let Some(message) = news.next(&(0..nodes).flat_map(of).collect::<Vec<_>>(), now) {
            messages.push((second, message.text.clone()));
            news.confirm(message);
        }
    }
    messages
}

#[test]
fn outage_of_thirty_nodes_is_one_message_and_its_end_another() {
    let status = |node: i64, second: i64| {
        let reason = if node == 7 { "PodFailing" } else { "ChainUnreachable" };
        if (node * 4..900 + node * 4).contains(&second) { failing(reason) } else { NodeStatus::default() }
    };
    let [(begin, problem), (end, recovery)] = &play(&mut News::new(Sent::new()), 30, 0..3000, status)[..] else {
        panic!()
    };
    assert_eq!((*begin, *end), (180, 1080));
    assert!(problem.starts_with("validator default/v00 is failing (ChainUnreachable): a b\nAlso: "), "{problem}");
    assert!(problem.contains("and 23 more\n\nvalidator default/v07 is failing (PodFailing)"), "{problem}");
    assert!(recovery.contains("works again") && recovery.ends_with("and 24 more"), "{recovery}");
}

#[test]
fn short_problem_is_no_news_but_one_that_changes_its_reason_is() {
    let short = |_, second| if second % 300 < 170 { failing("PodFailing") } else { NodeStatus::default() };
    assert_eq!(play(&mut News::new(Sent::new()), 1, 0..3000, short), []);
    let changing = |_, second| failing(if second % 120 < 60 { "PodFailing" } else { "NotListening" });
    assert_eq!(play(&mut News::new(Sent::new()), 1, 0..3000, changing).len(), 1);
}

#[test]
fn stored_record_keeps_a_restart_from_repeating_a_message() {
    let entry = json!({ "revision": 2, "change": "Release", "result": "RolledBack", "time": Timestamp::UNIX_EPOCH, "cause": "it ends" });
    let status =
        |_, _| NodeStatus { history: vec![serde_json::from_value(entry.clone()).unwrap()], ..failing("PodFailing") };
    let mut news = News::new(Sent::new());
    assert!(play(&mut news, 1, 0..300, status)[0].1.contains("was rolled back from revision 2"));
    let stored =
        r#"{"validator default/v00 change":"2 RolledBack","validator default/v00 problem":"PodFailing Failing"}"#;
    assert_eq!(json!(news.sent()).to_string(), stored);
    assert_eq!(play(&mut News::new(serde_json::from_str(stored).unwrap()), 1, 300..9000, status), []);
    assert!(!play(&mut News::new(Sent::new()), 1, 9000..9300, status)[0].1.contains("rolled back"), "that is history");

    play(&mut news, 0, 300..301, status);
    assert!(news.sent().is_empty(), "the node is deleted");
}
