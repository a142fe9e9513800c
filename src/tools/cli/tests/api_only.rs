//! `raftsman up --api-only` and `raftsman envtest`, through the binary.
#![cfg(test)]

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        kill(Pid::from_raw(self.0.id().try_into().unwrap()), Signal::SIGTERM).unwrap();
        self.0.wait().unwrap();
    }
}

fn raftsman(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftsman"));
    command.args(line.split(' ')).current_dir(dir).env("KUBECONFIG", dir.join("admin.kubeconfig"));
    command
}

#[test]
fn serves_with_controllers_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = raftsman(dir.path(), "up --api-only --dir . --simulated-nodes 1");
    let mut server = Server(up.stdout(Stdio::piped()).spawn().unwrap());

    let ready = BufReader::new(server.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    assert!(ready.starts_with("export KUBECONFIG="), "{ready}");

    for (line, message) in [
        ("up --api-only --dir .", "choose another --dir"),
        ("up --api-only --masters 3", "cannot be used with"),
        ("up --api-only --controllers=typo", "unknown controller"),
    ] {
        let output = raftsman(dir.path(), line).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{line}: {output:?}");
    }

    for line in ["get node simulated-0", "create namespace a", "create configmap m -n a", "delete namespace a"] {
        let output = raftsman(dir.path(), line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    drop(server);
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

/// Writes one RSA key, as older versions of envtest generate it, and a certificate for both the server and an administrator.
fn write_credentials(dir: &Path) {
    let request = "req -x509 -newkey rsa:2048 -nodes -keyout apiserver.key -out apiserver.crt \
                   -subj /O=system:masters/CN=admin -addext subjectAltName=IP:127.0.0.1";
    let output = Command::new("openssl").args(request.split(' ')).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn write_kubeconfig(dir: &Path, address: &str) {
    let cluster = json!({ "server": format!("https://{address}"), "certificate-authority": "apiserver.crt" });
    let user = json!({ "client-certificate": "apiserver.crt", "client-key": "apiserver.key" });
    let kubeconfig = json!({
        "current-context": "a",
        "contexts": [{ "name": "a", "context": { "cluster": "a", "user": "a" } }],
        "clusters": [{ "name": "a", "cluster": cluster }],
        "users": [{ "name": "a", "user": user }],
    });

    std::fs::write(dir.join("admin.kubeconfig"), kubeconfig.to_string()).unwrap();
}

#[test]
fn stands_in_for_kube_apiserver() {
    let dir = tempfile::tempdir().unwrap();
    write_credentials(dir.path());
    assert!(raftsman(dir.path(), "envtest --dir .").output().unwrap().status.success());

    let flags = "--secure-port=0 --cert-dir=. --client-ca-file=apiserver.crt --etcd-servers=http://127.0.0.1:1 \
                 --allow-privileged=true --authorization-mode=RBAC --disable-admission-plugins=ServiceAccount \
                 --service-cluster-ip-range=10.0.0.0/24 --service-account-issuer=https://127.0.0.1/ \
                 --service-account-key-file=apiserver.crt --service-account-signing-key-file=apiserver.key \
                 --max-requests-inflight=800 --profiling --audit-log-path=- --feature-gates=A=true";
    let mut command = Command::new(dir.path().join("kube-apiserver"));
    command.args(flags.split(' ')).current_dir(&dir).env("RAFTSMAN_LOG", "info").stderr(Stdio::piped());
    let mut server = Server(command.spawn().unwrap());

    let mut log = BufReader::new(server.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let ready = log.find(|line| line.contains("the API server is ready")).unwrap();
    write_kubeconfig(dir.path(), ready.rsplit_once("address=").unwrap().1);

    let node = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "a" } });
    std::fs::write(dir.path().join("node.json"), node.to_string()).unwrap();

    for (line, expected) in [
        ("create -f node.json", "created"),
        ("get node a -o json", "node.kubernetes.io/not-ready"),
        ("get --raw /openid/v1/jwks", "ES256"),
    ] {
        let output = raftsman(dir.path(), line).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{line}: {output:?}");
    }
}
