//! Creates a repository with smaller packs than `farshore init` permits, so that two gigabytes of small files
//! have the chunks and packs of a terabyte. `benchmarks/terabyte.py` runs it.

use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use farshore_client::{Client, Result};
use farshore_core::policy::Policy;

#[tokio::main]
async fn main() -> Result<()> {
    let variable = |name: &str| std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"));
    let client = Client::from_profile(variable("FARSHORE_PROFILE")).await?;
    let name = variable("FARSHORE_REPOSITORY");
    let passphrase = variable("FARSHORE_PASSWORD");
    let config =
        RepoConfig { pack_bytes: *RepoConfig::PACK_BYTES.start(), bundle_bytes: 0, ..RepoConfig::default() };
    client
        .create_repository_as(&name, Policy::ONE_PROVIDER, &passphrase, KdfParams::default(), config)
        .await
        .map(drop)
}
