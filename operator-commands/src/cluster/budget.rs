//! `farshore cluster budget`: limits and prices of repair traffic.

use crate::args::{BudgetArgs, Global};
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use crate::output::json;
use crate::output::table::{Table, left, right};
use crate::output::terminal::warn;
use crate::output::text::money;
use farshore_core::catalogue::{LinkBudget, Upkeep};
use farshore_core::topology::Region;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

/// The output of `farshore cluster budget --json`: one line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
enum Output {
    Budget {
        /// Most bytes per second that one node may receive; null for no limit.
        node_bytes_per_second: Option<u64>,
        /// Daily cost limit, in millionths of the currency unit; null for no limit.
        spend_micros_per_day: Option<u64>,
        /// Cost of today's traffic, in millionths of the currency unit.
        spent_micros: u64,
        /// The links that have a limit or a price.
        links: Vec<Link>,
    },
}

#[derive(Serialize, JsonSchema)]
struct Link {
    /// The sending region.
    from: String,
    /// The receiving region.
    to: String,
    /// Most bytes per second; null for no limit.
    bytes_per_second: Option<u64>,
    /// Most bytes per day; null for no limit.
    bytes_per_day: Option<u64>,
    /// Price per GiB, in millionths of the currency unit.
    price_micros_per_gib: u64,
}

/// Parses an amount of money into millionths. The inverse of `money`.
fn parse_micros(text: &str) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    if whole.is_empty() || !digits(whole) || !digits(part) || part.len() > 6 {
        return None;
    }
    let part = format!("{part:0<6}").parse::<u64>().ok()?;
    whole.parse::<u64>().ok()?.checked_mul(1_000_000)?.checked_add(part)
}

fn parse_limit(flag: &str, text: &str) -> Result<Option<u64>, Exit> {
    match text {
        "none" => Ok(None),
        text => match text.parse::<Bytes>() {
            Ok(Bytes(0)) => {
                Err(Exit::failure(format!("{flag} must be greater than 0; use `none` for no limit")))
            }
            Ok(Bytes(bytes)) => Ok(Some(bytes)),
            Err(e) => Err(Exit::failure(format!("{flag}: {e}"))),
        },
    }
}

/// Parses `FROM,TO[,rate=BYTES][,day=BYTES][,price=PER_GIB]`, or `FROM,TO,none`.
pub fn link_of(text: &str) -> Result<(Region, Region, Option<LinkBudget>), Exit> {
    let bad = |why: &dyn std::fmt::Display| {
        Exit::failure(format!("--link {text}: {why}; write FROM,TO,rate=10M,day=100G,price=0.02"))
    };
    let mut parts = text.split(',');
    let mut region = || parts.next().unwrap_or_default().parse::<Region>().map_err(|e| bad(&e));
    let from = region()?;
    let to = region()?;
    let mut link =
        LinkBudget { from: from.clone(), to: to.clone(), bytes_s: None, bytes_day: None, micros_gib: 0 };
    let mut has_setting = false;
    for part in parts {
        has_setting = true;
        match part.split_once('=') {
            Some(("rate", rate)) => link.bytes_s = parse_limit("rate", rate)?,
            Some(("day", bytes)) => link.bytes_day = parse_limit("day", bytes)?,
            Some(("price", price)) => {
                link.micros_gib =
                    parse_micros(price).ok_or_else(|| bad(&"the price must be a number such as 0.02"))?;
            }
            None if part == "none" => return Ok((from, to, None)),
            _ => return Err(bad(&format!("unknown setting {part:?}"))),
        }
    }
    if has_setting { Ok((from, to, Some(link))) } else { Err(bad(&"no limit or price is given")) }
}

/// Applies the requested changes, then shows the budgets.
pub(crate) async fn run(args: &BudgetArgs, global: &Global) -> Result<u8, Exit> {
    let links: Vec<_> = args.link.iter().map(|text| link_of(text)).collect::<Result<_, _>>()?;
    let client = connect(global).await?;
    let operator = client.operator()?;
    let before = operator.upkeep().await?;
    let mut upkeep = before.clone();
    for (from, to, link) in links {
        if let Some(old) = before.link(&from, &to)
            && let Some(new) = &link
        {
            for setting in dropped_settings(old, new) {
                warn(
                    global,
                    &format!("the link from {from} to {to} loses its {setting}=; to keep it, give it again"),
                );
            }
        }
        upkeep.links.retain(|known| (&known.from, &known.to) != (&from, &to));
        upkeep.links.extend(link);
    }
    if let Some(rate) = &args.node_rate {
        upkeep.node_bytes_s = parse_limit("--node-rate", rate)?;
    }
    if let Some(spend) = &args.spend {
        let bad = || Exit::failure(format!("--spend: {spend:?} is not an amount of money such as 5 or 0.50"));
        upkeep.spend_micros_day = match spend.as_str() {
            "none" => None,
            spend => Some(parse_micros(spend).ok_or_else(bad)?),
        };
    }
    if upkeep != before {
        upkeep = operator.set_upkeep(upkeep).await?;
    }
    let status = client.status().await?;
    let spent = status.repair.spent_micros;
    let regions = BTreeSet::from_iter(status.nodes.iter().map(|known| &known.node.region));
    for warning in unknown_regions(&upkeep, &regions) {
        warn(global, &warning);
    }
    if global.json {
        json::print(&budget_json(&upkeep, spent));
    } else if !global.quiet {
        print!("{}", budget_text(&upkeep, spent));
    }
    Ok(exit::OK)
}

