//! Object storage providers: bucket URLs, connection options and client setup. Credentials come
//! from the environment, shared files or the instance, never from the configuration.

use crate::aws_credentials;
use crate::environment::Environment;
use crate::transport::addressing::Addressing;
use crate::transport::renewal::{Renewal, Tokens};
use crate::transport::{Server, Transport};
use farshore_core::limits::{BUCKET_BACKOFF_MS_MAX, BUCKET_CONNECT_MS, BUCKET_RETRIES_MAX, BUCKET_RETRY_MS};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::client::{HttpClient, HttpConnector};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{
    BackoffConfig, Certificate, ClientConfigKey, ClientOptions, CredentialProvider, RetryConfig,
};
use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// An object storage provider.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Provider {
    /// Amazon S3 or a compatible service.
    S3,
    /// Azure Blob; the bucket is a container.
    Azure,
    /// Google Cloud Storage.
    Google,
}

impl Provider {
    /// Every provider.
    pub const ALL: [Provider; 3] = [Provider::S3, Provider::Azure, Provider::Google];

    /// The scheme of its URLs.
    pub fn scheme(self) -> &'static str {
        match self {
            Provider::S3 => "s3",
            Provider::Azure => "az",
            Provider::Google => "gs",
        }
    }

    /// Whether the environment allows its endpoint to use plain HTTP.
    pub(crate) fn allows_http(self, env: &Environment) -> bool {
        let allowed = env.get(&format!("{}ALLOW_HTTP", self.variable_prefix()));
        allowed.is_some_and(|value| ["1", "true", "on", "yes", "y"].contains(&&*value.to_lowercase()))
    }

    /// The prefix of the environment variables that configure its client.
    pub fn variable_prefix(self) -> &'static str {
        match self {
            Provider::S3 => "AWS_",
            Provider::Azure => "AZURE_",
            Provider::Google => "GOOGLE_",
        }
    }
}

/// A bucket location such as `s3://bucket/prefix`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketUrl {
    /// From `s3://`, `az://` or `gs://`.
    pub provider: Provider,
    /// The bucket or container.
    pub bucket: String,
    /// The prefix of all object keys. May be empty.
    pub prefix: String,
}

impl FromStr for BucketUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").ok_or("must have the form s3://bucket/prefix")?;
        let provider = match scheme {
            "s3" => Provider::S3,
            "az" => Provider::Azure,
            "gs" => Provider::Google,
            other => return Err(format!("begins with {other}://; s3://, az:// and gs:// are known")),
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_end_matches('/');
        // Allow no characters that need URL escaping, and no embedded credentials.
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let plain = |part: &str| !["", ".", ".."].contains(&part) && part.chars().all(plain);
        if !plain(bucket) || !(prefix.is_empty() || prefix.split('/').all(plain)) {
            return Err("may have letters, digits, `-`, `_` and `.` between its slashes".into());
        }
        Ok(BucketUrl { provider, bucket: bucket.into(), prefix: prefix.into() })
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}/{}", self.provider.scheme(), self.bucket, self.prefix)
    }
}

/// Connection options for a bucket. Unset options are taken from the environment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketOptions {
    /// The bucket and prefix.
    pub url: BucketUrl,
    /// `http://` or `https://` and a host. Default: the provider's own.
    pub endpoint: Option<String>,
    /// Region of an S3 bucket. Default: the environment's, or the one that the server names.
    pub region: Option<String>,
    /// Storage account of an Azure container. Default: the environment's.
    pub account: Option<String>,
    /// Allows an endpoint without TLS. Off by default, because such requests can be read and
    /// altered.
    pub allow_http: bool,
}

/// The client of a bucket.
pub enum Connected {
    /// With a second HTTP client, for requests that `object_store` cannot make.
    S3(AmazonS3, HttpClient),
    /// A container.
    Azure(MicrosoftAzure),
    /// A bucket of Google's.
    Google(GoogleCloudStorage),
}

