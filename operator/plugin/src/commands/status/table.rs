//! Formats the table of validators or miners.

use console::style;

use crate::output;
use crate::view::problems::Health;
use crate::view::summary::Summary;

/// The terminal width, in characters, that the short table must fit.
const TERMINAL: usize = 120;
/// The minimum length to which a name is shortened to fit the terminal. With shorter names, workloads could no longer
/// be told apart.
const NAME_CHARS_MIN: usize = 9;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Width {
    Terminal,
    /// The output is not a terminal. Scripts rely on the columns of this layout.
    Pipe,
    Wide,
}

fn headings(is_miner: bool, width: Width) -> Vec<&'static str> {
    let own = if is_miner { ["ANSWERED", "RANK", "UID-SAFE"] } else { ["WEIGHTS", "CUTOFF", "VTRUST"] };
    let piped =
        [&["NAME", "NETUID"][..], &own, &["ACTIVE", "PROBLEM", "PHASE", "IMAGE", "ALPHA/DAY", "TAO/DAY"]].concat();
    match width {
        Width::Terminal if is_miner => {
            vec!["MINER", "NETUID", "ANSWERED", "RANK", "ALPHA/DAY", "TAO/DAY", "CHANGE", "RESTARTS", "PROBLEM"]
        }
        Width::Terminal => {
            vec!["VALIDATOR", "NETUID", "WEIGHTS", "VTRUST", "ALPHA/DAY", "TAO/DAY", "CHANGE", "RESTARTS", "PROBLEM"]
        }
        Width::Pipe => piped,
        Width::Wide => [&piped[..], &["CHANGE", "RESTARTS", "UPTIME"]].concat(),
    }
}

fn cell(row: &Summary, heading: &str) -> Option<String> {
    let ago = |seconds: u64| format!("{} ago", output::duration(seconds));
    Some(match heading {
        "NAMESPACE" => row.namespace.clone(),
        "NAME" => format!("{}/{}", row.kind.to_lowercase(), row.name),
        "VALIDATOR" | "MINER" => row.name.clone(),
        "NETUID" => row.netuid?.to_string(),
        "WEIGHTS" => ago(row.weights_age_seconds?),
        "CUTOFF" => {
            u64::try_from(row.cutoff_seconds?).map_or("passed".into(), |left| format!("in {}", output::duration(left)))
        }
        "VTRUST" => format!("{:.4}", row.vtrust?),
        "ANSWERED" => match row.answer_age_seconds {
            Some(seconds) => ago(seconds),
            None if row.counts_requests => "not yet".into(),
            None => "not counted".into(),
        },
        "RANK" => format!("{}/{}", row.rank?, row.paid_miners?),
        "UID-SAFE" => row.uid_safety.clone()?,
        "ACTIVE" => match row.active_replica {
            Some(replica) => format!("{replica}@{}", row.machine.as_ref()?),
            None => row.machine.clone()?,
        },
        "PROBLEM" => row.problem.as_ref()?.reason.clone(),
        "PHASE" => format!("{:?}", row.phase?),
        "IMAGE" => {
            let image = output::short_image(row.image.as_ref()?);
            match row.update_waiting_seconds {
                Some(seconds) => format!("{image} (update waits {})", output::duration(seconds)),
                None => image,
            }
        }
        "ALPHA/DAY" => format!("{:.2}", row.alpha_per_day?),
        "TAO/DAY" => format!("{:.4}", row.tao_per_day?),
        "CHANGE" => output::change(row.change?),
        "RESTARTS" => row.restarts?.to_string(),
        "UPTIME" => output::duration(row.uptime_seconds?),
        _ => unreachable!("each heading has a cell"),
    })
}

