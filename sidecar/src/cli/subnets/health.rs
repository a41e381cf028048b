//! Assesses a hotkey's health on each of its subnets, worst first, without doing any I/O.

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::problems::{self, BLOCK_SECONDS, Health, Problem, chain};
use serde::Serialize;
use sidecar_util::{Hotkey, Metagraph, Neuron, Tao, short_duration};

use super::scan::Scan;
use crate::cli::output::{or_none, table};

const HEADINGS: [&str; 10] =
    ["NETUID", "UID", "ROLE", "WEIGHTS", "CUTOFF", "VTRUST", "OTHERS", "ALPHA/DAY", "TAO/DAY", "PROBLEM"];
const VALIDATOR: &str = "validator";
const MINER: &str = "miner";
const UNKNOWN: &str = "unknown";

#[derive(Serialize)]
pub(super) struct Row {
    netuid: u16,
    health: Health,
    problems: Vec<Problem>,
    #[serde(flatten)]
    figures: Figures,
}

/// A hotkey's figures on one subnet. All fields are `None` if the hotkey is not registered there.
#[derive(Default, Serialize)]
struct Figures {
    uid: Option<u16>,
    role: Option<&'static str>,
    weights_age_s: Option<u64>,
    /// Seconds until the weights expire, or zero if they have expired.
    weights_expire_s: Option<u64>,
    vtrust: Option<f64>,
    others_vtrust: Option<f64>,
    alpha_per_day: Option<f64>,
    tao_per_day: Option<f64>,
}

impl Figures {
    fn of(metagraph: &Metagraph, neuron: &Neuron) -> Self {
        let earnings = metagraph.earnings(neuron);
        let figures = Self {
            uid: Some(neuron.uid.0),
            role: Some(if chain::has_unknown_role(metagraph, neuron) { UNKNOWN } else { MINER }),
            alpha_per_day: Some(earnings.alpha_per_day.as_f64()),
            tao_per_day: earnings.tao_per_day.map(Tao::as_f64),
            ..Self::default()
        };
        if !chain::is_validator(metagraph, neuron) {
            return figures;
        }
        let age = metagraph.oldest_weights(neuron).map(|_| metagraph.weights_age(neuron));
        let seconds = |blocks: u64| blocks.saturating_mul(BLOCK_SECONDS);
        Self {
            role: Some(VALIDATOR),
            weights_age_s: age.map(seconds),
            weights_expire_s: age.map(|age| seconds(metagraph.limits.activity_cutoff.saturating_sub(age))),
            vtrust: Some(neuron.vtrust.as_f64()),
            others_vtrust: chain::others_vtrust(metagraph, neuron),
            ..figures
        }
    }
}

impl Row {
    fn of(netuid: u16, metagraph: Option<&Metagraph>, hotkey: Hotkey) -> Self {
        let Some((metagraph, neuron)) = metagraph.and_then(|all| Some((all, all.by_hotkey(&hotkey)?))) else {
            let message = match metagraph {
                Some(_) => {
                    "the hotkey is not registered on this subnet: register it, or remove the subnet from --netuid"
                }
                None => "this subnet does not exist: check --netuid and --endpoint",
            };
            let problems = vec![Problem::new(Health::Failing, reason::NOT_REGISTERED, message)];
            return Self { netuid, health: Health::Failing, problems, figures: Figures::default() };
        };
        let problems = chain::at_block(metagraph, neuron);
        Self { netuid, health: problems::health(&problems), problems, figures: Figures::of(metagraph, neuron) }
    }

    fn cells(&self) -> Vec<String> {
        let figures = &self.figures;
        let number = |value: Option<f64>, digits: usize| or_none(value.map(|value| format!("{value:.digits$}")));
        let cutoff = |seconds| if seconds == 0 { "passed".into() } else { format!("in {}", short_duration(seconds)) };
        vec![
            self.netuid.to_string(),
            or_none(figures.uid),
            or_none(figures.role),
            or_none(figures.weights_age_s.map(|seconds| format!("{} ago", short_duration(seconds)))),
            or_none(figures.weights_expire_s.map(cutoff)),
            number(figures.vtrust, 4),
            number(figures.others_vtrust, 4),
            number(figures.alpha_per_day, 2),
            number(figures.tao_per_day, 4),
            or_none(self.problems.first().map(|problem| &problem.reason)),
        ]
    }
}

pub(super) struct Report {
    hotkey: Hotkey,
    block: u64,
    pub(super) rows: Vec<Row>,
}

impl Report {
    pub(super) fn of(hotkey: Hotkey, scan: &Scan) -> Self {
        let mut rows: Vec<_> =
            scan.subnets.iter().map(|(netuid, metagraph)| Row::of(*netuid, metagraph.as_ref(), hotkey)).collect();
        rows.sort_by_key(|row| row.health);
        Self { hotkey, block: scan.head.number, rows }
    }

    pub(super) fn needs_action(&self) -> bool {
        self.rows.is_empty() || self.rows.iter().flat_map(|row| &row.problems).any(|problem| !problem.is_shared_loss())
    }

    pub(super) fn text(&self) -> String {
        let Self { hotkey, block, rows } = self;
        if rows.is_empty() {
            return format!(
                "{hotkey} is not registered on any subnet at block {block}. \
                 Check that this is the hotkey's address, not the coldkey's, and that --endpoint is the right chain.\n"
            );
        }
        let mut lines =
            vec![format!("Hotkey {hotkey} at block {block}\n"), table(&HEADINGS, rows.iter().map(Row::cells))];
        for row in rows {
            for problem in &row.problems {
                lines.push(format!("Subnet {} {}", row.netuid, problem.sentence(problem.health)));
            }
        }
        for (role, label) in [
            (VALIDATOR, "Validator dividends a day, before they are shared with delegators and parents"),
            (MINER, "Miner earnings a day"),
        ] {
            let amounts =
                rows.iter().filter(|row| row.figures.role == Some(role)).filter_map(|row| row.figures.tao_per_day);
            if let Some(total) = amounts.reduce(|sum, amount| sum + amount) {
                lines.push(format!("{label}: {total:.4} TAO"));
            }
        }
        lines.join("\n") + "\n"
    }
}