const AZURE_SOURCES: &str = "AZURE_STORAGE_TOKEN; AZURE_STORAGE_ACCOUNT_KEY; AZURE_FEDERATED_TOKEN_FILE; \
                             AZURE_CLIENT_SECRET; AZURE_STORAGE_SAS_KEY; AZURE_STORAGE_KEY; the managed identity";
const GOOGLE_SOURCES: &str = "GOOGLE_SERVICE_ACCOUNT; GOOGLE_APPLICATION_CREDENTIALS; \
                              ~/.config/gcloud/application_default_credentials.json; the instance's account";

/// Why no client could be created.
pub type ConnectError = Box<dyn Error + Send + Sync>;

/// Creates the client and obtains its credentials. Sends no request to the bucket.
pub async fn connect(options: &BucketOptions, env: &Environment) -> Result<Connected, ConnectError> {
    connect_through(|transport| transport, false, options, env).await
}

/// Like [`connect`], with a further HTTP layer. See [`Server::is_patient`].
pub(crate) async fn connect_through<C: HttpConnector>(
    layer: impl FnOnce(Transport) -> C,
    is_patient: bool,
    options: &BucketOptions,
    env: &Environment,
) -> Result<Connected, ConnectError> {
    farshore_proto::tls::share_cryptography();
    // A store whose saved variable names a file that is gone may not need it.
    let roots = extra_roots(options.url.provider, env).await.inspect_err(|why| tracing::warn!("{why}"));
    let bucket = options.url.bucket.clone();
    let roots = roots.unwrap_or_default();
    let server = Arc::new(Server {
        bucket,
        roots,
        is_patient,
        renewal: renewal(options.clone(), env.clone()),
        ..Server::default()
    });
    let http = layer(Transport(server.clone()));
    let retry = retry();
    match options.url.provider {
        Provider::S3 => {
            let (builder, sources) = aws_credentials::configure(s3_builder(options, env), env).await?;
            let skip = builder.get_config_value(&AmazonS3ConfigKey::SkipSignature);
            let region = builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or("us-east-1".into());
            if let Some(addressing) = addressing(&builder, &options.url) {
                server.addressing.get_or_init(|| addressing);
            }
            let second = http.connect(&client_options_of(&builder))?;
            let store = builder.with_retry(retry).with_http_connector(http).build()?;
            check_credentials(store.credentials().as_ref(), skip, &sources).await?;
            server.s3.get_or_init(|| (store.credentials().clone(), region));
            Ok(Connected::S3(store, second))
        }
        Provider::Azure => {
            let builder = azure_builder(options, env);
            let skip = builder.get_config_value(&AzureConfigKey::SkipSignature);
            let store = builder.with_retry(retry).with_http_connector(http).build()?;
            check_credentials(store.credentials().as_ref(), skip, AZURE_SOURCES).await?;
            Ok(Connected::Azure(store))
        }
        Provider::Google => {
            let builder = google_builder(options, env);
            let skip = builder.get_config_value(&GoogleConfigKey::SkipSignature);
            let store = builder.with_retry(retry).with_http_connector(http).build()?;
            check_credentials(store.credentials().as_ref(), skip, GOOGLE_SOURCES).await?;
            Ok(Connected::Google(store))
        }
    }
}

/// Only a new client has an empty cache of tokens.
fn renewal(options: BucketOptions, env: Environment) -> Renewal {
    Renewal::new(Box::new(move || {
        let options = options.clone();
        let env = env.clone();
        Box::pin(async move {
            Some(match connect(&options, &env).await.ok()? {
                Connected::S3(store, _) => Tokens::S3(store.credentials().clone()),
                Connected::Azure(store) => Tokens::Azure(store.credentials().clone()),
                Connected::Google(store) => Tokens::Google(store.credentials().clone()),
            })
        })
    }))
}

/// `None` for Amazon's own endpoints, and if the user has chosen the virtual-hosted style.
fn addressing(builder: &AmazonS3Builder, url: &BucketUrl) -> Option<Addressing> {
    use AmazonS3ConfigKey::{Endpoint, S3Endpoint, VirtualHostedStyleRequest};
    let get = |key| builder.get_config_value(&key);
    let is_chosen = get(VirtualHostedStyleRequest).is_some_and(|on| on != "false");
    Addressing::new(&get(S3Endpoint).or(get(Endpoint)).filter(|_| !is_chosen)?, &url.bucket, &url.prefix)
}

