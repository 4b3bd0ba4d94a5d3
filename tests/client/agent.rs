//! End-to-end tests of the agent: schedules, hooks, watching, drills, job leases and missed
//! backups.

use crate::harness::scratch::Scratch;
use crate::harness::{Dev, Repo, alerts, farshore, send_signal, temp_dir, wait_for};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

pub fn agent(dev: &Repo, config: &Path) -> Child {
    let log = fs::File::options().create(true).append(true).open(config.with_extension("log")).unwrap();
    let mut command = farshore();
    command.envs(dev.env()).args(["agent", "run", "--config"]).arg(config);
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
}

pub fn stop(mut agent: Child) {
    send_signal(agent.id(), Signal::TERM).unwrap();
    assert!(agent.wait().unwrap().success());
}

pub fn job(dev: &Repo, name: &str) -> Value {
    let jobs: Value = serde_json::from_str(&dev.ok(&["agent", "status", "--json"])).unwrap();
    jobs.as_array().unwrap().iter().find(|job| job["job"] == name).cloned().unwrap_or_default()
}

fn snapshots(dev: &Dev) -> usize {
    serde_json::from_str::<Value>(&dev.ok(&["snapshots", "--json"])).unwrap().as_array().unwrap().len()
}

#[test]
fn jobs_run_when_it_is_time_or_something_changes() {
    let work = temp_dir();
    let path = |name: &str| work.path().join(name);
    for dir in ["docs", "db"] {
        fs::create_dir_all(path(dir)).unwrap();
    }
    fs::write(path("docs/a"), "one").unwrap();
    let dev = Dev::start(&path("dev"));
    dev.init();

    // Both jobs are due at once: a watching job always backs up at startup, and the other is
    // overdue.
    let config = path("agent.toml");
    let here = work.path().display().to_string();
    let text = format!(
        r#"
state = "{here}/state"
at_once = 2
[[job]]
name = "docs"
paths = ["{here}/docs"]
watch = {{ quiet = "200ms", at_most = "5s" }}
[[job]]
name = "db"
paths = ["{here}/db"]
schedule = "monthly"
promised = "3s"
keep = ["--keep-last", "3"]
[job.hooks]
before = "test $FARSHORE_JOB = db && echo dumped > {here}/db/dump && touch {here}/frozen"
after = "echo $FARSHORE_SNAPSHOT > {here}/after"
finally = "rm {here}/frozen"
[job.drill]
schedule = "monthly"
flags = ["--full", "--target", "{here}/drill"]
[[job]]
name = "never"
paths = ["{here}/db"]
schedule = "yearly"
promised = "2s"
"#
    );
    fs::write(&config, &text).unwrap();
    assert!(dev.ok(&["agent", "run", "--check", "--config", config.to_str().unwrap()]).contains("3 jobs"));
    fs::create_dir_all(path("state")).unwrap();
    let long_ago = r#"{"db": {"served_ms": 1000000000000, "drilled_ms": 1000000000000}}"#;
    fs::write(path("state/agent.json"), long_ago).unwrap();
    let first = agent(&dev, &config);
    wait_for("both jobs have saved something", || {
        !job(&dev, "docs")["saved"].is_null() && !job(&dev, "db")["saved"].is_null()
    });
    wait_for("the drill has passed", || job(&dev, "db")["drill"]["passed"] == true);
    assert!(path("drill/farshore-drill-db").exists(), "the next one takes its place");
    let db = job(&dev, "db")["saved"]["snapshot_id"].as_str().unwrap().to_owned();
    assert_eq!(fs::read_to_string(path("after")).unwrap().trim(), db);
    assert!(!path("frozen").exists(), "the finally hook has run");
    assert!(dev.ok(&["ls", &db]).contains("/db/dump"));

    // A change triggers a backup. No change, no snapshot.
    let before = snapshots(&dev);
    fs::write(path("docs/b"), "two").unwrap();
    wait_for("the change is backed up", || snapshots(&dev) == before + 1);
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(snapshots(&dev), before + 1, "backing up is no change");

    // Both promised intervals have passed, including that of the job that never ran.
    alerts::fire(&dev, &["RPO_MISSED"]);
    let status = dev.status();
    assert!(status["jobs"]["last_good_drill"].is_string(), "{status}");
    let late = dev.ok(&["agent", "status"]).lines().filter(|line| line.contains("LATE")).count();
    assert_eq!(late, 2);
    stop(first);

    // A removed job stays late until it is forgotten.
    dev.ok(&["agent", "forget", "never"]);
    dev.ok(&["agent", "forget", "db"]);
    alerts::end(&dev);
    assert!(job(&dev, "db").is_null() && !job(&dev, "docs").is_null());
    dev.fails(&["agent", "forget", "db"], 1, "no agent has reported");
}

