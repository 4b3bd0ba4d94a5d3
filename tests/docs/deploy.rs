//! Checks that the commands and scripts in `deploy/` work with this binary.

use crate::harness::{farshore, succeed, temp_dir};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/deploy/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Asserts that the arguments parse: the only error must be the missing configuration file.
fn understood(args: &[String]) {
    let output = farshore().args(args).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(said.contains("cannot read") && said.contains(".toml"), "{args:?}: {said}");
}

fn words(json: &str) -> Vec<String> {
    serde_json::from_str(json).unwrap()
}

#[test]
fn the_systemd_units_start_a_node_and_an_agent() {
    for unit in ["systemd/farshore-node.service", "systemd/farshore-agent.service"].map(read) {
        // Without a directory, so that the unit finds the program in /usr/bin and in
        // /usr/local/bin.
        let line = unit.lines().find_map(|l| l.strip_prefix("ExecStart=farshore ")).unwrap();
        understood(&line.split_whitespace().map(String::from).collect::<Vec<_>>());
    }
}

/// A fake cloud machine in a temporary directory, on which `terraform/start.sh` has run.
struct Machine(tempfile::TempDir);

impl Machine {
    /// Stubs for the programs that the script calls. The first join fails, as it does when the
    /// address changes.
    const PROGRAMS: [(&str, &str); 3] = [
        ("curl", "touch usr/local/bin/farshore"),
        ("sleep", ""),
        (
            "farshore",
            "[ \"$3\" = --bundle ] || [ -e tried ] || { touch tried; exit 1; }; echo \"$*\" > joined",
        ),
    ];

    fn boot(cloud: &str, code: &str) -> Self {
        let machine = Machine(temp_dir());
        for dir in ["stubs", "etc/farshore", "usr/local/bin", "usr/local/sbin"] {
            fs::create_dir_all(machine.path(dir)).unwrap();
        }
        for (name, script) in Self::PROGRAMS {
            let path = machine.path(&format!("stubs/{name}"));
            machine.shell(&format!("cat > {path} <<'END'\n#!/bin/sh\n{script}\nEND\nchmod +x {path}"));
        }
        let script = start_script(cloud, code);
        machine
            .shell(&script.replace("/etc/", &machine.path("etc/")).replace("/usr/", &machine.path("usr/")));
        machine
    }

    fn path(&self, path: &str) -> String {
        self.0.path().join(path).display().to_string()
    }

    fn shell(&self, script: &str) {
        let path = format!("{}:{}", self.path("stubs"), std::env::var("PATH").unwrap());
        succeed(Command::new("sh").args(["-c", script]).env("PATH", path).current_dir(self.0.path()));
    }

    /// The arguments of its last successful `farshore`.
    fn joined(&self) -> Option<String> {
        fs::read_to_string(self.path("joined")).ok()
    }
}

/// `start.sh` as Terraform fills it in for a cloud.
fn start_script(cloud: &str, code: &str) -> String {
    let main = read(&format!("terraform/{cloud}/main.tf"));
    let given = |key: &str| {
        let of =
            |line: &str| Some(line.trim().strip_prefix(key)?.trim_start().strip_prefix("= ")?.to_owned());
        serde_json::from_str::<String>(&main.lines().find_map(of).unwrap()).unwrap()
    };
    let script = read("terraform/start.sh").replace("${url}", &given("url")).replace("${code}", code);
    // Any value will do for the other variables.
    let mut parts = script.split("${");
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |text, part| text + "x" + part.split_once('}').unwrap().1)
}

/// Region and account are in the configuration, where recovery commands find them too.
#[test]
fn a_machine_of_a_cloud_joins_and_finds_its_bucket_by_its_configuration() {
    for (cloud, url) in [("aws", "s3://x/x?region=x"), ("azure", "az://x/x?account=x"), ("gcp", "gs://x/x")] {
        assert_eq!(Machine::boot(cloud, "CODE").joined().unwrap(), format!("node join CODE --store {url}\n"));
        assert!(!read(&format!("terraform/{cloud}/main.tf")).contains("Environment="), "{cloud}");
    }
}

/// The first nodes have no join code. Without `[store]` their shards would fill the root disk.
#[test]
fn the_first_nodes_of_a_cluster_use_their_bucket_too() {
    let machine = Machine::boot("aws", "");
    assert!(machine.joined().is_none());
    for argument in ["-", ""] {
        machine.shell(&format!("usr/local/sbin/farshore-node-setup {argument}"));
        assert!(machine.joined().unwrap().ends_with(" --store s3://x/x?region=x\n"));
    }
}

