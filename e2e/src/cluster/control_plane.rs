//! The processes that run once per cluster: etcd (or the store that replaces it), the API server, controllers,
//! scheduler, Service proxy, network policy controller, DNS and volume provisioner.

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde_json::json;

use super::{Health, Member, Site, StoreKind};
use crate::{
    cluster::daemon::Daemon,
    cluster::pki::{self, Pair, Pki, Subject},
    cluster::store::{self, NO_CHAIN, StoreMember},
    layout::write_file,
};

const API_PORT: u16 = 6443;
const ETCD_CLIENT_PORT: u16 = 2379;
const ETCD_METRICS_PORT: u16 = 2381;
/// Port on which the first sidecar of the store accepts the others. The others have the next ports.
const STORE_PORT: u16 = 2391;
const CONTROLLERS_PORT: u16 = 10257;
const SCHEDULER_PORT: u16 = 10259;
const PROXY_METRICS_PORT: u16 = 10249;
const PROXY_HEALTH_PORT: u16 = 10256;
const DNS_HEALTH_PORT: u16 = 8053;
const DNS_READY_PORT: u16 = 8153;

/// Kubernetes users of the DNS, policy and volume processes. [`super::objects`] creates their permissions.
pub(super) const DNS_USER: &str = "mycelium:dns";
pub(super) const POLICIES_USER: &str = "mycelium:policies";
pub(super) const VOLUMES_USER: &str = "mycelium:volumes";

/// URL of the API server for users, pods and processes.
pub(super) fn api_url(gateway: Ipv4Addr) -> String {
    format!("https://{gateway}:{API_PORT}")
}

/// etcd. It listens on the loopback device of the namespace and has its own certificate authority.
pub(super) fn etcd(site: &Site, pki: &Pki) -> Result<Member> {
    let authority = pki.authority("etcd-ca")?;
    let serves = ["127.0.0.1".to_owned()];
    let pair = pki.issue(&authority, &Subject { file: "etcd", user: "etcd", group: None, serves: &serves })?;
    let url = format!("https://127.0.0.1:{ETCD_CLIENT_PORT}");
    let daemon = site
        .program("etcd", "etcd")
        .flag("name", "mycelium")
        .flag("data-dir", site.layout.cluster().join("etcd"))
        .flag("listen-client-urls", &url)
        .flag("advertise-client-urls", &url)
        .flag("listen-peer-urls", "http://127.0.0.1:2380")
        .flag("listen-metrics-urls", format!("http://{}:{ETCD_METRICS_PORT}", site.addresses.gateway()))
        .file("cert-file", pair.certificate)
        .file("key-file", pair.key)
        .file("trusted-ca-file", authority.certificate())
        .flag("client-cert-auth", "true")
        .flag("log-level", "warn")
        // Flushing each write causes most of a local cluster's disk load, and `make up` can recreate lost data.
        .arg("--unsafe-no-fsync");
    Ok(Member { daemon, health: Health::Http(format!("{}:{ETCD_METRICS_PORT}", site.addresses.gateway()), "/health") })
}

/// Three sidecars, whose store replaces etcd. Each serves the API server on a unix socket.
pub(super) fn stores(site: &Site, sidecar: &Path) -> Result<Vec<Member>> {
    let program = site.copy_program("mycelium-sidecar", sidecar)?;
    let member = |(number, member): (u8, StoreMember)| {
        let mut daemon = Daemon::new(format!("store-{number}"), program.clone(), site.network.namespace());
        daemon.args = member.args.iter().map(Into::into).collect();
        Member { daemon, health: Health::Socket(member.socket()) }
    };
    Ok((1..).zip(store_members(site)?).map(member).collect())
}

fn store_members(site: &Site) -> Result<Vec<StoreMember>> {
    let peers = [0, 1, 2].map(|number| format!("127.0.0.1:{}", STORE_PORT + number));
    store::members(&site.layout.cluster().join("store"), &peers, NO_CHAIN)
}