/// The certificates of `AWS_CA_BUNDLE`, or of its like for another provider.
async fn extra_roots(provider: Provider, env: &Environment) -> Result<Vec<u8>, String> {
    let name = format!("{}CA_BUNDLE", provider.variable_prefix());
    let Some(path) = env.get(&name) else { return Ok(Vec::new()) };
    let bytes = tokio::fs::read(path).await.map_err(|why| format!("{name}: cannot read {path}: {why}"))?;
    let pem = farshore_core::text::decode(&bytes).map_err(|why| format!("{name}: {path}: {why}"))?;
    let roots = Certificate::from_pem_bundle(&pem).ok().filter(|roots| !roots.is_empty());
    roots.map(|_| pem.to_vec()).ok_or_else(|| format!("{name}: {path} holds no PEM certificate"))
}

/// The region that a well-known endpoint implies.
fn region_of(endpoint: &str) -> Option<String> {
    match url::Url::parse(endpoint).ok()?.host_str()?.split('.').collect::<Vec<_>>()[..] {
        ["s3", region, "amazonaws" | "backblazeb2" | "wasabisys", "com"] => Some(region.into()),
        [.., "cos", region, "myqcloud", "com"] | [.., "obs", region, "myhuaweicloud", _] => {
            Some(region.into())
        }
        [.., service, "aliyuncs", "com"] => {
            Some(service.strip_prefix("oss-")?.trim_end_matches("-internal").into())
        }
        [.., "r2", "cloudflarestorage", "com"] => Some("auto".into()),
        _ => None,
    }
}

fn s3_builder(options: &BucketOptions, env: &Environment) -> AmazonS3Builder {
    let settings = env.settings(Provider::S3.variable_prefix());
    let to = settings.fold(AmazonS3Builder::new(), |to, (key, value)| to.with_config(key, value));
    // Not every server supports bulk delete.
    let mut to = to.with_bucket_name(&options.url.bucket).with_disable_bulk_delete(true);
    for (key, value) in client_config(options) {
        to = to.with_config(AmazonS3ConfigKey::Client(key), value);
    }
    let endpoint = options.endpoint.as_deref().or(env.s3_endpoint());
    let region = options.region.clone().or(endpoint.and_then(region_of));
    to = region.into_iter().fold(to, |to, region| to.with_region(region));
    // This key is AWS_ENDPOINT_URL_S3, which has priority over every other endpoint.
    options.endpoint.iter().fold(to, |to, url| to.with_config(AmazonS3ConfigKey::S3Endpoint, url))
}

fn azure_builder(options: &BucketOptions, env: &Environment) -> MicrosoftAzureBuilder {
    let settings = env.settings(Provider::Azure.variable_prefix());
    let to = settings.fold(MicrosoftAzureBuilder::new(), |to, (key, value)| to.with_config(key, value));
    let to = env.get("IDENTITY_ENDPOINT").into_iter().fold(to, |to, url| to.with_msi_endpoint(url));
    let mut to = to.with_container_name(&options.url.bucket);
    for (key, value) in client_config(options) {
        to = to.with_config(AzureConfigKey::Client(key), value);
    }
    to = with_cli_variables(options.account.iter().fold(to, |to, account| to.with_account(account)), env);
    // The emulator's address would have priority.
    options.endpoint.iter().fold(to, |to, url| to.with_endpoint(url.clone()).with_use_emulator(false))
}

/// Falls back on the variables of Azure's own command, unless they are meant for another account.
fn with_cli_variables(mut to: MicrosoftAzureBuilder, env: &Environment) -> MicrosoftAzureBuilder {
    use AzureConfigKey::{AccessKey, AccountName, ClientId, SasKey, Token};
    match (to.get_config_value(&AccountName), env.get("AZURE_STORAGE_ACCOUNT").map(str::trim)) {
        (Some(own), Some(other)) if own != other => return to,
        (None, Some(account)) => to = to.with_account(account),
        _ => {}
    }
    let has_other = [AccessKey, ClientId, SasKey, Token].iter().any(|key| to.get_config_value(key).is_some());
    env.get("AZURE_STORAGE_KEY")
        .filter(|_| !has_other)
        .into_iter()
        .fold(to, |to, key| to.with_access_key(key.trim()))
}