/// The settings of `old` that the link which replaces it lacks.
fn dropped_settings(old: &LinkBudget, new: &LinkBudget) -> Vec<&'static str> {
    let settings = [
        ("rate", old.bytes_s.is_some() && new.bytes_s.is_none()),
        ("day", old.bytes_day.is_some() && new.bytes_day.is_none()),
        ("price", old.micros_gib > 0 && new.micros_gib == 0),
    ];
    settings.into_iter().filter_map(|(name, is_dropped)| is_dropped.then_some(name)).collect()
}

/// A warning for each link that names a region without nodes. It is kept, for its nodes may join later.
fn unknown_regions(upkeep: &Upkeep, regions: &BTreeSet<&Region>) -> Vec<String> {
    let known = Vec::from_iter(regions.iter().map(|region| region.to_string())).join(", ");
    let warning = |LinkBudget { from, to, .. }: &LinkBudget| {
        let unknown = [from, to].into_iter().find(|region| !regions.contains(region))?;
        Some(format!(
            "no node is in {unknown}, so the budget from {from} to {to} limits nothing. The regions are \
             {known}. To remove it: farshore cluster budget --link {from},{to},none"
        ))
    };
    upkeep.links.iter().filter_map(warning).collect()
}

fn budget_json(settings: &Upkeep, spent_micros: u64) -> Output {
    let link = |link: &LinkBudget| Link {
        from: link.from.to_string(),
        to: link.to.to_string(),
        bytes_per_second: link.bytes_s,
        bytes_per_day: link.bytes_day,
        price_micros_per_gib: link.micros_gib,
    };
    Output::Budget {
        node_bytes_per_second: settings.node_bytes_s,
        spend_micros_per_day: settings.spend_micros_day,
        spent_micros,
        links: settings.links.iter().map(link).collect(),
    }
}

fn budget_text(settings: &Upkeep, spent_micros: u64) -> String {
    let rate = |rate: Option<u64>| rate.map_or("no limit".into(), |rate| format!("{}/s", Bytes(rate)));
    let node = rate(settings.node_bytes_s);
    let spent = money(spent_micros);
    let cost = settings.spend_micros_day.map_or("no limit".into(), money);
    let totals =
        format!("rate per node  {node}\ncost per day   {cost}; {spent} spent today under this leader\n");
    if settings.links.is_empty() {
        return totals + "links          no limits or prices\n";
    }
    let mut table =
        Table::new([left("FROM"), left("TO"), right("RATE"), right("PER DAY"), right("PRICE/GIB")]);
    for link in &settings.links {
        let day = link.bytes_day.map_or("no limit".into(), |day| Bytes(day).to_string());
        table.row([
            link.from.to_string(),
            link.to.to_string(),
            rate(link.bytes_s),
            day,
            money(link.micros_gib),
        ]);
    }
    format!("{totals}\n{table}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_is_current() {
        json::testing::assert_schema::<Output>("cluster-budget");
    }

    #[test]
    fn money_is_written_and_read_exactly() {
        for (amount, text) in
            [(0, "0.00"), (5_000_000, "5.00"), (20_000, "0.02"), (1, "0.000001"), (1_234_500, "1.2345")]
        {
            assert_eq!((money(amount).as_str(), parse_micros(text)), (text, Some(amount)));
        }
        assert_eq!(parse_micros("3"), Some(3_000_000));
        for bad in ["", ".5", "1.2345678", "-1", "1e3", "x", "99999999999999999999"] {
            assert_eq!(parse_micros(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn a_price_that_a_new_limit_drops_is_named() {
        let link = |text| link_of(text).unwrap().2.unwrap();
        let old = link("aws/a,gcp/b,day=1K,price=20");
        assert_eq!(dropped_settings(&old, &link("aws/a,gcp/b,day=1G")), ["price"]);
    }

    #[test]
    fn a_mistyped_region_is_named() {
        let links =
            ["aws/a,gcp/b,day=1G", "aws/a,gpc/b,day=1G"].map(|text| link_of(text).unwrap().2.unwrap());
        let upkeep = Upkeep { links: links.to_vec(), ..Upkeep::default() };
        let warnings = unknown_regions(&upkeep, &BTreeSet::from([&links[0].from, &links[0].to]));
        assert!(matches!(&warnings[..], [only] if only.starts_with("no node is in gpc/b")), "{warnings:?}");
    }

    #[test]
    fn link_budgets_are_parsed() {
        let (from, to, link) = link_of("aws/a,gcp/b,rate=10M,day=100G,price=0.02").unwrap();
        let link = link.unwrap();
        assert_eq!((from.as_str(), to.as_str()), ("aws/a", "gcp/b"));
        assert_eq!((link.bytes_s, link.bytes_day), (Some(10 << 20), Some(100 << 30)));
        assert_eq!(link.micros_gib, 20_000);
        assert!(link_of("aws/a,gcp/b,none").unwrap().2.is_none());
        for bad in [
            "aws/a",
            "aws/a,gcp/b",
            "aws/a,b,rate=1",
            "aws/a,gcp/b,rate=0",
            "aws/a,gcp/b,price=x",
            "aws/a,gcp/b,a=1",
        ] {
            assert!(link_of(bad).is_err(), "{bad}");
        }
    }
}
