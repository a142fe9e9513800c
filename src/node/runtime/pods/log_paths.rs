//! Container log paths, in the standard Kubernetes layout that log collectors expect.
//!
//! The file is `pods/NAMESPACE_NAME_UID/CONTAINER/ATTEMPT.log`; `containers/NAME_NAMESPACE_CONTAINER-ID.log` is a
//! symlink to it.
//!
//! Mirrors Kubernetes' pkg/kubelet/kuberuntime/helpers.go and pkg/kubelet/kuberuntime/legacy.go.

use crate::interface::PodSpec;
use crate::pods::config::PodsConfig;
use crate::pods::status;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

const PODS: &str = "pods";
const CONTAINERS: &str = "containers";
const MAX_NAME_BYTES: usize = 255;

/// Truncates `text` so that `rest` more bytes fit into a file name, and replaces slashes.
fn truncate_name(text: &str, rest: usize) -> String {
    let mut length = text.len().min(MAX_NAME_BYTES.saturating_sub(rest));
    while !text.is_char_boundary(length) {
        length -= 1;
    }
    text[..length].replace('/', "_")
}

fn pod_dir_name(pod: &PodSpec) -> String {
    let name = truncate_name(&pod.name, pod.namespace.len() + pod.uid.len() + 2);
    truncate_name(&format!("{}_{name}_{}", pod.namespace, pod.uid), 0)
}

pub(crate) fn pod_log_dir(root: &Path, pod: &PodSpec) -> PathBuf {
    root.join(PODS).join(pod_dir_name(pod))
}

pub(crate) fn container_log(root: &Path, pod: &PodSpec, container: &str, attempt: u32) -> PathBuf {
    pod_log_dir(root, pod).join(container).join(format!("{attempt}.log"))
}

fn link_path(root: &Path, pod: &PodSpec, container: &str, id: &str) -> PathBuf {
    const SUFFIX: &str = ".log";
    let name = truncate_name(&format!("{}_{}_{container}-{id}", pod.name, pod.namespace), SUFFIX.len());
    root.join(CONTAINERS).join(name + SUFFIX)
}

/// Creates the symlink to a container's log. It is relative, so that it also resolves in a container that mounts the
/// log directory.
pub(crate) fn link(root: &Path, pod: &PodSpec, container: &str, attempt: u32, id: &str) -> io::Result<()> {
    let link = link_path(root, pod, container, id);
    fs::create_dir_all(root.join(CONTAINERS))?;
    let target = container_log(Path::new(".."), pod, container, attempt);
    match symlink(target, link) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

pub(crate) fn unlink(root: &Path, pod: &PodSpec, container: &str, id: &str) {
    let _ = fs::remove_file(link_path(root, pod, container, id));
}

/// Removes all logs of a pod and the symlinks to them. Call before removing the pod's records.
pub(crate) fn remove_pod_logs(config: &PodsConfig, uid: &str) {
    let paths = config.pod(uid);
    let Ok(record) = status::read_record(&paths, uid) else {
        return;
    };
    for container in status::containers(&paths).unwrap_or_default() {
        unlink(&config.log_dir, &record.spec, &container.record.spec.name, &container.record.id);
    }
    let _ = fs::remove_dir_all(pod_log_dir(&config.log_dir, &record.spec));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlink_resolves_when_log_dir_is_moved() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("log");
        let pod = PodSpec { uid: "u-1".into(), namespace: "prod".into(), name: "web-0".into(), ..PodSpec::default() };
        let log = container_log(&root, &pod, "main", 2);
        assert_eq!(log, root.join("pods/prod_web-0_u-1/main/2.log"));

        fs::create_dir_all(log.parent().unwrap()).unwrap();
        fs::write(&log, "line").unwrap();
        link(&root, &pod, "main", 2, "c0ffee").unwrap();
        link(&root, &pod, "main", 2, "c0ffee").unwrap();

        fs::rename(&root, dir.path().join("mounted")).unwrap();
        let link = dir.path().join("mounted/containers/web-0_prod_main-c0ffee.log");
        assert_eq!(fs::read_to_string(&link).unwrap(), "line");

        unlink(&dir.path().join("mounted"), &pod, "main", "c0ffee");
        assert!(fs::symlink_metadata(&link).is_err());
    }

    #[test]
    fn names_are_truncated_and_cannot_escape() {
        let pod =
            PodSpec { uid: "u".repeat(36), namespace: "n".repeat(63), name: "p".repeat(253), ..PodSpec::default() };
        let name = pod_dir_name(&pod);
        assert!(name.len() == MAX_NAME_BYTES && name.ends_with(&pod.uid), "{name}");
        let link = link_path(Path::new("/log"), &pod, "main", &"a".repeat(64));
        let name = link.file_name().unwrap().to_str().unwrap();
        assert!(name.len() == MAX_NAME_BYTES && name.ends_with(".log"), "{name}");
        let hostile = PodSpec { uid: "u".into(), namespace: "../..".into(), name: "a/b".into(), ..PodSpec::default() };
        assert_eq!(pod_log_dir(Path::new("/log"), &hostile), Path::new("/log/pods/.._.._a_b_u"));
    }
}
