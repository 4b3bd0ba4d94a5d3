//! The places that the guide offers, and what it must ask for each.

use super::answers;
use crate::exit::Exit;
use farshore_bucket::sftp_address::SftpAddress;
use std::collections::BTreeMap;

/// A question about a store.
pub struct Field {
    pub question: &'static str,
    /// The answer that is offered.
    pub initial: &'static str,
    /// The provider's variable that takes the answer, if it is no part of the address.
    pub variable: Option<&'static str>,
    pub is_secret: bool,
    form: Form,
}

/// What an answer must look like.
#[derive(Clone, Copy)]
enum Form {
    Any,
    Part,
    Path,
    /// The user, the host and the port of an SFTP address.
    Server,
}

impl Field {
    /// What the user means by an answer.
    pub fn read(&self, typed: &str) -> Result<String, Exit> {
        // A bucket's client without keys would ask a cloud's metadata service.
        let typed = self.variable.map_or(typed.into(), |variable| answers::key(typed, variable));
        match self.form {
            _ if typed.is_empty() && self.initial.is_empty() => {
                Err(Exit::failure(format!("an answer is missing: {}", self.question)))
            }
            Form::Any => Ok(typed),
            Form::Part => answers::part(&typed, self.question),
            Form::Path => answers::path(&typed),
            Form::Server => {
                let server = answers::unquoted(&typed).trim_end_matches([':', '/']).to_owned();
                match SftpAddress::parse(&format!("//{server}")) {
                    Ok(address) if address.path.is_empty() => Ok(server),
                    _ => Err(Exit::failure(
                        "write the server as USER@HOST or USER@HOST:PORT; its folder is a question of its own",
                    )),
                }
            }
        }
    }
}

pub struct Provider {
    pub name: &'static str,
    /// What to prepare first.
    pub advice: &'static str,
    /// The store's address. `{0}` stands for the first answer, and so on.
    address: &'static str,
    pub fields: &'static [Field],
}

const fn part(question: &'static str, initial: &'static str) -> Field {
    Field { question, initial, variable: None, is_secret: false, form: Form::Part }
}

const fn key(question: &'static str, variable: &'static str, is_secret: bool) -> Field {
    Field { question, initial: "", variable: Some(variable), is_secret, form: Form::Any }
}

const BUCKET: Field = part("Bucket", "");
const FOLDER: Field = Field { form: Form::Any, ..part("Folder in it", "farshore") };
const KEY_ID: Field = key("Access key ID", "AWS_ACCESS_KEY_ID", false);
const SECRET_KEY: Field = key("Secret key (not shown)", "AWS_SECRET_ACCESS_KEY", true);
const CREATE_BUCKET: &str = "Create a bucket, and a key that may list, read, write and delete in it.";
const GOOGLE_KEY_FILE: &str = "GOOGLE_SERVICE_ACCOUNT";

pub const STORES: [Provider; 13] = [
    Provider {
        name: "A directory: a disk, or a mounted NAS",
        advice: "Mount it first. It should not be the disk that you back up.",
        address: "{0}",
        fields: &[Field { form: Form::Path, ..part("Directory, such as /mnt/usb/farshore", "") }],
    },
    Provider {
        name: "Amazon S3",
        advice: CREATE_BUCKET,
        address: "s3://{0}/{1}?region={2}",
        fields: &[BUCKET, FOLDER, part("Region, such as eu-central-1", ""), KEY_ID, SECRET_KEY],
    },
    Provider {
        name: "Backblaze B2",
        advice: "Create a bucket, and an application key for it. The master key does not work.",
        address: "s3://{0}/{1}?endpoint=https://s3.{2}.backblazeb2.com",
        fields: &[
            BUCKET,
            FOLDER,
            part("Region in its endpoint, such as eu-central-003", ""),
            KEY_ID,
            SECRET_KEY,
        ],
    },
    Provider {
        name: "Cloudflare R2",
        advice: "Create a bucket, and an API token with \"Object Read & Write\" for it.",
        address: "s3://{0}/{1}?endpoint=https://{2}.r2.cloudflarestorage.com",
        fields: &[
            BUCKET,
            FOLDER,
            part("Account ID, or ID.eu in the EU jurisdiction", ""),
            KEY_ID,
            SECRET_KEY,
        ],
    },
    Provider {
        name: "Wasabi",
        advice: CREATE_BUCKET,
        address: "s3://{0}/{1}?endpoint=https://s3.{2}.wasabisys.com",
        fields: &[BUCKET, FOLDER, part("Region, such as eu-central-1", ""), KEY_ID, SECRET_KEY],
    },
    Provider {
        name: "Google Cloud Storage",
        advice: "Create a bucket, and a service account with the role Storage Object User on it.",
        address: "gs://{0}/{1}",
        fields: &[
            BUCKET,
            FOLDER,
            Field {
                form: Form::Path,
                ..key("File of the account's JSON key, which must stay there", GOOGLE_KEY_FILE, false)
            },
        ],
    },
    Provider {
        name: "Azure Blob Storage",
        advice: "Create a container in a storage account.",
        address: "az://{0}/{1}?account={2}",
        fields: &[
            part("Container", ""),
            FOLDER,
            part("Storage account", ""),
            key("Account key (not shown)", "AZURE_STORAGE_ACCOUNT_KEY", true),
        ],
    },
    Provider {
        name: "Alibaba Cloud OSS",
        advice: CREATE_BUCKET,
        address: "s3://{0}/{1}?endpoint=https://s3.oss-{2}.aliyuncs.com",
        fields: &[BUCKET, FOLDER, part("Region, such as cn-hongkong", ""), KEY_ID, SECRET_KEY],
    },
    Provider {
        name: "Tencent Cloud COS",
        advice: CREATE_BUCKET,
        address: "s3://{0}/{1}?endpoint=https://cos.{2}.myqcloud.com",
        fields: &[
            part("Bucket, as NAME-APPID", ""),
            FOLDER,
            part("Region, such as ap-singapore", ""),
            KEY_ID,
            SECRET_KEY,
        ],
    },
    Provider {
        name: "Huawei Cloud OBS",
        advice: CREATE_BUCKET,
        address: "s3://{0}/{1}?endpoint=https://obs.{2}.myhuaweicloud.com",
        fields: &[BUCKET, FOLDER, part("Region, such as ap-southeast-1", ""), KEY_ID, SECRET_KEY],
    },
    Provider {
        name: "Another S3 server: Hetzner, MinIO, Garage, ...",
        advice: CREATE_BUCKET,
        address: "s3://{0}/{1}?endpoint={2}",
        fields: &[
            BUCKET,
            FOLDER,
            Field { form: Form::Any, ..part("Endpoint, such as https://s3.example.org", "") },
            KEY_ID,
            SECRET_KEY,
        ],
    },
    Provider {
        name: "A server or a NAS that you reach with ssh (SFTP)",
        advice: "ssh must log in there without a question: copy a key with `ssh-copy-id` first.",
        address: "sftp://{0}/{1}",
        fields: &[
            Field {
                form: Form::Server,
                ..part("Server, as USER@HOST, USER@HOST:PORT or an alias of ssh", "")
            },
            Field { form: Form::Any, ..part("Folder there", "farshore") },
        ],
    },
    Provider {
        name: "WebDAV, Google Drive or OneDrive, through rclone",
        advice: "Create a remote with `rclone config` first.",
        address: "rclone:{0}:{1}",
        fields: &[part("Name of the remote", ""), FOLDER],
    },
];

