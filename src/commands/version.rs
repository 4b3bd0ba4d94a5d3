//! `farshore version`: prints the program's version.

use crate::args::Global;
use crate::exit;
use serde_json::json;

pub fn run(global: &Global) -> u8 {
    let version = env!("CARGO_PKG_VERSION");
    match global.json {
        true => println!("{}", json!({"message_type": "version", "version": version})),
        false => println!("farshore {version}"),
    }
    exit::OK
}