#[test]
#[ignore = "slow"]
fn two_machines_take_turns_and_a_stop_thaws_what_was_frozen() {
    let work = temp_dir();
    let here = work.path().display().to_string();
    fs::create_dir_all(work.path().join("data")).unwrap();
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let config = |name: &str, before: &str| {
        let state = work.path().join(name);
        fs::create_dir_all(&state).unwrap();
        fs::write(state.join("agent.json"), r#"{"data": {"served_ms": 1000000000000}}"#).unwrap();
        let path = work.path().join(format!("{name}.toml"));
        let text = format!(
            "state = \"{here}/{name}\"\n[[job]]\nname = \"data\"\npaths = [\"{here}/data\"]\nschedule = \"monthly\"\n\
             [job.hooks]\nbefore = \"{before}\"\nfinally = \"rm {here}/frozen-{name}\"\n"
        );
        fs::write(&path, text).unwrap();
        path
    };
    let slow = agent(&dev, &config("slow", &format!("touch {here}/frozen-slow; sleep 600")));
    wait_for("the first has begun", || work.path().join("frozen-slow").exists());
    let other = config("other", &format!("touch {here}/frozen-other"));
    let late = agent(&dev, &other);
    wait_for("the second is told", || {
        fs::read_to_string(other.with_extension("log"))
            .unwrap_or_default()
            .contains("another machine runs this job")
    });
    assert_eq!((snapshots(&dev), work.path().join("frozen-other").exists()), (0, false));
    stop(late);

    // An agent that is stopped during a run runs its `finally` hook and releases the lease.
    stop(slow);
    assert!(!work.path().join("frozen-slow").exists());
    assert_eq!(job(&dev, "data")["running"], false);
    fs::write(work.path().join("other/agent.json"), r#"{"data": {"served_ms": 1000000000000}}"#).unwrap();
    let next = agent(&dev, &other);
    wait_for("the second makes the backup", || snapshots(&dev) == 1);
    stop(next);
    dev.stop();
}

#[test]
#[ignore = "slow"]
fn a_job_whose_source_gives_nothing_has_failed_for_all_to_see() {
    let (s, dev) = Scratch::with_own_cluster();
    s.write("etc/a", "1");
    s.write("share/b", "2");
    let watch = "watch = { quiet = '200ms', at_most = '2s' }\npromised = '1h'";
    let text = format!(
        "state = '@/state'\n[[job]]\nname = 'gappy'\npaths = ['@/etc', '@/typo']\n{watch}\n\
         hooks = {{ after = 'touch @/after', failed = 'touch @/failed' }}\n\
         [[job]]\nname = 'emptied'\npaths = ['@/share']\n{watch}\n"
    );
    s.write("agent.toml", s.expand(&text));
    let running = agent(&dev, &s.path("agent.toml"));
    wait_for("the share is saved", || job(&dev, "emptied")["saved"].is_object());
    send_signal(running.id(), Signal::HUP).unwrap();
    fs::remove_file(s.path("share/b")).unwrap();
    wait_for("both have failed", || {
        dev.status()["jobs"]["failed"].as_array().is_some_and(|all| all.len() == 2)
    });
    assert!(job(&dev, "gappy")["saved"].is_null());
    assert!(s.path("failed").exists() && !s.path("after").exists());
    for command in ["cluster status", "doctor"] {
        let said = s.run(command).out;
        assert!(said.contains("job gappy") && said.contains("job emptied"), "{command}: {said}");
    }
    alerts::fire(&dev, &["JOB_FAILED"]);
    stop(running);
}

#[test]
fn a_check_warns_of_what_cannot_work() {
    let work = temp_dir();
    let text = "state = '@/state'\npassword_file = '@/none'\n[[job]]\nname = 'j'\npaths = ['@/typo']\n\
                flags = ['--exclude-file', '@/lost']\nschedule = '0 0 31 2 *'\n\
                [[job]]\nname = 'k'\npaths = ['@']\nschedule = 'weekly'\npromised = '1 day'\n";
    let config = work.path().join("agent.toml");
    fs::write(&config, text.replace('@', work.path().to_str().unwrap())).unwrap();
    let checked = farshore().args(["agent", "run", "--check", "--config"]).arg(config).output().unwrap();
    let said = String::from_utf8_lossy(&checked.stderr);
    for warning in ["/none", "/typo", "/lost", "is never due", "is promised every"] {
        assert!(said.contains(warning), "{warning}: {said}");
    }
    assert!(checked.status.success() && String::from_utf8_lossy(&checked.stdout).contains("5 warnings"));
}
