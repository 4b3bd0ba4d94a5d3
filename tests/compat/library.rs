//! The Rust examples in the manual of 40afb746, word for word, and the items that its text names. They must
//! compile. `client/sdk.rs` and `client/library.rs` run the same calls, and the programs in `examples/`.
#![allow(dead_code, unused_variables, reason = "their paths and buckets are placeholders")]

use farshore_sdk::{Backup, Connector, Repository};

type Outcome = Result<(), Box<dyn std::error::Error>>;

async fn use_the_cluster_of_the_command() -> Outcome {
    use farshore_sdk::{Backup, Connector, Restore};

    let repository = Connector::from_env()?.open("its passphrase").await?;
    Backup::new(&repository, ["/home/me"]).exclude("*.tmp").run_strict().await?;
    Restore::new(&repository, &repository.latest().await?, "/tmp/back").run_strict().await?;
    Ok(())
}

async fn restore_a_machine(repository: Repository) -> Outcome {
    use farshore_sdk::MachineRestore;
    use farshore_sdk::client::{
        list::Filter,
        retention::{Keep, Policy},
    };

    MachineRestore::new(&repository, "/mnt/new").machine("desk").run().await?;

    let keep = Keep { policy: "daily=7".parse::<Policy>()?, ..Keep::default() };
    repository.apply_retention(&keep, &Filter::default()).await?;
    Ok(())
}

async fn ask_whether_the_data_is_safe() -> Outcome {
    use farshore_sdk::health::Verdict;

    let health = Connector::from_env()?.health().await?;
    if health.verdict != Verdict::Safe {
        eprintln!("{}", health.summary);
    }
    for finding in &health.findings {
        eprintln!("{}: {}", finding.code.name(), finding.text);
    }
    Ok(())
}

async fn embed_a_cluster() -> Outcome {
    use farshore_sdk::{CreateOptions, Embedded};

    let cluster = Embedded::at("/var/lib/app/cluster")
        .store("aws/eu", "s3://bucket/app")
        .store("b2/eu", "rclone:b2:app")
        .store("home/nas", "/mnt/nas/app")
        .start()
        .await?;
    let repository =
        cluster.client().open_or_create("main", "a passphrase", CreateOptions::default()).await?;
    // ...
    cluster.stop().await;
    Ok(())
}

async fn restore_from_the_stores() -> Outcome {
    let stores = farshore_sdk::Stores::new(["s3://bucket/app", "/mnt/nas/app"])?;
    let repository = stores.open("main", "a passphrase").await?;
    Ok(())
}

async fn save_a_stream(repository: Repository) -> Outcome {
    use std::process::Stdio;
    use tokio::io::AsyncSeekExt;

    let mut dump = tokio::process::Command::new("pg_dumpall").stdout(Stdio::piped()).spawn()?;
    let output = dump.stdout.take().unwrap();
    let succeeded = async move {
        let status = dump.wait().await?;
        if status.success() { Ok(()) } else { Err(std::io::Error::other(status.to_string())) }
    };
    Backup::of_stream(&repository, "/all.sql", output).confirm_with(succeeded).run_strict().await?;

    let mut file = repository.open_file(&repository.latest().await?, "/all.sql").await?;
    file.seek(std::io::SeekFrom::End(-100)).await?;
    Ok(())
}

async fn what_the_text_names(repository: Repository, cluster: farshore_sdk::Embedded) -> Outcome {
    use farshore_sdk::process::{self, Workload};
    use farshore_sdk::{Embedded, Error, ErrorKind, MachineRestore, Restore, client};

    process::tune(Workload::Backup);
    process::on_warning(|text| eprintln!("{text}"));
    let _ = Connector::new("profile.toml").program("/usr/bin/farshore");
    let unreadable = Backup::new(&repository, ["/"]).run().await?.info.stats.unreadable;
    let problems = Restore::new(&repository, &repository.latest().await?, "/").run().await?.problems;
    MachineRestore::new(&repository, "/").run_with_report().await?;
    cluster.kill("aws/eu").await?;
    Embedded::at("/").recover().start().await?;
    let error = Error::from(client::Error::SnapshotMissing("latest".into()));
    match ErrorKind::of(&error) {
        ErrorKind::RepositoryMissing | ErrorKind::RepositoryExists | ErrorKind::WrongCredential => {}
        ErrorKind::Unavailable | ErrorKind::CheckFailed | ErrorKind::Refused | ErrorKind::Other => {}
        _ => {}
    }
    Ok(())
}
