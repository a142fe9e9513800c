//! The gRPC contracts of `proto/` and their generated code.
//!
//! What lives here: nothing but what the compiler of `proto/` makes. What must not: conversions to and from
//! other rooms' types; those stand where they are used.

/// Version 1 of the contracts.
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    tonic::include_proto!("raftsman.v1");
}

/// Drivers of volumes, as the Container Storage Interface has them.
#[allow(missing_docs, clippy::all)]
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// Drivers of devices, as Dynamic Resource Allocation has them.
#[allow(missing_docs, clippy::all)]
pub mod dra {
    pub mod v1 {
        tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1");
    }

    pub mod v1beta1 {
        tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1beta1");
    }
}

/// How drivers of both kinds make themselves known to a node.
#[allow(missing_docs, clippy::all)]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}
