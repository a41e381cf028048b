//! Tests the import of programs that start Docker containers.

use serde_json::json;

use crate::git::clone_of;
use crate::{Imported, Project, items};

fn host_paths(imported: &Imported) -> Vec<&str> {
    items(&imported.pod()["volumes"]).filter_map(|volume| volume["hostPath"]["path"].as_str()).collect()
}

#[test]
fn program_gets_the_socket_and_the_paths_that_it_knows_on_one_host() {
    let project = Project::validator(
        "environment: [ON_HOST=/srv/s]\n\
         volumes: ['/var/run/docker.sock:/docker.sock', '/srv/s/jobs:/jobs', '/srv/same:/srv/same', './data:/data', '/srv/s/wallets:/w']",
    );
    for flag in ["--allow-host-access", "--accept=no-docker"] {
        project.fails(&["compose.yaml", "--netuid=7"], "compose.yaml:5", flag);
    }
    let imported = project.import(&["compose.yaml", "--netuid=7", "--allow-host-access", "--machine=m"]);
    assert_eq!(host_paths(&imported), ["/var/run/docker.sock", "/srv/s/jobs", "/srv/same"]);
    assert_eq!(imported.pod()["nodeSelector"], json!({ "kubernetes.io/hostname": "m" }));
    // An import made with commit 328bdb4 has `/jobs` on the state volume and `/data` on the PVC.
    assert_eq!(imported.container("validator")["volumeMounts"][3]["subPath"], "bind+validator-data");
    imported.warns("compose.yaml:2", "remote signer");
}

#[test]
fn app_of_pm2_gets_docker_by_the_flag_alone() {
    let args =
        ["pm2 start validator.py", "--netuid=7", "--image=a", "--allow-host-access", "--host-path=/srv/a/../jobs"];
    let imported = Project::new(&[]).import(&args);
    assert_eq!(host_paths(&imported), ["/srv/jobs", "/tmp", "/var/run/docker.sock"]);
    assert!(imported.spec()["allowHostAccess"] == true && imported.pod()["nodeSelector"].is_object());
}

#[test]
fn sandboxes_that_call_a_service_in_a_network_of_docker_are_an_error() {
    let file = "services:
  validator: { image: subnet, environment: [JAIL=jail], volumes: ['/var/run/docker.sock:/var/run/docker.sock'] }
  api: { image: api, networks: [inner] }
networks: { inner: { name: jail, internal: true } }";
    let args = ["compose.yaml", "--netuid=7", "--allow-host-access", "--drop=networks.inner"];
    let project = Project::new(&[("compose.yaml", file)]);
    for flag in ["`--skip api`", "--accept=no-docker-network"] {
        project.fails(&args, "compose.yaml:3", flag);
    }
    for flag in ["--skip=api", "--accept=no-docker-network"] {
        project.import(&[&args[..], &[flag]].concat());
    }
    project.write("compose.yaml", file.replace("JAIL=jail", "JAIL=none")).import(&args);
}

#[test]
fn repository_that_depends_on_docker_gets_a_warning() {
    let args = ["pm2 start validator.py", "--netuid=7"];
    for (file, text, is_needed) in [
        ("requirements.txt", "numpy\ndocker>=7", true),
        ("pyproject.toml", "dependencies = [\"numpy\", \"docker\"]", true),
        ("requirements.txt", "docker-pycreds==0.4 # for \"docker\"", false),
    ] {
        let project = clone_of("https://git.example/s");
        assert_eq!(project.write(file, text).import(&args).notes.contains("--allow-host-access"), is_needed, "{text}");
    }
}
