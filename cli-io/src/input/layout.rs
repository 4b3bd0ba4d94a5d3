//! Turns the flags for chunk, pack and bundle sizes into a repository's settings.

use crate::args::{LayoutArgs, Preset};
use crate::exit::Exit;
use farshore_client::format::RepoConfig;
use farshore_client::format::config::ChunkSizes;
use farshore_core::units::Bytes;
use std::ops::RangeInclusive;

/// Smaller chunks and packs are valid, but would swell the catalogue.
const CHUNK_BYTES: RangeInclusive<u32> = 64 << 10..=ChunkSizes::MEAN_MAX;
const PACK_BYTES: RangeInclusive<u32> = 1 << 20..=*RepoConfig::PACK_BYTES.end();

/// Returns the settings that the flags ask for.
pub fn config(args: &LayoutArgs) -> Result<RepoConfig, Exit> {
    let mut config = match args.preset {
        None | Some(Preset::Default) => RepoConfig::default(),
        Some(Preset::Large) => RepoConfig::large(),
    };
    if let Some(text) = &args.chunk_size {
        let mean = size("--chunk-size", text, &CHUNK_BYTES)?;
        if !mean.is_power_of_two() {
            return Err(Exit::failure(format!(
                "--chunk-size must be a power of two, such as 512K: {text:?}"
            )));
        }
        config.chunks = ChunkSizes::around(mean);
    }
    if let Some(text) = &args.target_pack_size {
        config.pack_bytes = size("--target-pack-size", text, &PACK_BYTES)?;
    }
    if args.no_bundles {
        config.bundle_bytes = 0;
    }
    Ok(config)
}

fn size(flag: &str, text: &str, valid: &RangeInclusive<u32>) -> Result<u32, Exit> {
    let Bytes(bytes) = text.parse().map_err(|e| Exit::failure(format!("{flag}: {e}")))?;
    u32::try_from(bytes).ok().filter(|bytes| valid.contains(bytes)).ok_or_else(|| {
        let [least, most] = [valid.start(), valid.end()].map(|bytes| Bytes(u64::from(*bytes)));
        Exit::failure(format!("{flag} must be between {least} and {most}: {text:?}"))
    })
}

/// Describes the sizes in one line.
pub fn describe(config: &RepoConfig, is_plain: bool) -> String {
    let [chunk, pack, small] =
        [config.chunks.mean, config.pack_bytes, config.bundle_bytes].map(|bytes| Bytes(bytes.into()));
    let bundles = if small.0 == 0 { "no bundles".into() } else { format!("bundles of files up to {small}") };
    let packs = if is_plain { "data blocks" } else { "packs" };
    format!("chunks of {chunk}, {packs} of {pack}, {bundles}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sized(chunk: &str, pack: &str) -> Result<RepoConfig, Exit> {
        let chunk_size = Some(chunk.into());
        let target_pack_size = Some(pack.into());
        config(&LayoutArgs { chunk_size, target_pack_size, ..LayoutArgs::default() })
    }

    #[test]
    fn every_accepted_size_gives_settings_that_open_again() {
        for (chunk, pack) in [("64K", "1M"), ("512K", "56M"), ("2M", "1M")] {
            let config = sized(chunk, pack).ok().unwrap();
            assert_eq!(RepoConfig::read(&config.plain()).unwrap(), config);
        }
        assert_eq!(sized("2M", "56M").ok(), Some(RepoConfig::large()));
        assert_eq!(config(&LayoutArgs::default()).ok(), Some(RepoConfig::default()));
    }

    #[test]
    fn a_bad_size_names_its_flag_and_the_rule() {
        for (chunk, pack, says) in [
            ("4M", "8M", "--chunk-size must be between"),
            ("0", "8M", "--chunk-size must be between"),
            ("1.5M", "8M", "power of two"),
            ("large", "8M", "--chunk-size: "),
            ("1M", "57M", "--target-pack-size must be between"),
            ("1M", "4100M", "--target-pack-size must be between"),
        ] {
            let error = sized(chunk, pack).err().unwrap();
            assert!(error.message.contains(says), "{}", error.message);
        }
    }
}
