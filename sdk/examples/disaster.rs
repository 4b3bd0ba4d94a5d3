//! Backs up to three directories, loses one of them and the cluster's state, and restores.
#![allow(clippy::disallowed_methods)]
use farshore_sdk::{Backup, CreateOptions, Embedded, Restore, Stores};
use std::fs;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let temp = tempfile::tempdir()?;
    let [state, a, b, c, file, back] =
        ["state", "a", "b", "c", "file", "back"].map(|name| temp.path().join(name));
    fs::write(&file, "precious")?;

    let cluster = Embedded::at(&state).store("a/x", &a).store("b/x", &b).store("c/x", &c).start().await?;
    let repository = cluster.client().create("main", "a passphrase", CreateOptions::default()).await?;
    Backup::new(&repository, [&file]).run().await?;
    cluster.stop().await;
    fs::remove_dir_all(&a)?;
    fs::remove_dir_all(&state)?;

    let repository = Stores::new([a, b, c])?.open("main", "a passphrase").await?;
    Restore::new(&repository, &repository.latest().await?, &back).path(temp.path()).run().await?;
    assert_eq!(fs::read_to_string(back.join("file"))?, "precious");
    Ok(())
}
