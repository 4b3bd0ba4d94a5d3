//! Nodes against a mock of S3 on loopback: servers that differ from AWS, credentials, and outages.

use crate::harness::cluster::Cluster;
use crate::harness::s3::S3;
use crate::harness::{temp_dir, wait_for};
use axum::http::StatusCode;
use farshore_core::level::FEATURE_LEVEL;
use serde_json::Value;
use std::fs;
use std::path::Path;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "from-env"), ("AWS_SECRET_ACCESS_KEY", "secret")];

/// Three nodes, of which `s3` has a bucket.
fn cluster_on(server: &S3, work: &Path) -> Cluster {
    let cluster = Cluster::create(&work.join("cluster"), &["d1=a/r", "d2=b/r", "s3=c/r"]);
    cluster.edit("s3", |text| text + &server.store_section());
    cluster
}

fn codes(status: &Value) -> Vec<&str> {
    status["codes"].as_array().unwrap().iter().map(|finding| finding["code"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn a_node_works_on_a_server_like_b2_and_its_outage_is_named() {
    let work = temp_dir();
    let server = S3::start();
    let decoy = S3::start();
    let mut cluster = cluster_on(&server, work.path());
    for name in ["d1", "d2", "s3"] {
        cluster.edit(name, |text| text + "\n[timing]\nexport_every = \"0s\"\n");
    }
    cluster.start("s3", &[KEYS[0], KEYS[1], ("AWS_ENDPOINT_URL_S3", &decoy.url)]);
    cluster.start_all(FEATURE_LEVEL);
    assert_eq!(decoy.contents().requests, 0, "store.endpoint wins over the environment");

    cluster.ok(&["init"]);
    let file = work.path().join("file");
    let store_and_collect = |text: &str| {
        fs::write(&file, text).unwrap();
        cluster.ok(&["backup", file.to_str().unwrap()]);
        assert_eq!(server.contents().versions(".shard"), 2, "a data pack and a tree pack");
        cluster.ok(&["forget", "latest", "--purge"]);
        cluster.ok(&["prune"]);
    };
    store_and_collect("first");
    wait_for("collected shards are freed", || server.contents().versions(".shard") == 0);
    assert_eq!(server.contents().versions("/here"), 1, "the mark was rewritten, and its old version deleted");
    server.contents().refuses_to_delete_versions = true;
    store_and_collect("second");
    wait_for("collected shards are hidden", || server.contents().versions(".shard") == 4);

    server.contents().fails_with = Some(StatusCode::FORBIDDEN);
    cluster.wait_for("the outage is reported", |status| {
        codes(status).contains(&"STORE_DOWN") && status["nodes"].to_string().contains("\"state\":\"suspect\"")
    });
    for said in [cluster.ok(&["cluster", "status"]), cluster.ok(&["cluster", "explain", "s3"])] {
        assert!(said.contains("s3://shards/n") && said.contains("403"), "{said}");
        assert!(!said.contains("NODE_DOWN") && !said.contains("start the node"), "{said}");
    }
    server.contents().fails_with = None;
    cluster.wait_for("the node is back", |status| codes(status).is_empty());
}

/// Returns the bucket line of `farshore doctor`. All metadata services point at a loopback mock
/// that answers 404.
fn diagnose(cluster: &Cluster, vars: &[(&str, &str)]) -> String {
    let metadata = S3::start();
    metadata.contents().fails_with = Some(StatusCode::NOT_FOUND);
    let host = metadata.url.trim_start_matches("http://");
    let mut doctor = cluster.command();
    doctor.env_remove("FARSHORE_PROFILE").envs(vars.iter().copied());
    doctor.envs(["AWS_METADATA_ENDPOINT", "IDENTITY_ENDPOINT"].map(|name| (name, &metadata.url)));
    doctor.envs(["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|name| (name, host)));
    let output = doctor.args(["doctor", "--config"]).arg(cluster.config("s3")).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    said.lines().find(|line| line.contains(" bucket ")).unwrap_or_else(|| panic!("{said}")).into()
}

#[test]
fn credentials_come_from_shared_files_and_profiles() {
    let work = temp_dir();
    let server = S3::start();
    let cluster = cluster_on(&server, work.path());
    let aws = work.path().join("cluster/.aws");
    fs::create_dir(&aws).unwrap();
    let credentials = "\u{feff}[default]\r\naws_access_key_id=plain\r\naws_secret_access_key=s\r\n\
                       # work\r\n[ work ]\r\n  AWS_ACCESS_KEY_ID = named \r\naws_secret_access_key = a#b\r\n";
    fs::write(aws.join("credentials"), credentials).unwrap();
    let config = r#"
[profile work]
region = eu-west-1
s3 =
  max_concurrent_requests = 2
[profile tool]
credential_process = true; echo '{"Version": 1, "AccessKeyId": "printed", "SecretAccessKey": "s"}'
[profile sso]
sso_session = company
"#;
    fs::write(aws.join("config"), config).unwrap();
    let signer = |vars: &[(&str, &str)]| {
        let said = diagnose(&cluster, vars);
        assert!(said.starts_with("ok"), "{said}");
        let (key, region) = std::mem::take(&mut server.contents().signers).pop_first().unwrap();
        format!("{key} {region}")
    };
    assert_eq!(signer(&[]), "plain us-east-1");
    assert_eq!(signer(&[("AWS_PROFILE", "work")]), "named eu-west-1");
    assert_eq!(signer(&[("AWS_PROFILE", "work"), ("AWS_REGION", "other")]), "named other");
    assert_eq!(signer(&[("AWS_PROFILE", "tool")]), "printed us-east-1");
    assert_eq!(signer(&KEYS), "from-env us-east-1");
    assert!(diagnose(&cluster, &[("AWS_PROFILE", "typo")]).ends_with("it does not exist (STORE_DOWN)"));
    let script = r#"#!/bin/sh
echo "{\"AccessKeyId\": \"$2-$4\", \"SecretAccessKey\": \"s\"}"
"#;
    fs::write(aws.join("aws"), script).unwrap();
    fs::set_permissions(aws.join("aws"), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let path = format!("{}:/usr/bin:/bin", aws.display());
    assert_eq!(signer(&[("AWS_PROFILE", "sso"), ("PATH", &path)]), "export-credentials-sso us-east-1");
}

#[test]
fn without_credentials_every_source_is_named() {
    let work = temp_dir();
    let server = S3::start();
    let cluster = cluster_on(&server, work.path());
    let names = |sources: &[&str]| {
        let said = diagnose(&cluster, &[("AZURE_STORAGE_ACCOUNT_NAME", "account")]);
        assert!(said.contains("no credentials were found"), "{said}");
        assert!(sources.iter().all(|source| said.contains(source)), "{said}");
    };
    names(&["AWS_ACCESS_KEY_ID", ".aws/credentials", "the instance's role"]);
    cluster.edit("s3", |text| text.replace("s3://", "az://"));
    names(&["AZURE_STORAGE_ACCOUNT_KEY", "the managed identity"]);
    cluster.edit("s3", |text| text.replace("az://", "gs://"));
    names(&["GOOGLE_APPLICATION_CREDENTIALS", "the instance's account"]);
    assert_eq!(server.contents().requests, 0);
}
