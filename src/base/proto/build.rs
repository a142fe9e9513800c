//! Compiles the `.proto` files with protox, so that protoc is not needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let own = [
        "node",
        "agent",
        "images",
        "leader",
        "raft",
        "membership",
        "witness",
        "support",
        "tunnel",
        "logs",
        "log_search",
        "volume_jobs",
    ]
    .map(|name| format!("raftsman/v1/{name}"));
    let others = [
        "csi/v1/csi",
        "pluginregistration/v1/api",
        "dra/v1/api",
        "dra/v1beta1/api",
        "deviceplugin/v1beta1/api",
        "podresources/v1/api",
        "podresources/v1alpha1/api",
    ];

    let files = own.into_iter().chain(others.map(str::to_owned));
    let files: Vec<String> = files.map(|name| format!("../../../proto/{name}.proto")).collect();

    println!("cargo:rerun-if-changed=../../../proto");
    let set = protox::compile(&files, ["../../../proto"])?;
    tonic_prost_build::configure().bytes(".").compile_fds(set)?;
    Ok(())
}
