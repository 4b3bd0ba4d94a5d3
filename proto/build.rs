//! Generates the wire code with a protobuf compiler written in Rust, so that no `protoc` is needed.
#![expect(clippy::disallowed_methods, reason = "a build script writes what is built from it")]

/// The files and messages that may gain fields. The other messages were released as exhaustive structs.
const GROWING: [&str; 12] = [
    "compaction.proto",
    "members.proto",
    "rewrite.proto",
    "observer.proto",
    "history.proto",
    "ListStoreRequest",
    "ListStoreReply",
    "GetClockRequest",
    "ConfirmTimeRequest",
    "ClockReply",
    "UseDefaultPolicyRequest",
    "UseDefaultPolicyReply",
];

/// Generates tonic's clients and servers. The methods of services that may grow default to
/// "unimplemented", so that an implementation of an earlier release's trait still compiles.
/// Default methods would change the traits of services that stream.
struct Services;

impl prost_build::ServiceGenerator for Services {
    fn generate(&mut self, service: prost_build::Service, code: &mut String) {
        let has_defaults =
            matches!(service.name.as_str(), "Catalogue" | "Observer" | "History" | "Rewrite" | "Members");
        let tonic = tonic_prost_build::configure().generate_default_stubs(has_defaults);
        tonic.service_generator().generate(service, code);
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=farshore");
    let files = [
        "farshore/v1/common.proto",
        "farshore/v1/shard.proto",
        "farshore/v1/catalogue.proto",
        "farshore/v1/raft.proto",
        "farshore/v1/admin.proto",
        "farshore/v1/recovery.proto",
        "farshore/v1/access.proto",
        "farshore/v1/history.proto",
        "farshore/v1/observer.proto",
        "farshore/v1/rewrite.proto",
        "farshore/v1/members.proto",
        "farshore/v1/compaction.proto",
    ];
    let descriptors = protox::compile(files, ["."])?;
    // List every RPC, so that none can be added without an authorization rule.
    let services = descriptors.file.iter().flat_map(|file| &file.service);
    let routes: Vec<String> = services
        .flat_map(|service| service.method.iter().map(|call| format!("{}/{}", service.name(), call.name())))
        .collect();
    let list = format!("&{routes:?}");
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("routes.rs"), list)?;
    std::fs::write(out.join("farshore.binpb"), prost::Message::encode_to_vec(&descriptors))?;
    let mut config = prost_build::Config::new();
    for file in &descriptors.file {
        let grows =
            |name: &&str| GROWING.iter().any(|growing| growing == name || file.name().ends_with(growing));
        for name in file.message_type.iter().map(|message| message.name()).filter(grows) {
            config.message_attribute(format!(".farshore.v1.{name}"), "#[non_exhaustive]");
        }
    }
    config
        // They were released with these traits, which prost derives for no message with a list of messages.
        .message_attribute(".farshore.v1.NodeFacts", "#[derive(Eq, Hash)]")
        .message_attribute(".farshore.v1.UnwritableNodes", "#[derive(Eq, Hash)]")
        // Shard bytes and opaque blobs stay `Bytes`: no copy between the socket and the disk.
        .bytes([".farshore.v1"])
        .btree_map([
            ".farshore.v1.ListStoreReply",
            ".farshore.v1.ListMembersReply",
            ".farshore.v1.ListMachinesReply",
            ".farshore.v1.ChangeMembersRequest",
        ])
        .service_generator(Box::new(Services))
        .compile_fds(descriptors)?;
    Ok(())
}
