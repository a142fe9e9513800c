mod access;
mod directories;
mod kubelet_paths;
pub(super) mod volumes;
