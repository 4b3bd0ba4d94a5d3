//! `farshore notify test`: sends a test message to each target.

use crate::args::{Global, NotifyCommand, NotifyTestArgs};
use crate::exit::{self, Exit};
use crate::install::node::roster;
use crate::jobs::agent::config::ConfigFile;
use crate::jobs::file::JobsFile;
use crate::monitor::notify::{Message, Target, send, targets_in};
use crate::output::json;
use crate::output::text::count;
use farshore_sdk::provision::directory::UP_FILE;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use std::path::Path;

/// Runs the sub-command.
pub async fn run(NotifyCommand::Test(args): NotifyCommand, global: &Global) -> Result<u8, Exit> {
    let targets = targets(&args)?;
    let message = Message::test();
    let attempt = async |target: &Target| Attempt {
        target: target.to_string(),
        error: send(target, &message).await.err(),
    };
    let output = Output(join_all(targets.iter().map(attempt)).await);
    if global.json {
        json::print(&output);
    } else {
        output.0.iter().for_each(Attempt::print);
    }
    match output.0.iter().filter(|attempt| attempt.error.is_some()).count() {
        0 => Ok(exit::OK),
        failed => Err(Exit::failure(format!("{failed} of {} failed", count(targets.len() as u64, "target")))),
    }
}

fn targets(args: &NotifyTestArgs) -> Result<Vec<Target>, Exit> {
    // Parsed here, because an error from the argument parser would quote the URL.
    let parse = |(text, number): (&String, u32)| {
        Target::from_argument(text).map_err(|why| Exit::failure(format!("target {number}: {why}")))
    };
    let mut targets: Vec<Target> = args.targets.iter().zip(1..).map(parse).collect::<Result<_, _>>()?;
    if targets.is_empty() && args.config.is_none() && args.dir.is_none() {
        let JobsFile { config, path, .. } = JobsFile::read(None)?;
        targets = at_least_one(config.notify, &path)?;
    }
    if let Some(file) = &args.config {
        targets.extend(at_least_one(ConfigFile::read(file)?.notify, file)?);
    }
    if let Some(dir) = &args.dir {
        let file = dir.join(if dir.join(UP_FILE).exists() { UP_FILE } else { roster::FILE });
        targets.extend(at_least_one(targets_in(&file)?, &file)?);
    }
    Ok(Target::recipients(targets))
}

fn at_least_one(targets: Vec<Target>, file: &Path) -> Result<Vec<Target>, Exit> {
    if targets.is_empty() {
        let file = file.display();
        return Err(Exit::failure(format!("{file} has no notify targets; see docs/one-machine/watch.md")));
    }
    Ok(targets)
}

/// The output of `farshore notify test --json`: the result for each target, in the order given.
#[derive(Serialize, JsonSchema)]
struct Output(Vec<Attempt>);

#[derive(Serialize, JsonSchema)]
struct Attempt {
    /// The target's format and server, without the secret parts of its URL.
    target: String,
    /// Why the message was not delivered; null if it was.
    error: Option<String>,
}

impl Attempt {
    fn print(&self) {
        match &self.error {
            None => println!("ok      {}", self.target),
            Some(error) => println!("FAILED  {}: {error}", self.target),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("notify-test");
    }
}