pub(super) fn api_server(site: &Site, pki: &Pki) -> Result<Member> {
    let gateway = site.addresses.gateway();
    let authority = pki.authority("ca")?;
    let front_authority = pki.authority("front-proxy-ca")?;
    let serves = [
        gateway.to_string(),
        site.addresses.kubernetes_service().to_string(),
        "kubernetes".to_owned(),
        "kubernetes.default".to_owned(),
        "kubernetes.default.svc".to_owned(),
        "kubernetes.default.svc.cluster.local".to_owned(),
    ];
    let subject = Subject { file: "kube-apiserver", user: "kube-apiserver", group: None, serves: &serves };
    let serving = pki.issue(&authority, &subject)?;
    let client = |authority, file, user, group| {
        let subject = Subject { file, user, group, serves: &[] };
        pki.issue(authority, &subject)
    };
    let to_kubelet = client(&authority, "kubelet-client", "kube-apiserver", Some("system:masters"))?;
    let to_extensions = client(&front_authority, "front-proxy-client", "front-proxy-client", None)?;
    let tokens = pki.token_key()?;
    let daemon = site
        .program("kube-apiserver", "kube-apiserver")
        .flag("bind-address", gateway.to_string())
        .flag("advertise-address", gateway.to_string())
        .flag("secure-port", API_PORT.to_string())
        .flag("endpoint-reconciler-type", "lease")
        .flag("service-cluster-ip-range", site.addresses.service_range())
        .file("tls-cert-file", serving.certificate)
        .file("tls-private-key-file", serving.key)
        .file("client-ca-file", authority.certificate())
        .file("kubelet-certificate-authority", authority.certificate())
        .file("kubelet-client-certificate", to_kubelet.certificate)
        .file("kubelet-client-key", to_kubelet.key)
        .flag("kubelet-preferred-address-types", "InternalIP")
        .flag("service-account-issuer", "https://kubernetes.default.svc.cluster.local")
        .file("service-account-key-file", tokens.certificate)
        .file("service-account-signing-key-file", tokens.key)
        .file("requestheader-client-ca-file", front_authority.certificate())
        .flag("requestheader-allowed-names", "front-proxy-client")
        .flag("requestheader-extra-headers-prefix", "X-Remote-Extra-")
        .flag("requestheader-group-headers", "X-Remote-Group")
        .flag("requestheader-username-headers", "X-Remote-User")
        .file("proxy-client-cert-file", to_extensions.certificate)
        .file("proxy-client-key-file", to_extensions.key)
        .flag("authorization-mode", "Node,RBAC")
        .flag("enable-admission-plugins", "NodeRestriction")
        .flag("allow-privileged", "true")
        .flag("profiling", "false");
    let daemon = match site.store {
        StoreKind::Etcd => {
            let etcd_authority = pki.authority("etcd-ca")?;
            let to_etcd = client(&etcd_authority, "etcd-client", "kube-apiserver", None)?;
            daemon
                .flag("etcd-servers", format!("https://127.0.0.1:{ETCD_CLIENT_PORT}"))
                .file("etcd-cafile", etcd_authority.certificate())
                .file("etcd-certfile", to_etcd.certificate)
                .file("etcd-keyfile", to_etcd.key)
        }
        StoreKind::Mycelium => {
            let urls: Vec<_> = store_members(site)?.iter().map(StoreMember::url).collect();
            daemon.flag("etcd-servers", urls.join(","))
        }
    };
    Ok(Member { daemon, health: Health::Api(api_url(gateway), "/readyz") })
}

