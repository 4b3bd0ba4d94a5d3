//! An idle service, on virtual time.

use super::*;
use clap::Parser;

#[tokio::test(start_paused = true)]
async fn a_typed_passphrase_is_forgotten_after_half_an_hour_without_a_request() {
    let global = crate::args::Cli::parse_from(["farshore", "--profile=/unused", "ui"]).global;
    let global = Global { stores: vec!["/unused".into()], ..global };
    let current = Arc::new(Current::new(&global).unwrap());
    current.get().await.typed.send_modify(|typed| typed.passphrase = Some("secret".into()));
    tokio::spawn(current.clone().release_when_idle());
    for (minutes, is_kept) in [(29, true), (29, true), (31, false)] {
        sleep(Duration::from_secs(minutes * 60)).await;
        assert_eq!(current.get().await.typed.borrow().passphrase.is_some(), is_kept);
    }
}