/// A variable that omits an existing node must not destroy its machine.
#[test]
fn terraform_destroys_no_machine_that_is_not_named() {
    for cloud in ["aws", "azure", "gcp"] {
        let main = read(&format!("terraform/{cloud}/main.tf"));
        let machine = main.split("\nresource ").find(|resource| resource.contains("/../start.sh")).unwrap();
        assert!(machine.contains("\n    prevent_destroy = true\n"), "{cloud}");
    }
}

/// Every cloud needs open ports and an SSH key. Debian refuses the user name `operator`.
#[test]
fn operators_get_onto_the_machines_of_every_cloud() {
    for (cloud, key) in [("aws", "\n  key_name "), ("azure", "\n  admin_ssh_key {"), ("gcp", "")] {
        let main = read(&format!("terraform/{cloud}/main.tf"));
        for word in [key, "\"22\"", "\"7480\"", "= var.operators"] {
            assert!(main.contains(word), "{cloud}: {word}");
        }
        assert!(!main.contains("\"operator\""), "{cloud}");
    }
}

/// A static glibc loads the machine's NSS modules, and can crash in the first name lookup.
#[test]
fn nothing_asks_for_a_static_glibc() {
    for file in ["Dockerfile", "package", "terraform/README.md"] {
        assert!(!read(file).contains("crt-static"), "{file}");
    }
}

/// Google Cloud runs the script at every boot, which must not undo an upgrade.
#[test]
fn a_machine_that_is_set_up_is_left_alone_when_it_starts_again() {
    let units = temp_dir();
    let script = read("terraform/start.sh").replace("/etc/systemd/system", units.path().to_str().unwrap());
    // With an empty PATH the script fails as soon as it runs a program.
    let starts = || {
        let output = Command::new("/bin/sh").args(["-c", &script]).env("PATH", "/none").output();
        output.unwrap().status.success()
    };
    assert!(!starts(), "a new machine fetches the program");
    fs::write(units.path().join("farshore-node.service"), "").unwrap();
    assert!(starts());
}

/// The documented commands put the CA key inside this repository's directory.
#[test]
fn neither_git_nor_docker_takes_keys_along() {
    for file in ["../.gitignore", "../.dockerignore"] {
        let text = read(file);
        for place in ["cluster", "deploy/cluster", "deploy/kubernetes/node-*"] {
            assert!(text.lines().any(|line| line.trim_matches('/') == place), "{file}: {place}");
        }
    }
}

#[test]
fn the_image_and_the_compose_file_start_nodes() {
    let dockerfile = read("Dockerfile");
    understood(&words(dockerfile.lines().rev().find_map(|l| l.strip_prefix("CMD ")).unwrap()));
    let compose = read("compose.yaml");
    let commands: Vec<&str> = compose.lines().filter_map(|l| l.trim().strip_prefix("command: ")).collect();
    understood(&words(commands[0]));
    let nodes = compose.lines().filter(|l| l.trim() == "<<: *node").count();
    assert_eq!(nodes, 6);
    // The command in the file's header sets up every node, on the port that the services expose.
    for name in ["a1", "a2", "b1", "b2", "c1", "c2"] {
        assert!(compose.contains(&format!("={name}:7400")), "{name}");
        assert!(compose.contains(&format!("./cluster/nodes/{name}:/etc/farshore")), "{name}");
    }
    assert!(compose.contains("expose: [\"7400\"]"));
}

