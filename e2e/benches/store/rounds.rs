//! Measures rounds of `mycelium.work`, in which each miner gets a private task and returns an answer.
//!
//! `leader.py` leads the rounds, and `judges miners` answers for all miners with etcd's own client. Each miner has its
//! own connection: through its `store connect` process in Mycelium, and with its own user in etcd.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::bench::process::Process;
use e2e::bench::script::python;
use e2e::bench::{Baseline, Good, Measured, median};
use e2e::cluster::pki::{Pki, Subject};

use crate::attacks::{Attackers, WITH_PERMIT};
use crate::group::{ETCD, Group, judges};
use crate::miner::{Miner, hotkey, start_chain};
use crate::wait;

/// Results of [`measure`].
pub(crate) const NAMES: [&str; 3] = ["store_round_256_ratio", "store_round_hostile_ratio", "store_round_1024_ratio"];

const MINERS: u16 = 256;
const MANY_MINERS: u16 = 1024;
const HOSTILE_MINERS: u16 = 32;

/// Number of rounds without hostile miners. The median counts.
const ROUNDS: usize = 9;

/// Time for which the hostile miners send their requests.
const HOSTILE: Duration = Duration::from_secs(30);

/// Pause before each round. Each task counts as a request, and a validator may send 1,000 requests a second.
const PAUSE: Duration = Duration::from_millis(1200);

pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    let [quiet, etcd, hostile] = usual_subnet_ms()?;
    let large = large_subnet_ms()?;
    let row = |name, ours, (other, value), bar| {
        let baseline = Some(Baseline::new(other, value));
        Measured { name, unit: "ms", ours, baseline, bar: Some((Good::Below, bar)) }
    };
    Ok(vec![
        row(NAMES[0], quiet, (ETCD, etcd), 1.0),
        row(NAMES[1], hostile, ("no hostile miners", quiet), 2.0),
        row(NAMES[2], large, ("256 miners", quiet), 5.0),
    ])
}

/// Returns the time of a round in Mycelium, in etcd, and in Mycelium beside hostile miners.
fn usual_subnet_ms() -> anyhow::Result<[f64; 3]> {
    let (folder, permits) = (tempfile::tempdir()?, MINERS..MINERS + HOSTILE_MINERS);
    let chain = start_chain(folder.path(), permits.end, &permits)?;
    let group = wait(Group::with_defaults(&chain.endpoint()))?;
    let miners = wait(Miner::start_all(0..MINERS, folder.path(), &group))?;
    let mut rounds = Rounds::in_mycelium(&group, &miners)?;

    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    let (etcd, mut etcd_rounds) = Rounds::in_etcd(folder.path())?;
    for _ in 0..ROUNDS {
        ours.push(rounds.play_ms()?);
        theirs.push(etcd_rounds.play_ms()?);
    }
    drop((etcd_rounds, etcd));

    let attackers = Attackers::new(wait(Miner::start_all(permits, folder.path(), &group))?)?;
    let hostile = std::thread::scope(|scope| {
        let (attacks, started) = (scope.spawn(|| attackers.attack(&WITH_PERMIT, HOSTILE)), Instant::now());
        let mut times = Vec::new();
        // The last round must not begin after the attacks have ended.
        while started.elapsed() + 2 * PAUSE < HOSTILE {
            times.push(rounds.play_ms()?);
        }
        attacks.join().expect("the attacks do not panic").map(|()| times)
    })?;
    eprintln!("rounds in ms: {ours:.0?}, in etcd: {theirs:.0?}, beside hostile miners: {hostile:.0?}");
    Ok([ours, theirs, hostile].map(median))
}

fn large_subnet_ms() -> anyhow::Result<f64> {
    let folder = tempfile::tempdir()?;
    let chain = start_chain(folder.path(), MANY_MINERS, &(0..0))?;
    let group = wait(Group::with_defaults(&chain.endpoint()))?;
    let miners = wait(Miner::start_all(0..MANY_MINERS, folder.path(), &group))?;
    let mut rounds = Rounds::in_mycelium(&group, &miners)?;
    let times = (0..ROUNDS).map(|_| rounds.play_ms()).collect::<Result<Vec<_>, _>>()?;
    eprintln!("rounds of {MANY_MINERS} miners in ms: {times:.0?}");
    Ok(median(times))
}

/// A leader, and the program that answers for its miners.
struct Rounds {
    leader: Program,
    miners: Program,
}

impl Rounds {
    fn in_mycelium(group: &Group, miners: &[Miner]) -> anyhow::Result<Self> {
        let miners: Vec<_> = miners.iter().map(|miner| (miner.number, miner.url.as_str())).collect();
        Self::start(&group.members[wait(group.leader())?].url, &miners, None)
    }

    fn in_etcd(folder: &Path) -> anyhow::Result<(Group, Self)> {
        let pki = Pki::new(folder.to_owned());
        let authority = pki.authority("etcd-ca")?;
        let subject = Subject { file: "etcd", user: "etcd", group: None, serves: &["127.0.0.1".to_owned()] };
        let (group, urls) = wait(Group::etcd_with_tls(&pki.issue(&authority, &subject)?))?;
        let miners: Vec<_> = (0..MINERS).zip(urls.iter().map(String::as_str).cycle()).collect();
        let rounds = Self::start(&urls[wait(group.leader())?], &miners, Some(&authority.certificate()))?;
        Ok((group, rounds))
    }

    /// `miners` has the number and the store's URL of each miner. `authority` is that of etcd's certificate.
    fn start(url: &str, miners: &[(u16, &str)], authority: Option<&Path>) -> anyhow::Result<Self> {
        let authority = authority.unwrap_or(Path::new(""));
        let mut answer = Command::new(judges()?);
        answer.arg("miners").arg(authority);
        answer.args(miners.iter().map(|(number, url)| format!("{}={url}", hotkey(*number))));
        let answering = Program::start(&mut answer)?;

        let mut lead = python("store/leader.py")?;
        lead.arg(url).arg(authority);
        lead.args(miners.iter().map(|(number, _)| hotkey(*number).to_string()));
        Ok(Self { leader: Program::start(&mut lead)?, miners: answering })
    }

    /// Plays one round, in which no answer may fail.
    fn play_ms(&mut self) -> anyhow::Result<f64> {
        sleep(PAUSE);
        writeln!(self.leader.child.stdin.as_mut().expect("the input is piped"))?;
        let time = self.leader.line().context("the round has failed")?.parse()?;
        ensure!(self.miners.child.try_wait()?.is_none(), "a request of an honest miner has failed");
        Ok(time)
    }
}

/// A process that prints a first line when it is ready. Dropping the value kills it.
struct Program {
    child: Process,
    output: BufReader<ChildStdout>,
}

impl Program {
    fn start(command: &mut Command) -> anyhow::Result<Self> {
        let name = command.get_program().display().to_string();
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map(Process);
        let mut child = child.with_context(|| format!("cannot start `{name}`"))?;
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let mut program = Self { child, output };
        program.line().with_context(|| format!("`{name}` has not become ready"))?;
        Ok(program)
    }

    fn line(&mut self) -> anyhow::Result<String> {
        Ok((&mut self.output).lines().next().context("the program has ended: its errors are above")??)
    }
}