/// A provider that takes the same kind of key as the bucket at this URL.
pub fn of_bucket(url: &str) -> Option<&'static Provider> {
    let (scheme, _) = url.split_once("://")?;
    STORES.iter().find(|provider| provider.address.starts_with(scheme))
}

impl Provider {
    pub fn is_directory(&self) -> bool {
        matches!(self.fields, [Field { form: Form::Path, .. }])
    }

    /// The question whether such a store is always there, unless it is in a cloud.
    pub fn away_question(&self) -> Option<&'static str> {
        match self.address {
            _ if self.is_directory() => Some("Will its disk be unplugged or unmounted at times?"),
            address if address.starts_with("sftp:") => {
                Some("Will it be out of reach at times, as when you travel?")
            }
            _ => None,
        }
    }

    pub fn is_s3(&self) -> bool {
        self.address.starts_with("s3:")
    }

    /// The store's address and its variables, given an answer for each field.
    pub(crate) fn store(&self, answers: &[String]) -> (String, BTreeMap<String, String>) {
        let fill =
            |address: String, (at, answer): (usize, &String)| address.replace(&format!("{{{at}}}"), answer);
        let parts = answers.iter().enumerate().filter(|(at, _)| self.fields[*at].variable.is_none());
        let keys = self
            .fields
            .iter()
            .zip(answers)
            .filter_map(|(field, answer)| Some((field.variable?.into(), answer.clone())));
        let address = parts.fold(self.address.into(), fill);
        let usual = address.strip_prefix("sftp:").and_then(|rest| SftpAddress::parse(rest).ok());
        (usual.map_or(address, |usual| usual.to_string()), keys.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_sdk::store;
    use farshore_sdk::up::label;

    #[test]
    fn a_server_may_have_a_port() {
        let sftp = STORES.iter().find(|provider| provider.address.starts_with("sftp:")).unwrap();
        let address = |server: &str| sftp.store(&[sftp.fields[0].read(server).unwrap(), "/srv/x".into()]).0;
        assert_eq!(["a@nas", "a@nas:2222"].map(address), ["sftp:a@nas:/srv/x", "sftp://a@nas:2222//srv/x"]);
    }

    #[test]
    fn every_provider_makes_a_store_and_the_named_clouds_need_no_label() {
        let labels = STORES.map(|provider| {
            let answer = |field: &Field| {
                if field.question.starts_with("Endpoint") { "http://127.0.0.1:9" } else { "abc" }
            };
            let (address, _) =
                provider.store(&Vec::from_iter(provider.fields.iter().map(answer).map(String::from)));
            let store = store::Store { variables: BTreeMap::new(), ..store::parse(&address).unwrap().1 };
            label::of_bucket(&store).map(|label| label.provider().to_owned()).unwrap_or_default()
        });
        assert_eq!(
            labels,
            ["", "aws", "b2", "r2", "wasabi", "gcp", "azure", "alibaba", "tencent", "huawei", "", "", ""]
        );
    }
}
