//! Fuzz targets that run as tests on stable Rust.
//!
//! A target first runs its committed corpus, and then a fixed number of mutated and random inputs from proptest.
//! `TEST_SEED` (default: 0) selects these inputs, so a run can be repeated. With `FUZZ_SECONDS`, a target continues
//! with further seeds for that long. A failing input is shrunk, and printed in hex with its seed. Add it to the corpus
//! to test it in every run.
//!
//! Mutations of real requests get past the decoders, whereas random input does not. Each corpus has a test for this.
//!
//! Rejected alternatives: cargo-fuzz needs a nightly compiler and a separate build of all dependencies, including a
//! FRAME runtime. bolero runs on stable Rust, but needs old versions of crates that FRAME's macros use.
#![expect(clippy::unwrap_used, clippy::panic, clippy::print_stdout, reason = "a failed target stops")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngSeed, TestError, TestRunner};

/// Settings for the targets of one crate.
#[derive(Debug, Clone, Copy)]
pub struct Fuzz {
    /// Directory of the crate. The files in its `fuzz/corpus/TARGET` are the corpus of a target.
    pub manifest_dir: &'static str,
    /// Number of generated inputs per target and seed. They should take a second or two.
    pub cases: u32,
    /// Maximum length of an input.
    pub max_input: usize,
    /// Maximum number of attempts to shrink a failing input.
    pub max_shrinks: u32,
}

impl Fuzz {
    /// Corpus of a target, ordered by file name.
    ///
    /// # Panics
    /// Panics if the corpus is empty.
    pub fn corpus(&self, name: &str) -> Vec<Vec<u8>> {
        let dir = Path::new(self.manifest_dir).join("fuzz/corpus").join(name);
        let mut paths: Vec<PathBuf> = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        assert!(!paths.is_empty(), "{} is empty", dir.display());
        paths.iter().map(|path| std::fs::read(path).unwrap()).collect()
    }

    /// Runs a target. The target must not panic, abort or hang.
    ///
    /// # Panics
    /// Panics if the target panics. The message contains the input and the seed.
    pub fn run(&self, name: &str, target: fn(&[u8])) {
        let seconds = Duration::from_secs(variable("FUZZ_SECONDS"));
        self.run_from(variable("TEST_SEED"), seconds, name, target);
    }

    /// Runs the corpus and the first seed, and then further seeds until the duration has passed.
    fn run_from(&self, first_seed: u64, duration: Duration, name: &str, target: impl Fn(&[u8])) {
        let corpus = self.corpus(name);
        for input in &corpus {
            // The test harness shows this output if the target fails.
            println!("corpus: 0x{}", hex::encode(input));
            target(input);
        }
        let max = self.max_input;
        let edits = prop::collection::vec(edit(), 1..12);
        let mutated = (prop::sample::select(corpus), edits).prop_map(move |(mut bytes, edits)| {
            for edit in &edits {
                edit.apply(&mut bytes);
                bytes.truncate(max);
            }
            bytes
        });
        let noise = prop::collection::vec(any::<u8>(), 0..max);
        let input = prop_oneof![4 => mutated, 1 => noise];
        let (started, mut seed) = (Instant::now(), first_seed);
        loop {
            // A target that aborts or hangs reaches no other message.
            println!("TEST_SEED={seed}");
            let config = Config {
                cases: self.cases,
                rng_seed: RngSeed::Fixed(seed),
                failure_persistence: None,
                max_shrink_iters: self.max_shrinks,
                ..Config::default()
            };
            let outcome = TestRunner::new(config).run(&input, |bytes| {
                target(&bytes);
                Ok(())
            });
            match outcome {
                Ok(()) => {}
                Err(TestError::Fail(why, bytes)) => {
                    panic!("{name} failed with the input 0x{} (TEST_SEED={seed}): {why}", hex::encode(bytes))
                }
                Err(error) => panic!("{name}: {error}"),
            }
            if started.elapsed() >= duration {
                return;
            }
            seed = seed.wrapping_add(1);
        }
    }
}

