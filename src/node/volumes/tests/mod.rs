mod access;
mod directories;
mod kubelet_paths;
mod tenants;
pub(super) mod volumes;
