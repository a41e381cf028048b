//! `consensus`: shows the ranking and the elections of the group.

use jiff::Timestamp;
use sidecar_util::MemberId;
use sidecar_util::consensus::{ConsensusBody, Election, ElectionReason, RankedMember};
use sidecar_util::http::{GroupRole, WeightBody};

use super::client::{ClientArgs, Output, connect, get, read, show, show_json};
use super::output::{amount, list, or_none, table, word};

pub(super) async fn run(args: &ClientArgs) -> anyhow::Result<()> {
    let value = get(&connect(args)?, "/v1/consensus", &vec![]).await?;
    match args.output {
        Output::Json => show_json(&value),
        output => show(&render(&read::<ConsensusBody>(&value)?, output)),
    }
}

fn render(body: &ConsensusBody, output: Output) -> String {
    let mut rows = vec![
        (
            "LEADER",
            body.leader.map_or_else(|| "none: a majority of the voters must respond".into(), |it| it.to_string()),
        ),
        ("NEXT", or_none(body.successor)),
    ];
    if let [last, earlier @ ..] = &body.elections[..] {
        rows.push(("SINCE", since(last)));
        rows.push(("REASON", cause(last, earlier.first())));
    }
    let member = |RankedMember { weight, replica, role, health, reason }: &RankedMember| {
        let WeightBody { hotkey, tier, band, stake } = weight;
        let role = if *role == GroupRole::Follower { "voter".to_owned() } else { word(role) };
        let (tier, health) = (or_none(tier.as_ref()), word(health));
        let member = MemberId { hotkey: *hotkey, replica: *replica };
        vec![member.to_string(), role, tier, amount(*stake), band.to_string(), health, reason.clone()]
    };
    let heads = ["HOTKEY", "ROLE", "TIER", "STAKE", "BAND", "HEALTH", "REASON"];
    let mut text = format!("{}\n{}", list(&rows), table(&heads, body.members.iter().map(member)));
    if output == Output::Wide {
        let election = |(at, election): (usize, &Election)| {
            let cause = cause(election, body.elections.get(at + 1));
            vec![election.term.to_string(), since(election), election.leader.to_string(), cause]
        };
        text.push('\n');
        text += &table(&["TERM", "ELECTED", "LEADER", "REASON"], body.elections.iter().enumerate().map(election));
    }
    text
}

fn since(election: &Election) -> String {
    let time = i64::try_from(election.time_s).ok().and_then(|time_s| Timestamp::from_second(time_s).ok());
    or_none(time)
}

/// Describes why the leader changed in `election`. `previous` is the preceding election, which identifies the old
/// leader.
fn cause(election: &Election, previous: Option<&Election>) -> String {
    let previous = previous.map_or_else(|| "the previous leader".to_owned(), |previous| previous.leader.to_string());
    match election.reason {
        ElectionReason::Created => "the group was created".into(),
        ElectionReason::LeaderSilent => format!("{previous} did not respond"),
        ElectionReason::HigherRank => format!("{previous} handed over to a higher rank"),
        ElectionReason::LeaderStopped => format!("the sidecar of {previous} stopped"),
        ElectionReason::LeaderRemoved => format!("{previous} left the group"),
    }
}
