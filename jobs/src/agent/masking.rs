//! Masks a job's secrets in what its commands print.
//!
//! The secrets are the values of its own variables, and the passwords in those and in its commands. An error
//! may quote a password in part or decoded, so parts of a password are masked too.

use super::config::{Hook, Job};
use super::variables::{own, saved_environment};
use farshore_bucket::environment::Environment;
use percent_encoding::percent_decode_str;
use std::collections::BTreeSet;

const MASK: &str = "***";
/// A shorter secret would match everywhere.
const SECRET_BYTES_MIN: usize = 3;
/// Any part of a password with this many characters is masked. Shorter texts count only as whole words.
const PART_CHARS: usize = 6;
/// A word with this many characters and a digit is a token, as in the URL of a heartbeat.
const TOKEN_CHARS_MIN: usize = 20;
/// How the name of a variable, an option or a header ends if its value is a password.
const PASSWORD_NAMES: [&str; 11] = [
    "pass",
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "key",
    "auth",
    "authorization",
    "sig",
];
/// How the name of a variable ends if its value is none.
const PLAIN_NAMES: [&str; 5] = ["HOST", "PORT", "USER", "DATABASE", "REGION"];
/// The short option with which a program takes a password.
const PASSWORD_OPTIONS: [(&str, &str); 7] = [
    ("mysql", "-p"),
    ("maria", "-p"),
    ("mongo", "-p"),
    ("sshpass", "-p"),
    ("redis", "-a"),
    ("valkey", "-a"),
    ("sqlcmd", "-P"),
];

/// The texts to mask.
#[derive(Default)]
pub(crate) struct Secrets(BTreeSet<String>);

impl Secrets {
    pub(crate) fn of(job: &Job) -> Self {
        let hooks =
            Vec::from_iter(Hook::ALL.into_iter().filter_map(|hook| job.hooks.get(hook)).map(String::from));
        let dump = Vec::from_iter(job.flags.iter().skip_while(|flag| *flag != "--").cloned());
        let variables = saved_environment(job).ok().flatten().unwrap_or_else(|| {
            // The commands then get all of the agent's variables.
            let mut all = Environment::of_process();
            let text = [&hooks[..], &dump[..]].concat().join(" ").replace("${", "$");
            all.0.retain(|name, value| {
                text.contains(&format!("${name}"))
                    || value.contains("://")
                    || is_password_name(name) && !value.starts_with('/')
            });
            all
        });
        let mut secrets = Secrets::default();
        own(&variables).for_each(|name| secrets.add_variable(&name, &variables.0[&name]));
        variables
            .0
            .values()
            .filter_map(|value| url_password(value))
            .for_each(|found| secrets.add_password(found));
        hooks.iter().for_each(|hook| secrets.add_text(hook));
        secrets.add_command(&dump);
        secrets
    }

    fn add_variable(&mut self, name: &str, value: &str) {
        let is_plain = value.starts_with('/')
            || value.contains([':', '='])
            || PLAIN_NAMES.iter().any(|end| name.ends_with(end));
        // No command quotes the passphrase in part, and its words are those of any message.
        if (is_password_name(name) || !is_plain) && !name.starts_with("FARSHORE_") {
            self.add_password(value);
        }
        self.0.insert(value.into());
        self.add_text(value);
    }

    /// Takes the passwords of a shell command, a connection string or an argument.
    fn add_text(&mut self, text: &str) {
        passwords_in(text).for_each(|found| self.add_password(found));
        let tokens = text.split(|c| !is_name_char(c)).filter(|word| word.len() >= TOKEN_CHARS_MIN);
        self.0.extend(tokens.filter(|word| word.contains(char::is_numeric)).map(String::from));
        let words =
            shell_words::split(text).unwrap_or_else(|_| text.split_whitespace().map(String::from).collect());
        if words != [text] {
            self.add_command(&words);
        } else if let Some(found) = login_password(text) {
            self.add_password(found);
        }
    }

