//! Generated protobuf and gRPC code.

/// The service of benchmark members.
#[allow(missing_docs, clippy::all)]
pub(crate) mod bench {
    tonic::include_proto!("raftsman.bench.v1");
}

/// The part of the Container Runtime Interface that is used.
#[allow(missing_docs, clippy::all)]
pub(crate) mod cri {
    tonic::include_proto!("runtime.v1");
}

/// The part of etcd's API that is used.
#[allow(missing_docs, clippy::all)]
pub(crate) mod etcd {
    tonic::include_proto!("etcdserverpb");
}
