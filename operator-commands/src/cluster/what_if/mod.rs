//! `farshore cluster what-if`: predicts the effect of losing nodes, temporarily or permanently.

mod json;

use crate::args::{Global, WhatIfArgs};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::monitor::outage::{asked, resolve};
use crate::monitor::what_if::prediction::Prediction;
use crate::monitor::what_if::text;
use crate::output::{self, progress};
use farshore_core::units::Bytes;

pub(crate) async fn run(args: &WhatIfArgs, global: &Global) -> Result<u8, Exit> {
    let link_rate = args.line.parse::<Bytes>().map_err(|e| Exit::failure(format!("--line: {e}")))?.0;
    if link_rate == 0 {
        return Err(Exit::failure("--line must be greater than 0"));
    }
    let client = connect(global).await?;
    let nodes = resolve(&client.topology().await?, &args.gone)?;
    if nodes.is_empty() {
        return Err(Exit::failure("no outage given; use --region, --provider or --node"));
    }
    let meter = progress::Counter::new(global, "packs scanned");
    let reply = client.operator()?.what_if(&nodes, |scanned, total| meter.show(scanned, total)).await?;
    meter.finish();
    let prediction = Prediction::new(asked(&args.gone), reply, link_rate);
    if global.json {
        output::json::print(&json::Output::new(&prediction));
    } else {
        print!("{}", text::render(&prediction));
    }
    Ok(exit::OK)
}