pub(super) fn controller_manager(site: &Site, pki: &Pki) -> Result<Member> {
    let authority = pki.authority("ca")?;
    let signing = pki.pair("ca");
    let (serving, kubeconfig) = serving_client(site, pki, "kube-controller-manager")?;
    let daemon = with_kubeconfig(site.program("kube-controller-manager", "kube-controller-manager"), kubeconfig)
        .flag("bind-address", site.addresses.gateway().to_string())
        .flag("secure-port", CONTROLLERS_PORT.to_string())
        .file("tls-cert-file", serving.certificate)
        .file("tls-private-key-file", serving.key)
        // Only one instance runs, and after a restart it must not wait for its old lease.
        .flag("leader-elect", "false")
        .flag("use-service-account-credentials", "true")
        .file("root-ca-file", authority.certificate())
        .file("service-account-private-key-file", pki.token_key()?.key)
        .flag("flex-volume-plugin-dir", site.layout.cluster().join("volume-plugins"))
        .file("cluster-signing-cert-file", signing.certificate)
        .file("cluster-signing-key-file", signing.key)
        .flag("profiling", "false");
    let url = format!("https://{}:{CONTROLLERS_PORT}", site.addresses.gateway());
    Ok(Member { daemon, health: Health::Api(url, "/healthz") })
}

pub(super) fn scheduler(site: &Site, pki: &Pki) -> Result<Member> {
    let (serving, kubeconfig) = serving_client(site, pki, "kube-scheduler")?;
    let daemon = with_kubeconfig(site.program("kube-scheduler", "kube-scheduler"), kubeconfig)
        .flag("bind-address", site.addresses.gateway().to_string())
        .flag("secure-port", SCHEDULER_PORT.to_string())
        .file("tls-cert-file", serving.certificate)
        .file("tls-private-key-file", serving.key)
        .flag("leader-elect", "false")
        .flag("profiling", "false");
    let url = format!("https://{}:{SCHEDULER_PORT}", site.addresses.gateway());
    Ok(Member { daemon, health: Health::Api(url, "/healthz") })
}

/// kube-proxy. One process serves all nodes, because they share the namespace and its packet filter.
pub(super) fn proxy(site: &Site, pki: &Pki) -> Result<Member> {
    let gateway = site.addresses.gateway();
    let kubeconfig = client(site, pki, "kube-proxy", "system:kube-proxy")?;
    let config = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": { "kubeconfig": kubeconfig },
        "hostnameOverride": site.nodes.first(),
        "mode": "iptables",
        "clusterCIDR": site.addresses.pod_range(),
        "bindAddress": gateway,
        "healthzBindAddress": format!("{gateway}:{PROXY_HEALTH_PORT}"),
        "metricsBindAddress": format!("{gateway}:{PROXY_METRICS_PORT}"),
        // The limits of connection tracking apply to the whole machine, so they do not change.
        "conntrack": { "maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s" },
    });
    let file = site.write_config("kube-proxy.json", &config)?;
    let mut daemon = site.program("kube-proxy", "kube-proxy").file("config", file);
    daemon.inputs.push(kubeconfig);
    Ok(Member { daemon, health: Health::Http(format!("{gateway}:{PROXY_METRICS_PORT}"), "/healthz") })
}

/// kube-router's network policy controller, which k3s also uses. Like kube-proxy, one process serves all nodes. It
/// exits unless the first node is registered.
pub(super) fn policies(site: &Site, pki: &Pki) -> Result<Member> {
    let daemon = site
        .program("policies", "policies")
        .file("kubeconfig", client(site, pki, "policies", POLICIES_USER)?)
        .flag("node", site.nodes.first().context("the cluster has no node")?)
        .flag("node-ip", site.addresses.node(1).to_string())
        .flag("services", site.addresses.service_range());
    Ok(Member { daemon, health: Health::Alive })
}

/// CoreDNS. It has no upstream resolver: the cluster has no internet access, and an immediate error is better than a
/// timeout. Names outside of Kubernetes come from a file like `/etc/hosts`, which CoreDNS reads again after a change.
pub(super) fn dns(site: &Site, pki: &Pki) -> Result<Member> {
    let gateway = site.addresses.gateway();
    let kubeconfig = client(site, pki, "coredns", DNS_USER)?;
    let hosts = site.layout.hosts();
    if !hosts.exists() {
        write_file(&hosts, b"", 0o644)?;
    }
    let corefile = format!(
        ".:53 {{\n    errors\n    health {gateway}:{DNS_HEALTH_PORT}\n    ready {gateway}:{DNS_READY_PORT}\n    \
         kubernetes cluster.local in-addr.arpa ip6.arpa {{\n        kubeconfig {} mycelium\n        pods insecure\n        \
         ttl 5\n    }}\n    hosts {} {{\n        fallthrough\n    }}\n    cache 5\n}}\n",
        kubeconfig.display(),
        hosts.display()
    );
    let file = site.layout.config().join("Corefile");
    write_file(&file, corefile.as_bytes(), 0o644)?;
    let mut daemon = site.program("coredns", "coredns").arg("-conf").arg(&file);
    daemon.inputs.extend([file, kubeconfig]);
    Ok(Member { daemon, health: Health::Http(format!("{gateway}:{DNS_READY_PORT}"), "/ready") })
}