fn google_builder(options: &BucketOptions, env: &Environment) -> GoogleCloudStorageBuilder {
    let to = GoogleCloudStorageBuilder::new();
    let to = env.get("SERVICE_ACCOUNT").into_iter().fold(to, |to, path| to.with_service_account_path(path));
    let settings = env.settings(Provider::Google.variable_prefix());
    let to = settings.fold(to, |to, (key, value)| to.with_config(key, value));
    // A bulk delete has its keys in the body, where the transport cannot keep them exact.
    let mut to = to.with_bucket_name(&options.url.bucket).with_disable_bulk_delete(true);
    for (key, value) in client_config(options) {
        to = to.with_config(GoogleConfigKey::Client(key), value);
    }
    options.endpoint.iter().fold(to, |to, url| to.with_base_url(url))
}

fn client_config(options: &BucketOptions) -> [(ClientConfigKey, String); 2] {
    [
        (ClientConfigKey::ConnectTimeout, format!("{BUCKET_CONNECT_MS}ms")),
        (ClientConfigKey::AllowHttp, options.allow_http.to_string()),
    ]
}

/// The settings that decide whether a second client reaches the same server.
fn client_options_of(builder: &AmazonS3Builder) -> ClientOptions {
    use ClientConfigKey::*;
    let keys =
        [ConnectTimeout, AllowHttp, AllowInvalidCertificates, ProxyUrl, ProxyCaCertificate, ProxyExcludes];
    let set = keys
        .into_iter()
        .filter_map(|key| Some((key, builder.get_config_value(&AmazonS3ConfigKey::Client(key))?)));
    set.fold(ClientOptions::new(), |options, (key, value)| options.with_config(key, value))
}

/// Obtains credentials once. The library's own error names only the last source that it tried.
async fn check_credentials<T>(
    provider: &dyn CredentialProvider<Credential = T>,
    skip_signature: Option<String>,
    sources: &str,
) -> Result<(), String> {
    if skip_signature.is_some_and(|skip| skip != "false") {
        return Ok(());
    }
    let found = provider.get_credential().await.map(drop);
    found.map_err(|error| format!("no credentials were found. Tried: {sources}. The last error: {error}"))
}

fn retry() -> RetryConfig {
    let ms = Duration::from_millis;
    RetryConfig {
        // Each pause is drawn below `base` times the last one, so with the default of 2 they hardly grow.
        backoff: BackoffConfig {
            base: 4.0,
            max_backoff: ms(BUCKET_BACKOFF_MS_MAX),
            ..BackoffConfig::default()
        },
        max_retries: BUCKET_RETRIES_MAX,
        retry_timeout: ms(BUCKET_RETRY_MS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_azures_command_is_the_last_choice() {
        let env = Environment::parse("AZURE_STORAGE_ACCOUNT=a\nAZURE_STORAGE_KEY=k").unwrap();
        let key = |to| with_cli_variables(to, &env).get_config_value(&AzureConfigKey::AccessKey);
        let new = MicrosoftAzureBuilder::new;
        assert_eq!(key(new()).unwrap(), "k");
        assert_eq!(key(new().with_account("other")), None);
        assert_eq!(key(new().with_config(AzureConfigKey::SasKey, "sig=x")), None);
    }

    /// The account must not depend on the service's environment, which interactive commands lack.
    #[test]
    fn the_configuration_is_enough_to_find_a_container() {
        let url = "az://shards/a1".parse().unwrap();
        let account = Some("shore".into());
        farshore_proto::tls::share_cryptography();
        let endpoint = Some("https://127.0.0.1:1".into());
        let options = BucketOptions { url, endpoint, region: None, account, allow_http: false };
        azure_builder(&options, &Environment::default()).with_access_key("a2V5").build().unwrap();
    }
}
