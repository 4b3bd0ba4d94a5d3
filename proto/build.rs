//! Generates the wire code with a protobuf compiler written in Rust, so that no `protoc` is needed.
#![expect(clippy::disallowed_methods, reason = "a build script writes what is built from it")]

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
    prost_build::Config::new()
        // Shard bytes and opaque blobs stay `Bytes`: no copy between the socket and the disk.
        .bytes([".farshore.v1"])
        .btree_map([
            ".farshore.v1.ListStoreReply",
            ".farshore.v1.ListMembersReply",
            ".farshore.v1.ListMachinesReply",
            ".farshore.v1.ChangeMembersRequest",
        ])
        .service_generator(tonic_prost_build::configure().service_generator())
        .compile_fds(descriptors)?;
    Ok(())
}
