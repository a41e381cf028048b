//! Chooses which type of cluster `up` starts: processes on this host, or kind in Docker.

use std::{fmt, str::FromStr};

use anyhow::{Result, bail};

/// Kind of cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Processes on this machine, without Docker.
    Local,
    /// kind, which runs Kubernetes in Docker.
    Kind,
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "local" => Ok(Self::Local),
            "kind" => Ok(Self::Kind),
            other => Err(format!("invalid cluster `{other}`: choose local or kind")),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Local => "local",
            Self::Kind => "kind",
        })
    }
}

/// Inputs of the choice.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// Kind that the user requested.
    pub wanted: Option<Kind>,
    /// A local cluster exists.
    pub local_exists: bool,
    /// A kind cluster exists.
    pub kind_exists: bool,
}

/// Keeps an existing cluster. A new one is local by default, because only that kind runs in the tests.
pub fn choose(facts: Facts) -> Result<Kind> {
    let kind = match facts.wanted {
        Some(Kind::Local) if facts.kind_exists => {
            bail!("a kind cluster is running: run `make down` before you use CLUSTER=local")
        }
        Some(Kind::Kind) if facts.local_exists => {
            bail!("a local cluster is running: run `make down` before you use CLUSTER=kind")
        }
        Some(kind) => kind,
        None if facts.local_exists => Kind::Local,
        None if facts.kind_exists => Kind::Kind,
        None => Kind::Local,
    };
    Ok(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide(wanted: Option<Kind>, local_exists: bool, kind_exists: bool) -> Result<Kind> {
        choose(Facts { wanted, local_exists, kind_exists })
    }

    #[test]
    fn kind_is_used_only_on_request_or_if_its_cluster_exists() {
        assert_eq!(decide(Some(Kind::Kind), false, false).unwrap(), Kind::Kind);
        assert_eq!(decide(None, false, true).unwrap(), Kind::Kind);
        assert_eq!(decide(None, false, false).unwrap(), Kind::Local);
    }

    #[test]
    fn existing_cluster_is_kept() {
        assert_eq!(decide(None, true, false).unwrap(), Kind::Local);
        assert!(decide(Some(Kind::Kind), true, false).unwrap_err().to_string().contains("make down"));
        assert!(decide(Some(Kind::Local), false, true).unwrap_err().to_string().contains("make down"));
    }
}