    fn add_command(&mut self, words: &[String]) {
        let mut option = None;
        let mut previous = "";
        for word in words {
            let is_announced = Some(previous) == option
                || ["Bearer", "Basic"].contains(&previous)
                || (previous.starts_with('-') && !previous.contains('=') || previous.ends_with(':'))
                    && is_password_name(previous.trim_end_matches(':'));
            let found = match word.split_once(':') {
                _ if is_announced && !word.starts_with('-') => Some(word.as_str()),
                Some((_, password)) if ["-u", "--user"].contains(&previous) => Some(password),
                _ => option.and_then(|option: &str| word.strip_prefix(option)),
            };
            found.into_iter().for_each(|found| self.add_password(found));
            // It may have spaces, but so has a script that starts with a variable.
            self.0.extend(
                word.split_once('=').filter(|(name, _)| is_password_name(name)).map(|pair| pair.1.into()),
            );
            // A script may pass this on to a program that takes it as a password.
            self.0.extend(word.trim_end_matches(';').strip_prefix("-p").map(String::from));
            self.add_text(word);
            option =
                PASSWORD_OPTIONS.iter().find(|(name, _)| word.contains(name)).map(|known| known.1).or(option);
            previous = word.as_str();
        }
    }

    fn add_password(&mut self, password: &str) {
        // That only names a variable.
        if password.starts_with('$') && !password.contains(char::is_lowercase) {
            return;
        }
        for form in [password, &*percent_decode_str(password).decode_utf8_lossy()] {
            let chars = Vec::from_iter(form.chars());
            self.0.extend(chars.windows(PART_CHARS).map(String::from_iter));
            self.0.extend(form.split(|c: char| !c.is_alphanumeric()).chain([form]).map(String::from));
        }
    }

    /// Also masks the passwords that the text itself shows to be such.
    pub(crate) fn mask(&self, text: &str) -> String {
        let mut is_hidden = vec![false; text.len()];
        let secrets = self.0.iter().map(String::as_str).chain(passwords_in(text));
        for secret in secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN) {
            for (at, _) in text.match_indices(secret) {
                let end = at + secret.len();
                let is_within_word = text[..at].ends_with(char::is_alphanumeric)
                    || text[end..].starts_with(char::is_alphanumeric);
                if !is_within_word || secret.chars().count() >= PART_CHARS {
                    is_hidden[at..end].fill(true);
                }
            }
        }
        let mut masked = String::new();
        for (at, c) in text.char_indices() {
            if !is_hidden[at] {
                masked.push(c);
            } else if at == 0 || !is_hidden[at - 1] {
                masked += MASK;
            }
        }
        masked
    }

    /// For a recorded cause, which an earlier release has not masked. Its first words are the agent's own.
    pub(crate) fn mask_cause(&self, cause: &str) -> String {
        cause.split_once(": ").map_or(cause.into(), |(what, said)| format!("{what}: {}", self.mask(said)))
    }
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == '-'
}

fn is_password_name(name: &str) -> bool {
    let name = name.to_lowercase();
    !name.starts_with("--no-") && PASSWORD_NAMES.iter().any(|end| name.ends_with(end))
}

/// In `USER:PASSWORD@HOST`, with or without a scheme. The password may have characters that it should not.
fn login_password(word: &str) -> Option<&str> {
    let login = word.split_once("://").map_or(word, |(_, rest)| rest).rsplit_once('@')?.0;
    Some(login.split_once(':')?.1)
}

fn url_password(url: &str) -> Option<&str> {
    if url.contains("://") { login_password(url) } else { None }
}

/// Those in URLs, and in pairs such as `password=VALUE`.
fn passwords_in(text: &str) -> impl Iterator<Item = &str> {
    let of_pairs = text.match_indices('=').filter_map(move |(at, _)| {
        let name = text[..at].trim_end().rsplit(|c| !is_name_char(c)).next()?;
        let rest = &text[at + 1..];
        let value = match rest.strip_prefix(['\'', '"']) {
            Some(quoted) => quoted.split(['\'', '"']).next(),
            None => rest.split([' ', '\n', '&', ';', '\'', '"']).next(),
        };
        if is_password_name(name) { value } else { None }
    });
    text.split_whitespace().filter_map(url_password).chain(of_pairs)
}

