//! Tells a bucket's provider and region from its address, and so whether it sends a bill.

use crate::store::Store;
use farshore_core::topology::Region;
use farshore_node::disk::provider::Provider;

/// The domains of S3 providers, and their names in labels.
const PROVIDERS: [(&str, &str); 12] = [
    (".aliyuncs.com", "alibaba"),
    (".amazonaws.com", "aws"),
    (".backblazeb2.com", "b2"),
    (".digitaloceanspaces.com", "digitalocean"),
    (".googleapis.com", "gcp"),
    (".myhuaweicloud.com", "huawei"),
    (".myhuaweicloud.eu", "huawei"),
    (".myqcloud.com", "tencent"),
    (".r2.cloudflarestorage.com", "r2"),
    (".scw.cloud", "scaleway"),
    (".wasabisys.com", "wasabi"),
    (".your-objectstorage.com", "hetzner"),
];
/// Buckets whose regions are unknown get one label, so they are taken to fail together.
const UNKNOWN_REGION: &str = "default";

/// The label of a bucket at a provider that can be told.
pub fn of_bucket(store: &Store) -> Option<Region> {
    let env = store.environment().unwrap_or_default();
    let endpoint = store.server().0;
    let stated = store.region.as_deref().or(env.get("AWS_REGION")).or(env.get("AWS_DEFAULT_REGION"));
    let (provider, region) = match (store.url()?.provider, endpoint.as_deref()) {
        (Provider::S3, None) => ("aws", stated),
        (Provider::S3, Some(url)) => of_server(url.split(['/', ':']).nth(3)?)?,
        (Provider::Google, _) if store.endpoint.is_none() => ("gcp", None),
        (Provider::Azure, _) if store.endpoint.is_none() => ("azure", None),
        _ => return None,
    };
    format!("{provider}/{}", region.unwrap_or(UNKNOWN_REGION)).parse().ok()
}

/// An S3 server at no known provider is taken for the user's own, unless the store states prices.
pub fn is_billed(store: &Store) -> bool {
    let is_own_server = store.prices().is_borrowed() && of_bucket(store).is_none();
    !store.prices.is_empty() || store.url().is_some() && !is_own_server
}

/// Whether reading all of the store every week would cost money.
pub fn bills_reads(store: &Store) -> bool {
    is_billed(store) && !store.prices().is_free_to_read()
}

/// The provider, and the region that the host's name has. At R2, that part is the account.
fn of_server(host: &str) -> Option<(&'static str, Option<&str>)> {
    let (front, provider) =
        PROVIDERS.iter().find_map(|(domain, provider)| Some((host.strip_suffix(domain)?, *provider)))?;
    let region =
        front.rsplit('.').next().filter(|part| provider != "r2" && !["s3", "storage"].contains(part));
    Some((provider, region.map(|part| part.trim_start_matches("oss-").trim_end_matches("-internal"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_provider_gives_a_label() {
        for (address, label) in [
            ("s3://b/x?region=eu-west-1", "aws/eu-west-1"),
            ("s3://b/x?endpoint=https://s3.eu-central-003.backblazeb2.com", "b2/eu-central-003"),
            ("s3://b/x?endpoint=https://0123abcd.r2.cloudflarestorage.com", "r2/default"),
            ("s3://b/x?endpoint=https://fsn1.your-objectstorage.com:443", "hetzner/fsn1"),
            ("s3://b/x?endpoint=https://s3.oss-cn-hongkong.aliyuncs.com", "alibaba/cn-hongkong"),
            ("s3://b-1/x?endpoint=https://b-1.cos.ap-tokyo.myqcloud.com", "tencent/ap-tokyo"),
            ("s3://b/x?endpoint=https://obs.af-south-1.myhuaweicloud.com", "huawei/af-south-1"),
            ("gs://b/x", "gcp/default"),
            ("s3://b/x?endpoint=https://s3.wasabisys.com.example.org", ""),
            ("rclone:b2:x", ""),
            ("/mnt/usb", ""),
        ] {
            let store = Store { variables: Default::default(), ..crate::store::parse(address).unwrap().1 };
            assert_eq!(of_bucket(&store).map(|label| label.to_string()).unwrap_or_default(), label);
        }
    }
}
