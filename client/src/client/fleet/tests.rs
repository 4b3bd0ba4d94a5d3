//! Which machines a change of settings reaches.

use super::change::{Change, Kept, Plan};
use super::*;
use farshore_core::catalogue::{LockMode, RepoLock, Role};

fn fleet(own: &[(&str, Setting)]) -> Fleet {
    let machine = |(name, setting): &(&str, Setting)| {
        let machine = Machine {
            name: name.parse().unwrap(),
            repo: RepoId([1; 16]),
            settings: Settings::default().with([setting.clone()]),
            stored_bytes: None,
            lacks_backup: false,
            encrypted_snapshot: None,
            admitted_ago_ms: None,
            unscheduled_ago_ms: None,
            has_cluster_role: false,
            sessions: None,
        };
        (name.to_string(), machine)
    };
    Fleet { machines: own.iter().map(machine).collect(), ..Fleet::default() }
}

fn to(setting: Setting) -> Change {
    Change { settings: vec![setting], ..Change::default() }
}

fn changed(plan: &Plan) -> Vec<&str> {
    plan.steps.iter().map(|step| step.machine.name.as_str()).collect()
}

#[test]
fn a_machine_with_its_own_value_keeps_it_unless_it_is_named_or_overridden() {
    let quota = |bytes| Setting::Quota(Some(bytes));
    let fleet = fleet(&[("done", quota(5)), ("follows", Setting::Role(Role::AppendOnly)), ("own", quota(9))]);
    let plan = |change: Change| change.choose(&fleet.settings, &fleet);
    let usual = plan(to(quota(5))).unwrap();
    assert_eq!(changed(&usual), ["follows"]);
    assert_eq!(usual.kept, [("own".parse().unwrap(), quota(9), Kept::Differs)]);
    assert_eq!(changed(&plan(Change { overrides: true, ..to(quota(5)) }).unwrap()), ["follows", "own"]);
    let only = |name: &str| plan(Change { only: vec![name.parse().unwrap()], ..to(quota(5)) });
    assert_eq!(changed(&only("own").unwrap()), ["own"]);
    assert!(usual.changes_fleet() && !only("own").unwrap().changes_fleet() && only("typo").is_err());
}

#[test]
fn no_lock_is_weakened_without_a_word_and_a_compliance_lock_never() {
    let lock = |mode, for_ms| Setting::Lock(Some(RepoLock { mode, for_ms }));
    let fleet = fleet(&[("firm", lock(LockMode::Compliance, 9)), ("soft", lock(LockMode::Governance, 9))]);
    let plan = |setting, bypasses_governance| {
        Change { overrides: true, bypasses_governance, ..to(setting) }.choose(&fleet.settings, &fleet)
    };
    assert!(matches!(plan(Setting::Lock(None), false), Err(Error::Refused(_))));
    let bypassed = plan(Setting::Lock(None), true).unwrap();
    assert_eq!((changed(&bypassed), bypassed.kept[0].2), (vec!["soft"], Kept::Compliance));
    assert_eq!(changed(&plan(lock(LockMode::Compliance, 10), false).unwrap()), ["firm", "soft"]);
}

#[test]
fn stored_settings_keep_their_form_and_later_ones_are_left_out() {
    let entries = [
        ("fleet/survive", r#"{"survive":{"regions":2,"nodes":0,"providers":0,"floor_nodes":1}}"#),
        ("fleet/retention", r#"{"retention":"daily=7"}"#),
        ("fleet/lock", r#"{"lock":{"mode":"Governance","for_ms":5}}"#),
        ("fleet/quota", r#"{"quota":null}"#),
        ("fleet/daily-quota", r#"{"daily-quota":3}"#),
        ("fleet/role", r#"{"role":"AppendOnly"}"#),
        ("fleet/later", "{}"),
    ];
    let read = |entries: &[(&str, &str)]| {
        Settings::of_entries(
            &entries.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        )
    };
    let settings = read(&entries).unwrap();
    assert_eq!(settings.iter().filter(|setting| !Settings::default().has(setting)).count(), 5);
    assert!(read(&[("fleet/role", "7")]).is_err(), "a damaged value must not give a machine the default");
}
