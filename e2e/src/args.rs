//! Command line of `mycelium-cluster`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Parser, Subcommand};

use crate::{
    cluster::addresses::DEFAULT_NETWORK,
    cluster::choice::Kind,
    cluster::machine::Failure,
    cluster::{NODES_MAX, StoreKind, Wanted},
    image::SubnetImage,
};

/// Run Mycelium on a local Kubernetes cluster.
#[derive(Debug, Parser)]
#[command(name = "mycelium-cluster", version, arg_required_else_help = true)]
pub struct Args {
    /// Directory for the cluster, built programs and images, about 3 GB. Default: `~/.cache/mycelium`.
    #[arg(long, env = "MYCELIUM_HOME", global = true, help_heading = "Directories")]
    pub home: Option<PathBuf>,

    /// Checkout of Mycelium.
    #[arg(long, env = "MYCELIUM_CHECKOUT", global = true, default_value = ".", help_heading = "Directories")]
    pub root: PathBuf,

    /// Cargo's target directory, with the programs and the wheel. Default: `target` in the checkout.
    #[arg(long, env = "CARGO_TARGET_DIR", global = true, help_heading = "Directories")]
    pub target_dir: Option<PathBuf>,

    /// Unix time at which make began to build the programs, for the list of times.
    #[arg(long, global = true, hide = true)]
    pub build_started: Option<u64>,

    /// Command.
    #[command(subcommand)]
    pub command: Command,
}

/// Commands of the program.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start or repair the cluster, and install Mycelium and the quickstart on it.
    Up(ClusterArgs),
    /// Remove the cluster. Built programs and images are kept.
    Down,
    /// Start or repair a local cluster without installing Mycelium.
    Start(ClusterArgs),
    /// Install or update Mycelium and the quickstart on the running local cluster.
    Deploy,
    /// Create the images and list their sizes. Import them if a local cluster is running.
    Images,
    /// Create an image with the template subnet, import it into the running local cluster, and print its name.
    SubnetImage {
        /// Content of the image.
        image: SubnetImage,
    },
    /// Let a node of the local cluster fail.
    Fail {
        /// Name of the node, such as `mycelium-2`.
        node: String,
        /// Kind of failure.
        failure: Failure,
    },
    /// End the failure of a node.
    Resume {
        /// Name of the node.
        node: String,
    },
    /// Publish the images and charts of the checkout to an OCI registry.
    Release(ReleaseArgs),
    /// Write the images as one archive, and the charts, for `make dist`.
    Dist(DistArgs),
    /// Show the processes of the local cluster and their memory.
    Status,
    /// Print the path of the cluster's kubeconfig.
    Kubeconfig,
    /// Run kubectl with the cluster's kubeconfig.
    Kubectl(ToolArgs),
    /// Run helm with the cluster's kubeconfig.
    Helm(ToolArgs),
    /// Provision volumes. The cluster runs this process itself.
    #[command(hide = true)]
    Provisioner(ProvisionerArgs),
}

/// Settings of the cluster.
#[derive(ClapArgs, Debug)]
pub struct ClusterArgs {
    /// Kind of cluster: `local` runs processes on this machine, `kind` needs Docker. Default: the existing cluster, or
    /// `local`.
    #[arg(long, env = "CLUSTER")]
    pub cluster: Option<Kind>,

    /// Number of nodes. Default: 1 for a new cluster.
    #[arg(long, env = "NODES", value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub nodes: Option<u8>,

    #[arg(
        long,
        env = "MYCELIUM_NETWORK",
        help = format!("Private /15 network for nodes, pods and Services. Default: {DEFAULT_NETWORK}")
    )]
    network: Option<String>,

    /// Image of the nodes of a new kind cluster. Default: that of kind-config.yaml.
    #[arg(long, env = "KIND_IMAGE")]
    pub kind_image: Option<String>,

    /// Where a local cluster keeps its objects: `mycelium` is the store of three sidecars. Default: etcd
    #[arg(long, env = "STORE")]
    store: Option<StoreKind>,
}

/// Registry and version of a release.
#[derive(ClapArgs, Debug)]
pub struct ReleaseArgs {
    /// Registry and path, such as `registry.example/mycelium`.
    #[arg(long, env = "REGISTRY", default_value = "")]
    pub registry: String,

    /// Version of the release, such as `0.1.0`.
    #[arg(long, env = "TAG", default_value = "")]
    pub tag: String,
}

/// Where the files of a release go.
#[derive(ClapArgs, Debug)]
pub struct DistArgs {
    /// Directory for the files.
    pub directory: PathBuf,

    /// Registry and path of the images that the charts name. Default: none.
    #[arg(long, default_value = "")]
    pub registry: String,
}

/// Arguments for kubectl or helm.
#[derive(ClapArgs, Debug)]
pub struct ToolArgs {
    /// Arguments, which are passed on unchanged.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub arguments: Vec<String>,
}

/// Arguments of the provisioner.
#[derive(ClapArgs, Debug)]
pub struct ProvisionerArgs {
    /// Directory for the data of the volumes.
    #[arg(long)]
    pub volumes: PathBuf,
}

impl ClusterArgs {
    /// Settings of a local cluster.
    pub fn wanted(&self) -> Wanted {
        Wanted { nodes: self.nodes, network: self.network.clone(), store: self.store }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn command_line_is_valid() {
        Args::command().debug_assert();
    }

    #[test]
    fn arguments_of_kubectl_are_passed_on_unchanged() {
        let args = Args::try_parse_from(["mycelium-cluster", "kubectl", "get", "pods", "-n", "x", "--help"]).unwrap();
        let Command::Kubectl(tool) = args.command else { unreachable!("the command is kubectl") };
        assert_eq!(tool.arguments, ["get", "pods", "-n", "x", "--help"]);
    }
}