/// Formats the table. `rows` must contain either only validators or only miners.
pub(super) fn text(rows: &[&Summary], width: Width, with_namespace: bool) -> String {
    let mut headings = headings(rows.iter().any(|row| row.is_miner()), width);
    if with_namespace {
        headings.insert(0, "NAMESPACE");
    }
    let mut cells = vec![headings.iter().map(ToString::to_string).collect::<Vec<_>>()];
    for row in rows {
        cells.push(headings.iter().map(|heading| cell(row, heading).unwrap_or_else(|| "-".into())).collect());
    }
    if width == Width::Terminal {
        fit(&mut cells);
    }
    let colours = std::iter::once(Health::Ok).chain(rows.iter().map(|row| row.health));
    let paint = |(line, health): (String, Health)| match health {
        Health::Failing => format!("{}\n", style(line).red()),
        Health::Warning => format!("{}\n", style(line).yellow()),
        Health::Suspended | Health::Ok => line + "\n",
    };
    output::table(&cells).into_iter().zip(colours).map(paint).collect()
}

/// Shortens the longest cells until the table fits. Both ends of a name are kept, because they often contain the subnet
/// and a number.
fn fit(cells: &mut [Vec<String>]) {
    let length = |text: &String| text.chars().count();
    let mut limit = cells.iter().flatten().map(length).max().unwrap_or(0).min(TERMINAL);
    while limit > NAME_CHARS_MIN && output::table(cells).iter().any(|line| length(line) > TERMINAL) {
        limit -= 1;
        for cell in cells.iter_mut().flatten().filter(|cell| length(cell) > limit) {
            let all: Vec<char> = cell.chars().collect();
            let (start, end) = (&all[..limit / 2], &all[all.len() - (limit - 1) / 2..]);
            *cell = start.iter().chain(&['…']).chain(end).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use crds::v1alpha1::week::WeekStatus;

    use super::*;
    use crate::cluster::workload::Workload;
    use crate::view::problems::tests::{NOW, validator};

    fn lines(row: &Summary, width: Width) -> Vec<String> {
        text(&[row], width, true).lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn pipe_keeps_its_columns_and_a_terminal_has_the_change() {
        let mut workload = validator(5, &[]);
        workload.status.neuron.as_mut().unwrap().alpha_per_day = Some("27".into());
        workload.status.neuron.as_mut().unwrap().tao_per_day = Some("0.27".into());
        workload.status.neuron.as_mut().unwrap().vtrust = "0.9".into();
        let [yesterday, today] = [86_400, 60].map(|age| NOW.as_second() - age);
        let epochs = format!("{},1,9,1;{yesterday},1,0,540;{today},1,2,27;", yesterday - 86_400);
        workload.status.week = Some(WeekStatus { epochs, ..WeekStatus::default() });
        let row = Summary::of(&workload, NOW);
        let piped = "NAMESPACE NAME NETUID WEIGHTS CUTOFF VTRUST ACTIVE PROBLEM PHASE IMAGE ALPHA/DAY TAO/DAY";
        assert_eq!(lines(&row, Width::Pipe)[0], piped);
        assert_eq!(lines(&row, Width::Wide)[0], format!("{piped} CHANGE RESTARTS UPTIME"));
        assert_eq!(lines(&row, Width::Terminal)[1], "team a 7 60s ago 0.9000 27.00 0.2700 -95% 2 -");
    }

    #[test]
    fn miner_without_answers_or_risk_is_described_in_words() {
        let cells = |counted, registrations| {
            let mut workload = Workload { kind: "Miner".into(), ..validator(1, &[]) };
            workload.status.requests = serde_json::from_value(serde_json::json!({ "counted": counted })).unwrap();
            workload.status.neuron.as_mut().unwrap().replaced_after_registrations = registrations;
            ["ANSWERED", "UID-SAFE"].map(|heading| cell(&Summary::of(&workload, NOW), heading).unwrap())
        };
        assert_eq!(cells(false, None), ["not counted", "not at risk"]);
        assert_eq!(cells(true, Some(3)), ["not yet", "3 registrations"]);
    }

    #[test]
    fn longest_names_fit_a_terminal() {
        let mut row = Summary::of(&validator(900, &[]), NOW);
        (row.namespace, row.name) = ("n".repeat(63), format!("sn7-{}-12", "x".repeat(45)));
        for kind in ["Validator", "Miner"] {
            row.kind = kind.into();
            let table = text(&[&row], Width::Terminal, true);
            assert!(table.lines().all(|line| line.chars().count() <= TERMINAL), "{table}");
            assert!(table.contains("sn7-x") && table.contains("x-12") && table.contains("WeightsLate"), "{table}");
        }
    }
}