#[cfg(test)]
mod tests {
    use super::super::config::ConfigFile;
    use super::*;

    fn secrets(variables: &str, hook: &str, dump: &[&str]) -> Secrets {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("HOME=/home/me\nPATH=/usr/bin\nLANG=C.UTF-8\n{variables}")).unwrap();
        let flags = [&["--stdin-from-command", "--", "env"], dump].concat();
        let text = format!(
            "state = '/s'\n[[job]]\nname = 'a'\nschedule = 'daily'\nenvironment_file = {:?}\nflags = {flags:?}\n\
             hooks.before = {hook:?}",
            file.path()
        );
        Secrets::of(&ConfigFile::parse(&text).unwrap().jobs[0])
    }

    #[test]
    fn a_password_is_masked_wherever_the_job_has_it_and_however_much_of_it_is_quoted() {
        let places = [
            "DATABASE_URL='postgres://shop:@@@db/shop'",
            "DSN='shop:@@@tcp(db)/shop'",
            "CONNECTION='host=db password=@@ user=shop'",
            "PGPASSWORD='@@'",
            "ANY='@@'",
            "https_proxy='http://me:@@@proxy:3128'",
        ];
        let commands = [
            "pg_dump postgres://shop:@@@db/shop",
            "pg_dump 'postgres://db/shop?password=@@&sslmode=require'",
            "PGPASSWORD=@@ pg_dump shop",
            "mysqldump -uroot -p@@ shop",
            "mongodump --password @@",
            "redis-cli -a @@ --rdb -",
            "curl -u me:@@ http://db",
            "curl -H 'Authorization: Bearer @@' http://db",
            "sh -c \"dump --api-token='@@' | gzip\"",
        ];
        let fill = |text: &str| text.replacen("@@", "Tr0ub4dor%2Fxy9", 1);
        let mut all = Vec::from_iter(places.map(|place| (place, secrets(&fill(place), "", &[]))));
        for command in commands {
            let words = shell_words::split(&fill(command)).unwrap();
            all.push((command, secrets("", &fill(command), &[])));
            all.push((command, secrets("", "", &Vec::from_iter(words.iter().map(String::as_str)))));
        }
        for (place, secrets) in all {
            for quoted in ["Tr0ub4dor%2Fxy9", "Tr0ub4dor/xy9", "Tr0ub4dor", "ub4dor%2", "xy9"] {
                let masked = secrets.mask(&format!("pg_dump: bad token \"{quoted}\" in /home/me"));
                assert_eq!(masked, "pg_dump: bad token \"***\" in /home/me", "{place}");
            }
        }
    }

    #[test]
    fn other_values_are_masked_only_as_a_whole() {
        let hook = "mkdir -p out; ./dump.sh -pSEKp444; pg_dump --no-password orders; curl http://ping/0b1c2d3e-4f5a-6b7c-8d9e";
        let secrets = secrets("PGHOST=backup.example.org\nPGUSER=ann\nRETRIES=1", hook, &[]);
        for (said, masked) in [
            ("called with -pSEKp444", "called with -p***"),
            ("ann cannot reach backup.example.org", "*** cannot reach ***"),
            ("no answer from ping/0b1c2d3e-4f5a-6b7c-8d9e", "no answer from ping/***"),
            ("of a script: amqp://me:pässword@mq, token=abc", "of a script: amqp://me:***@mq, token=***"),
            ("the backup of orders in out has exit code 1", "the backup of orders in out has exit code 1"),
        ] {
            assert_eq!(secrets.mask(said), masked);
            assert_eq!(secrets.mask(masked), masked);
        }
    }
}
