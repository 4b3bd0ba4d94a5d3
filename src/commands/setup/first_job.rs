//! Offers the first job at the end of the guide.

use crate::args::{BackupFlags, Global, JobArgs, Setting, SettingKind};
use crate::exit::{self, Exit};
use crate::input::prompt;
use crate::install::guide::answers;
use crate::jobs::control::Notes;
use crate::jobs::file::JobsFile;
use crate::jobs::save::save;
use crate::monitor::notify::{Message, Target, send};
use farshore_client::system::can_snapshot;
use std::path::PathBuf;

const RETENTION: &str = "It keeps a snapshot for each of 7 days, 4 weeks and 12 months.";

/// Returns what the user should know about the job.
pub(super) async fn offer(global: &Global) -> Result<Notes, Exit> {
    eprintln!();
    if !prompt::confirm("Schedule a nightly backup?", true).await? {
        return Ok(Notes::default());
    }
    let home = std::env::home_dir().unwrap_or_default();
    let mut path = home.display().to_string();
    let mut at = "02:30".to_owned();
    let mut notify = None;
    loop {
        path = prompt::text("Directory to back up", &path).await?;
        at = prompt::text("Time; a missed one is caught up", &at).await?;
        if notify.is_none() {
            notify = Some(ask_for_mail().await?);
        }
        let is_possible = answers::path(&path).is_ok_and(|path| can_snapshot(path.as_bytes()));
        let question = "Read it from a file system snapshot, so that files in use are saved at one instant?";
        let uses_snapshots = is_possible && prompt::confirm(question, true).await?;
        match prompt::interruptible(create(
            &path,
            &at,
            uses_snapshots,
            notify.clone().unwrap_or_default(),
            global,
        ))
        .await
        {
            Err(exit) if exit.code != exit::INTERRUPTED => eprintln!("That does not work: {}", exit.message),
            saved => return saved,
        }
        if !prompt::confirm("Correct your answers?", true).await? {
            return Ok(Notes::default());
        }
    }
}

async fn create(
    path: &str,
    at: &str,
    uses_snapshots: bool,
    notify: Vec<String>,
    global: &Global,
) -> Result<Notes, Exit> {
    let [keep_daily, keep_weekly, keep_monthly] = ["7", "4", "12"].map(|count| Some(count.into()));
    let path = PathBuf::from(answers::path(path)?);
    let is_home = std::env::home_dir().as_ref() == Some(&path);
    let without_cache = is_home.then(|| Setting {
        long: "--exclude".into(),
        short: Some("-e".into()),
        kind: SettingKind::Text,
        values: vec![path.join(".cache").display().to_string()],
    });
    let mut backup = BackupFlags::only("fs-snapshot", vec![uses_snapshots.to_string()]);
    backup.0.extend(without_cache);
    let args = JobArgs {
        paths: vec![path],
        at: Some(answers::time(at)),
        backup,
        notify,
        keep_daily,
        keep_weekly,
        keep_monthly,
        ..JobArgs::default()
    };
    let (name, mut notes) = Box::pin(save(&mut JobsFile::read(None)?, args, global, true)).await?;
    notes.info.insert(0, format!("Saved job {name}. {RETENTION}"));
    notes.info.extend(is_home.then(|| "The job leaves out ~/.cache.".into()));
    notes.info.push(format!("Next, make the first backup: farshore schedule run {name}"));
    Ok(notes)
}

/// The value for `--notify`, if the user wants mail and a test message goes out.
async fn ask_for_mail() -> Result<Vec<String>, Exit> {
    let mut address = String::new();
    let mut server = "smtp://localhost".to_owned();
    let mut user = String::new();
    loop {
        address = prompt::text("Mail failures to (or Enter for nobody)", &address).await?;
        if address.is_empty() {
            return Ok(Vec::new());
        }
        server = prompt::text("Mail server, such as smtps://smtp.example.org", &server).await?;
        user = prompt::text("User there (or Enter for none)", &user).await?;
        let password =
            if user.is_empty() { String::new() } else { prompt::hidden("Password (not shown)").await? };
        let text = answers::mail_target(&address, &server, &user, &password);
        let tried = async { send(&text.parse::<Target>()?, &Message::test()).await };
        match prompt::interruptible(async { Ok(tried.await) }).await? {
            Ok(()) => return Ok(vec![text]),
            Err(why) => eprintln!("The test message was not sent: {why}"),
        }
    }
}