/// The volume provisioner, which is a subcommand of this program.
pub(super) fn volumes(site: &Site, pki: &Pki) -> Result<Member> {
    let kubeconfig = client(site, pki, "provisioner", VOLUMES_USER)?;
    let own = std::env::current_exe().context("cannot find the path of this program")?;
    let program = site.copy_program("mycelium-cluster", &own)?;
    let mut daemon = Daemon::new("provisioner", program, site.network.namespace()).arg("provisioner");
    daemon = daemon.flag("volumes", site.layout.volumes());
    daemon.env.push(("KUBECONFIG".to_owned(), kubeconfig.display().to_string()));
    // One thread is enough for a program that creates a directory from time to time.
    daemon.env.push(("TOKIO_WORKER_THREADS".to_owned(), "1".to_owned()));
    daemon.inputs.push(kubeconfig);
    Ok(Member { daemon, health: Health::Alive })
}

/// Writes the administrator's kubeconfig.
pub(super) fn administrator(site: &Site, pki: &Pki) -> Result<()> {
    let authority = pki.authority("ca")?;
    let subject = Subject { file: "admin", user: "mycelium-admin", group: Some("system:masters"), serves: &[] };
    let pair = pki.issue(&authority, &subject)?;
    let text = pki::kubeconfig(&api_url(site.addresses.gateway()), &authority, &pair, "admin")?;
    let path = site.layout.kubeconfig();
    write_file(&path, &text, 0o600)?;
    // With sudo, this process is not the user who calls kubectl.
    let user = fs::metadata(site.layout.home()).context("cannot read the owner of MYCELIUM_HOME")?;
    chown(&path, Some(user.uid()), Some(user.gid())).with_context(|| format!("cannot hand over `{}`", path.display()))
}

/// Writes a kubeconfig for a process that is only a client.
pub(super) fn client(site: &Site, pki: &Pki, file: &str, user: &str) -> Result<PathBuf> {
    let authority = pki.authority("ca")?;
    let pair = pki.issue(&authority, &Subject { file, user, group: None, serves: &[] })?;
    write_kubeconfig(site, pki, file, &pair)
}

pub(super) fn write_kubeconfig(site: &Site, pki: &Pki, file: &str, pair: &Pair) -> Result<PathBuf> {
    let text = pki::kubeconfig(&api_url(site.addresses.gateway()), &pki.authority("ca")?, pair, file)?;
    let path = site.layout.pki().join(format!("{file}.kubeconfig"));
    write_file(&path, &text, 0o600)?;
    Ok(path)
}

fn serving_client(site: &Site, pki: &Pki, name: &str) -> Result<(Pair, PathBuf)> {
    let authority = pki.authority("ca")?;
    let user = format!("system:{name}");
    let serves = [site.addresses.gateway().to_string()];
    let pair = pki.issue(&authority, &Subject { file: name, user: &user, group: None, serves: &serves })?;
    let kubeconfig = write_kubeconfig(site, pki, name, &pair)?;
    Ok((pair, kubeconfig))
}

fn with_kubeconfig(daemon: Daemon, kubeconfig: PathBuf) -> Daemon {
    daemon
        .flag("authentication-kubeconfig", &kubeconfig)
        .flag("authorization-kubeconfig", &kubeconfig)
        .file("kubeconfig", kubeconfig)
}