#[test]
fn the_compose_files_setup_command_works() {
    let dir = temp_dir();
    let compose = read("compose.yaml");
    let setup: String = compose
        .lines()
        .skip_while(|l| !l.contains("farshore cluster init"))
        .take_while(|l| !l.contains("docker compose"))
        .map(|l| l.trim_start_matches('#').trim_end_matches('\\'))
        .collect();
    let args: Vec<String> = setup
        .split_whitespace()
        .skip(1)
        .map(|w| if w == "deploy/cluster" { dir.path().to_str().unwrap().into() } else { w.to_string() })
        .collect();
    let output = farshore().args(&args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let bootstrappers = ["a1", "a2", "b1", "b2", "c1", "c2"]
        .iter()
        .filter(|n| dir.path().join("nodes").join(n).join("bootstrap.json").exists())
        .count();
    assert_eq!(bootstrappers, 1);
}

/// An image name without a registry would be pulled from Docker Hub.
#[test]
fn kubernetes_fetches_the_image_from_where_it_was_pushed() {
    let text = read("kubernetes/kustomization.yaml");
    let name = text.lines().find_map(|l| l.trim().strip_prefix("newName: ")).unwrap();
    assert!(text.contains(&format!("docker push {name}\n")), "{name}");
}

/// The leader may be in another region, and so in another Kubernetes cluster.
#[test]
fn one_prometheus_reaches_the_kubernetes_nodes_of_all_regions() {
    let services = read("kubernetes/services.yaml");
    assert!(services.split("type: LoadBalancer").skip(1).all(|service| service.contains("port: 7480")));
}

/// The disaster recovery runbooks must work on Kubernetes too.
#[test]
fn a_kubernetes_node_that_is_stopped_can_be_given_a_command() {
    let pod = read("kubernetes/rescue.yaml");
    understood(&words(pod.lines().find_map(|l| l.trim().strip_prefix("args: ")).unwrap()));
    let address = "statefulset.kubernetes.io/pod-name: farshore-0";
    assert!(pod.contains(address) && read("kubernetes/services.yaml").contains(address));
    // The volume is named after the claim and the pod.
    let nodes = read("kubernetes/nodes.yaml");
    let claim = nodes.split("volumeClaimTemplates:").nth(1).unwrap();
    assert!(claim.contains("name: data\n") && pod.contains("claimName: data-farshore-0"));
}

/// The init container needs an image with a shell, and must put the keys where the configuration
/// expects them.
#[test]
fn a_kubernetes_pod_finds_its_configuration_and_may_start_again() {
    let work = temp_dir();
    let here = |path: &str| work.path().join(path).display().to_string();
    let head = read("kubernetes/kustomization.yaml");
    let setup = head
        .lines()
        .skip_while(|l| !l.contains("farshore cluster init"))
        .take_while(|l| !l.contains("mkdir"));
    let setup: String = setup.map(|l| l.trim_start_matches('#').trim_end_matches('\\')).collect();
    let words = setup.split_whitespace().skip(1).filter(|word| *word != "...");
    let args = words.map(|word| if word == "cluster" { here("cluster") } else { word.into() });
    // The first of these words is the command itself.
    let args: Vec<String> = ["cluster".to_string()].into_iter().chain(args.skip(1)).collect();
    let output = farshore().args(&args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    // A second copy must overwrite the certificates, not create a nested directory.
    let copy = head.lines().filter_map(|l| l.strip_prefix("#   mkdir"));
    let copy: String = copy.map(|rest| format!("mkdir{rest}\n")).collect();
    for certificate in ["old", "new"] {
        fs::write(here("cluster/nodes/north-0/node.pem"), certificate).unwrap();
        let copied = Command::new("sh").args(["-ec", &copy]).current_dir(work.path()).status().unwrap();
        assert!(copied.success());
    }
    assert_eq!(fs::read_to_string(here("deploy/kubernetes/node-0/node.pem")).unwrap(), "new");
    fs::create_dir(here("secrets")).unwrap();
    fs::rename(here("deploy/kubernetes/node-0"), here("secrets/0")).unwrap();
    for file in fs::read_dir(here("secrets/0")).unwrap() {
        fs::set_permissions(file.unwrap().path(), fs::Permissions::from_mode(0o440)).unwrap();
    }

    let nodes = read("kubernetes/nodes.yaml");
    let (before, script) = nodes.split_once("args:\n            - |\n").unwrap();
    assert!(before.rsplit("image: ").next().unwrap().starts_with("busybox"), "whose image has a shell");
    let script: String = script
        .lines()
        .take_while(|l| l.starts_with("              "))
        .map(|l| format!("{}\n", l.trim()))
        .collect();
    let script = script.replace("/var/lib/farshore", &here("data")).replace("/secrets", &here("secrets"));
    for _ in 0..2 {
        let done = Command::new("sh").args(["-c", &script]).env("HOSTNAME", "farshore-0").status().unwrap();
        assert!(done.success());
    }
    let config = fs::read_to_string(here("data/etc/node.toml")).unwrap();
    for name in ["ca.pem", "node.pem", "node.key"] {
        assert!(config.contains(&format!("\"/var/lib/farshore/etc/{name}\"")), "{config}");
        assert!(fs::exists(here(&format!("data/etc/{name}"))).unwrap());
    }
}
