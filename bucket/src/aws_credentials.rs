//! Finds S3 credentials in the order of AWS's own tools. `object_store` knows the environment and
//! the instance; this adds the shared files `~/.aws/credentials` and `~/.aws/config`.

use crate::environment::Environment;
use async_trait::async_trait;
use configparser::ini::Ini;
use farshore_core::limits::{BUCKET_PROFILE_MS, BUCKET_REQUEST_MS};
use farshore_core::os;
use farshore_core::text::decode_string;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::{CredentialProvider, Error};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Adds the profile's region to a builder, and its credentials and endpoint unless the environment
/// has credentials. Also returns the sources in the order in which they are tried, for messages.
pub(crate) async fn configure(
    builder: AmazonS3Builder,
    env: &Environment,
) -> Result<(AmazonS3Builder, String), String> {
    use AmazonS3ConfigKey::{AccessKeyId, Endpoint, Region, RoleArn, SecretAccessKey, WebIdentityTokenFile};
    let profile = Profile::of(env);
    let settings = profile.read().await;
    let builder = match settings.as_ref().ok().and_then(|settings| settings.get("region")) {
        Some(region) if builder.get_config_value(&Region).is_none() => builder.with_region(region),
        _ => builder,
    };
    let has = |key| builder.get_config_value(&key).is_some();
    let mut tried = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; AWS_WEB_IDENTITY_TOKEN_FILE".to_string();
    if has(AccessKeyId) != has(SecretAccessKey) {
        let missing = if has(AccessKeyId) { "AWS_SECRET_ACCESS_KEY" } else { "AWS_ACCESS_KEY_ID" };
        return Err(format!(
            "half of its key is missing: set {missing} in its `credentials` file, or else export it"
        ));
    }
    if has(AccessKeyId) || (has(WebIdentityTokenFile) && has(RoleArn)) {
        return Ok((builder, tried));
    }
    tried += &format!("; {}", profile.describe());
    let settings = settings.and_then(|settings| Source::of(&profile, &settings).map(|_| settings));
    match settings {
        Ok(settings) => {
            let endpoint = if has(Endpoint) { None } else { settings.get("endpoint_url") };
            let builder = endpoint.into_iter().fold(builder, AmazonS3Builder::with_endpoint);
            let provider = ProfileCredentials { profile, env: env.clone(), cached: Mutex::default() };
            Ok((builder.with_credentials(Arc::new(provider)), tried))
        }
        Err(why) if env.get("AWS_PROFILE").is_some() => {
            Err(format!("AWS_PROFILE: {}: {why}", profile.describe()))
        }
        Err(why) => with_instance_role(builder, env, format!("{tried} ({why}); the container's role")),
    }
}

/// Applies the standard variables for the instance metadata service, the last source.
fn with_instance_role(
    builder: AmazonS3Builder,
    env: &Environment,
    tried: String,
) -> Result<(AmazonS3Builder, String), String> {
    use AmazonS3ConfigKey::{ContainerCredentialsFullUri, ContainerCredentialsRelativeUri, SkipSignature};
    let others = [ContainerCredentialsRelativeUri, ContainerCredentialsFullUri];
    let is_needed = others.iter().all(|key| builder.get_config_value(key).is_none())
        && builder.get_config_value(&SkipSignature).is_none_or(|skip| skip == "false");
    if is_needed && env.get("AWS_EC2_METADATA_DISABLED").is_some_and(|off| off.eq_ignore_ascii_case("true")) {
        return Err(format!("no credentials were found. Tried: {tried}. AWS_EC2_METADATA_DISABLED is set"));
    }
    let builder = match env.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        Some(endpoint) => builder.with_metadata_endpoint(endpoint.trim_end_matches('/')),
        None => builder,
    };
    Ok((builder, format!("{tried}; the instance's role")))
}

/// The keys and values of a profile.
type Settings = BTreeMap<String, String>;

/// A profile in the shared files.
#[derive(Debug)]
struct Profile {
    name: String,
    credentials: PathBuf,
    config: PathBuf,
}

impl Profile {
    fn of(env: &Environment) -> Self {
        let home = std::env::home_dir().unwrap_or_else(|| "/".into());
        let file = |name: &str, default: &str| {
            let path = env.get(name).unwrap_or(default);
            path.strip_prefix("~/").map_or_else(|| PathBuf::from(path), |below| home.join(below))
        };
        Profile {
            name: env.get("AWS_PROFILE").unwrap_or("default").into(),
            credentials: file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
            config: file("AWS_CONFIG_FILE", "~/.aws/config"),
        }
    }

    fn describe(&self) -> String {
        format!("the profile {:?} in {} and {}", self.name, self.credentials.display(), self.config.display())
    }

