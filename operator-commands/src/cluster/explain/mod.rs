//! `farshore cluster explain`: describes a health code, a node or a stripe, and the next step.

mod code;
mod node;
mod stripe;

use crate::args::{ExplainArgs, Global};
use crate::exit::{self, Exit};
use crate::input::nodes;
use crate::input::profile::connect;
use crate::output::json;
use farshore_client::Client;
use farshore_core::id::hex;
use farshore_proto::wire::StripeExplained;
use farshore_sdk::health::Code;
use farshore_sdk::health::report::{complete, load_report};
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore cluster explain --json`: one object, depending on the target.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type")]
enum Output {
    /// A health code.
    #[serde(rename = "explain_code")]
    Code(code::Json),
    /// A node.
    #[serde(rename = "explain_node")]
    Node(node::Json),
    /// A stripe.
    #[serde(rename = "explain_stripe")]
    Stripe(stripe::Json),
}

/// Tries the target as a health code, then as a node, then as a stripe.
pub(crate) async fn run(args: &ExplainArgs, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let target = args.target.trim();
    let (output, text) = if let Some(code) = Code::named(target) {
        let report = complete(load_report(&client).await?, &client).await;
        (Output::Code(code::Json::new(code, &report)), code::text(code, &report))
    } else if is_node(&client, target).await? {
        let id = nodes::find(&client.topology().await?, target)?.id;
        let node = node::Explanation::new(client.operator()?.explain_node(id).await?);
        (Output::Node(node.json()), node.text())
    } else {
        let found = find_stripe(&client, target, args.verify).await?;
        (Output::Stripe(stripe::Json::new(&found)), stripe::text(&found))
    };
    if global.json {
        json::print(&output);
    } else {
        print!("{text}");
    }
    Ok(exit::OK)
}

async fn is_node(client: &Client, target: &str) -> Result<bool, Exit> {
    let nodes = client.topology().await?.nodes;
    Ok(nodes.iter().any(|node| node.name.as_str() == target || node.id.to_string() == target))
}

/// Finds a stripe by a prefix of its id or its pack's. A shard id, `STRIPE-INDEX`, works too.
async fn find_stripe(client: &Client, target: &str, verify: bool) -> Result<StripeExplained, Exit> {
    let prefix = target.split_once('-').map_or(target, |(stripe, _)| stripe).to_lowercase();
    if prefix.is_empty() || !prefix.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let codes = Code::ALL.map(|code| code.about().name).join(", ");
        return Err(Exit::failure(format!(
            "{target} is not a node (see `farshore cluster nodes`), a prefix of a stripe or pack id, \
             or a health code ({codes})"
        )));
    }
    let reply = client.operator()?.explain_stripe(&prefix, verify).await?;
    reply.found.ok_or_else(|| {
        let matches: Vec<String> = reply.others.iter().map(|id| hex(id)).collect();
        Exit::failure(format!("{prefix} is ambiguous; give a longer prefix: {}", matches.join(", ")))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("cluster-explain");
    }
}
