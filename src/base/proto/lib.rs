//! Generated gRPC code for the definitions in `proto/`.
//!
//! Besides generated code, this crate holds only the node stream's batches and digests. Conversions to and from other
//! crates' types live where they are used.

pub mod batch;
pub mod held;

/// Version 1 of raftsman's own services.
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    tonic::include_proto!("raftsman.v1");
}

/// The Container Storage Interface (CSI).
#[allow(missing_docs, clippy::all)]
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// The kubelet plugin API of Dynamic Resource Allocation (DRA).
#[allow(missing_docs, clippy::all)]
pub mod dra {
    pub mod v1 {
        tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1");
    }

    pub mod v1beta1 {
        tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1beta1");
    }
}

/// The device plugin API.
#[allow(missing_docs, clippy::all)]
pub mod device_plugin {
    tonic::include_proto!("v1beta1");
}

/// The kubelet's pod resources API.
#[allow(missing_docs, clippy::all)]
pub mod pod_resources {
    pub mod v1 {
        tonic::include_proto!("v1");
    }

    pub mod v1alpha1 {
        tonic::include_proto!("v1alpha1");
    }
}

/// The kubelet plugin registration API, used by CSI drivers, DRA drivers and device plugins.
#[allow(missing_docs, clippy::all)]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}