    /// Reads the profile's settings. The credentials file takes precedence.
    async fn read(&self) -> Result<Settings, String> {
        let is_prefixed = |section: &str| section.split_whitespace().eq(["profile", &self.name]);
        let in_config =
            |section: &str| is_prefixed(section) || (section == "default" && self.name == section);
        let mut settings = read_section(&self.config, in_config).await?;
        settings.extend(read_section(&self.credentials, |section| section == self.name).await?);
        Ok(settings)
    }
}

/// The settings of the wanted section; none if the file or the section is missing.
async fn read_section(path: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Settings, String> {
    let text = match tokio::fs::read(path).await {
        Ok(bytes) => decode_string(&bytes).map_err(|why| format!("{}: {why}", path.display()))?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Settings::new()),
        Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
    };
    let mut ini = Ini::new_cs();
    // Secrets and commands may contain `#` and `;`.
    ini.set_inline_comment_symbols(Some(&[]));
    let sections = ini.read(text).map_err(|why| format!("{}: {why}", path.display()))?;
    let wanted = sections.into_iter().filter(|(name, _)| is_wanted(name)).flat_map(|(_, pairs)| pairs);
    Ok(wanted
        .filter_map(|(key, value)| Some((key.to_lowercase(), value.filter(|v| !v.is_empty())?)))
        .collect())
}

/// Where a profile gets its credentials.
enum Source {
    Keys(AwsCredential),
    Process(String),
}

impl Source {
    fn of(profile: &Profile, settings: &Settings) -> Result<Self, String> {
        let get = |key: &str| settings.get(key).cloned();
        if ["role_arn", "sso_session", "sso_start_url"].into_iter().any(|key| get(key).is_some()) {
            // A login with SSO needs this command anyway.
            let name = os::quote(&profile.name);
            return Ok(Source::Process(format!("aws configure export-credentials --profile {name}")));
        }
        match (get("aws_access_key_id"), get("aws_secret_access_key"), get("credential_process")) {
            (Some(key_id), Some(secret_key), _) => {
                Ok(Source::Keys(AwsCredential { key_id, secret_key, token: get("aws_session_token") }))
            }
            (_, _, Some(command)) => Ok(Source::Process(command)),
            _ if settings.is_empty() => Err("it does not exist".into()),
            _ => Err("it lacks aws_access_key_id or aws_secret_access_key".into()),
        }
    }
}

/// The output of a `credential_process`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProcessOutput {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
}

/// Runs a `credential_process` with the store's `AWS_*` variables, and without the passphrase.
async fn run_process(command: &str, env: &Environment) -> Result<AwsCredential, String> {
    let mut shell = tokio::process::Command::from(os::shell(command));
    for name in Environment::of_process().0.keys().filter(|name| name.starts_with("AWS_")) {
        shell.env_remove(name);
    }
    shell.envs(&env.0).env_remove("FARSHORE_PASSWORD");
    let output = shell.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_millis(BUCKET_REQUEST_MS), output).await;
    let output = output.map_err(|_| "credential_process does not end")?;
    let output = output.map_err(|error| format!("credential_process: {error}"))?;
    if !output.status.success() {
        return Err(format!(
            "credential_process: {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        ));
    }
    // The parser's message could quote a secret.
    let found: ProcessOutput = serde_json::from_slice(&output.stdout)
        .map_err(|_| "credential_process printed no JSON with AccessKeyId and SecretAccessKey")?;
    Ok(AwsCredential {
        key_id: found.access_key_id,
        secret_key: found.secret_access_key,
        token: found.session_token,
    })
}

/// A profile's credentials, reloaded periodically so that they can be rotated.
#[derive(Debug)]
struct ProfileCredentials {
    profile: Profile,
    env: Environment,
    cached: Mutex<Option<(Instant, Arc<AwsCredential>)>>,
}

impl ProfileCredentials {
    async fn load(&self) -> Result<AwsCredential, String> {
        match Source::of(&self.profile, &self.profile.read().await?)? {
            Source::Keys(keys) => Ok(keys),
            Source::Process(command) => run_process(&command, &self.env).await,
        }
    }
}

#[async_trait]
impl CredentialProvider for ProfileCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>, Error> {
        // Held while loading, so that concurrent requests start one process.
        let mut cached = self.cached.lock().await;
        let fresh = cached.as_ref().filter(|(at, _)| at.elapsed() < Duration::from_millis(BUCKET_PROFILE_MS));
        if let Some((_, credential)) = fresh {
            return Ok(credential.clone());
        }
        let credential =
            self.load().await.map_err(|why| Error::Generic { store: "S3", source: why.into() })?;
        Ok(cached.insert((Instant::now(), Arc::new(credential))).1.clone())
    }
}
