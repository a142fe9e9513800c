//! End-to-end step for ServiceAccount tokens in pods and their RBAC permissions.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use crate::steps::{catch_up, pod};
use anyhow::{Result, ensure};
use std::process::Command;

/// The directory where every pod finds its token.
const TOKEN_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const READER: &str = r#"
apiVersion: v1
kind: ServiceAccount
metadata: {name: reader}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: pod-reader}
rules:
- {apiGroups: [""], resources: [pods], verbs: [get, list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader-reads}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: pod-reader}
subjects: [{kind: ServiceAccount, name: reader}]
"#;

/// A pod's token can read pods, as its Role allows, and nothing else. It becomes invalid when the pod is deleted.
pub fn tokens(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(READER)?;
    c.apply(&pod("reader", "sleep 1000").replace("\"spec\":{", r#""spec":{"serviceAccountName":"reader","#))?;
    c.k("wait --for=condition=Ready pod/reader --timeout=60s")?;

    let token = c.k(&format!("exec reader -- cat {TOKEN_DIR}/token"))?;
    ensure!(c.k(&format!("exec reader -- cat {TOKEN_DIR}/namespace"))? == "default", "wrong namespace file in the pod");
    let ca_file = tempfile::NamedTempFile::new()?;
    std::fs::write(ca_file.path(), c.k(&format!("exec reader -- cat {TOKEN_DIR}/ca.crt"))?)?;

    let status_code = |master: &str, path: &str| -> Result<String> {
        catch_up(c, master)?;
        let url = format!("https://{}:6443{path}", c.address(master)?);
        let code = ["-sS", "--max-time", "10", "-o", "/dev/null", "-w", "%{http_code}"];
        let bearer = format!("Authorization: Bearer {}", token.trim());
        let mut curl = Command::new("curl");
        curl.args(code).args(["-H", &bearer, "--cacert"]).arg(ca_file.path()).arg(url);
        CommandOutput::from_output(curl.output()?).ok()
    };

    let pods = "/api/v1/namespaces/default/pods";
    for master in c.masters() {
        let codes =
            [pods, "/api/v1/namespaces/default/secrets", "/api/v1/namespaces/kube-system/pods", "/api/v1/nodes"]
                .map(|path| status_code(master, path));
        let codes = codes.into_iter().collect::<Result<Vec<_>>>()?;
        ensure!(codes == ["200", "403", "403", "403"], "{master} returned {codes:?}");
    }

    c.k("delete pod reader --timeout=30s")?;
    ensure!(status_code("m1", pods)? == "401", "the token outlived its pod");
    c.k("delete sa/reader role/pod-reader rolebinding/reader-reads").map(drop)
}
