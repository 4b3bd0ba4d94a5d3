//! `setup` without arguments, on a terminal.

use crate::harness::home::Home;
use crate::harness::runner::passed;
use crate::harness::s3::{BUCKET, S3};
use crate::harness::smtp::Mailbox;
use crate::harness::temp_dir;
use crate::harness::terminal::Terminal;

const PASSPHRASE: &str = "kettle orbit maple thunder saddle";

#[test]
#[ignore = "slow"]
fn the_guide_outlasts_a_wrong_key_and_a_mistyped_passphrase_and_ends_with_a_nightly_job() {
    let home = Home::empty();
    let disks = temp_dir();
    let s3 = S3::start();
    let mailbox = Mailbox::start();
    s3.contents().locks.is_offered = true;
    let mut guide = Terminal::start(&home, "setup");
    for (number, name) in [(1, "usb"), (2, "nas")] {
        guide.answer(&format!("Store {number}"), "");
        guide.answer("Directory, such as", disks.path().join(name).to_str().unwrap());
        guide.answer("unplugged or unmounted at times?", if name == "usb" { "" } else { "n" });
        guide.answer(&format!("Label: home/{name}"), "");
    }
    guide.answer("Store 3", "jjjjjjjjjj");
    let typed = [&BUCKET[1..], "", &s3.url, "unknown", "hush-hush"];
    for (attempt, answers) in [typed, ["", "", "", "-no-more", ""]].into_iter().enumerate() {
        let questions =
            ["Bucket:", "Folder in it:", "Endpoint, such as", "Access key ID:", "Secret key (not shown)"];
        questions.into_iter().zip(answers).for_each(|(question, keys)| guide.answer(question, keys));
        if attempt == 0 {
            guide.expect("It does not work");
            guide.answer("Correct your answers?", "");
        }
    }
    guide.answer("Lock the backups", "y");
    guide.answer("Label:", "office/minio");
    guide.answer("Store 4", "");

    guide.answer("Passphrase: ", "a");
    guide.answer("Use it anyway?", "");
    for repeated in ["kettle orbit mapel thunder saddle", PASSPHRASE] {
        guide.answer("Passphrase: ", PASSPHRASE);
        guide.answer("Repeat the passphrase: ", repeated);
    }
    guide.answer("Schedule a nightly backup?", "");
    guide.answer("Directory to back up", "/source");
    guide.answer("Time;", "\x152am");
    guide.answer("Mail failures to", "me@example.org");
    guide.answer("Mail server", &format!(":{}", mailbox.target.rsplit(':').next().unwrap()));
    guide.answer("User there", "");
    guide.expect("farshore schedule run source");
    assert_eq!(guide.exit_code(), Some(0));
    assert!(!guide.screen().contains("hush") && !guide.screen().contains("kettle"), "{}", guide.screen());
    println!("{}", guide.screen());

    assert_eq!(
        std::fs::read_to_string(home.cluster().join("up.toml")).unwrap().matches("away_seconds").count(),
        1
    );
    mailbox.wait_for("me@example.org");
    home.stop_lingering();
    passed(home.timer(25).output().unwrap());
    assert_eq!(home.results("source"), ["good"]);
    assert!(
        s3.contents()
            .locks
            .until
            .values()
            .any(|until| until.duration_since(jiff::Timestamp::now()).as_hours() > 700)
    );
}

#[test]
#[ignore = "slow"]
fn an_interrupted_guide_changes_nothing_and_shows_the_cursor_again() {
    let home = Home::empty();
    let mut guide = Terminal::start(&home, "setup");
    guide.answer("Store 1", "\x03");
    guide.expect("\x1b[?25h");
    assert_eq!(guide.exit_code(), Some(130));
    assert!(!home.path(".local").exists());
}

#[test]
#[ignore = "slow"]
fn a_weak_new_passphrase_needs_the_users_word() {
    let home = Home::set_up(&["a/x=./a"]);
    let mut terminal = Terminal::start(&home, "key passwd");
    terminal.answer("repository passphrase: ", crate::harness::home::PASSPHRASE);
    terminal.answer("new passphrase: ", "abc");
    terminal.answer("repeat the passphrase: ", "abc");
    terminal.answer("Use it anyway?", "");
    assert_eq!(terminal.exit_code(), Some(1));
    home.ok(&["snapshots"]);
}