/// The number in an environment variable, or 0 if the variable is missing or empty.
fn variable(name: &str) -> u64 {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty());
    text.map_or(0, |text| text.parse().unwrap_or_else(|_| panic!("{name}: `{text}` is not a whole number")))
}

/// Defines a test for each target, with the name of the target.
#[macro_export]
macro_rules! targets {
    ($fuzz:ident: $($name:ident)*) => {
        #[cfg(test)]
        mod bounded {
            $(
                #[test]
                fn $name() {
                    super::$fuzz.run(stringify!($name), super::$name);
                }
            )*
        }
    };
}

/// A change of an input.
#[derive(Debug, Clone)]
enum Edit {
    Set(Index, u8),
    Flip(Index, u8),
    Insert(Index, Vec<u8>),
    Remove(Index, usize),
    Repeat(Index, usize),
}

impl Edit {
    fn apply(&self, bytes: &mut Vec<u8>) {
        if bytes.is_empty() {
            bytes.push(0);
        }
        match self {
            Self::Set(at, value) => *at.get_mut(bytes) = *value,
            Self::Flip(at, bit) => *at.get_mut(bytes) ^= 1 << (bit % 8),
            Self::Insert(at, new) => {
                let at = at.index(bytes.len());
                bytes.splice(at..at, new.iter().copied());
            }
            Self::Remove(at, count) => {
                let at = at.index(bytes.len());
                bytes.drain(at..bytes.len().min(at + count));
            }
            Self::Repeat(at, count) => {
                let at = at.index(bytes.len());
                let piece = bytes[at..bytes.len().min(at + count)].to_vec();
                bytes.splice(at..at, piece);
            }
        }
    }
}

fn edit() -> impl Strategy<Value = Edit> {
    let at = any::<Index>;
    prop_oneof![
        (at(), any::<u8>()).prop_map(|(at, value)| Edit::Set(at, value)),
        (at(), any::<u8>()).prop_map(|(at, bit)| Edit::Flip(at, bit)),
        (at(), prop::collection::vec(any::<u8>(), 1..8)).prop_map(|(at, new)| Edit::Insert(at, new)),
        (at(), 1usize..64).prop_map(|(at, count)| Edit::Remove(at, count)),
        (at(), 1usize..64).prop_map(|(at, count)| Edit::Repeat(at, count)),
    ]
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Settings for the tests of this crate.
    const FUZZ: Fuzz = Fuzz { manifest_dir: env!("CARGO_MANIFEST_DIR"), cases: 1000, max_input: 64, max_shrinks: 512 };

    fn inputs(seed: u64) -> Vec<Vec<u8>> {
        let inputs = RefCell::new(Vec::new());
        FUZZ.run_from(seed, Duration::ZERO, "words", |bytes| inputs.borrow_mut().push(bytes.to_vec()));
        inputs.into_inner()
    }

    /// The message of a run that ends with the first input that starts with `wo.ds`.
    fn failure(seed: u64, duration: Duration) -> String {
        let run = || FUZZ.run_from(seed, duration, "words", |bytes| assert!(!bytes.starts_with(b"wo.ds")));
        *std::panic::catch_unwind(run).unwrap_err().downcast().unwrap()
    }

    #[test]
    fn failure_of_a_long_run_is_repeated_with_its_seed() {
        let text = failure(0, Duration::from_mins(5));
        assert!(text.starts_with("words failed with the input 0x776f2e6473"), "{text}");
        let seed = text.split_once("TEST_SEED=").unwrap().1.split_once(')').unwrap().0;
        assert_eq!(failure(seed.parse().unwrap(), Duration::ZERO), text);
    }

    #[test]
    fn seed_selects_the_inputs() {
        assert_eq!(inputs(7).len(), FUZZ.corpus("words").len() + 1000);
        assert_eq!(inputs(7), inputs(7));
        assert_ne!(inputs(7), inputs(8));
    }

    #[test]
    fn inputs_respect_the_maximum_length() {
        let longest = inputs(0).iter().map(Vec::len).max().unwrap();
        assert!((60..=64).contains(&longest), "{longest}");
    }
}
