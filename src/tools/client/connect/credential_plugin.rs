//! Gets a client certificate from a kubeconfig's credential plugin.
//!
//! The `kube` crate handles a plugin's tokens. It exposes a plugin's certificate only through its own TLS policy, which
//! rejects some certificates and keys that Go accepts.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/plugin/pkg/client/auth/exec/exec.go`.

use anyhow::Context as _;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};
use std::process::{Command, Stdio};

/// The certificate that the user's plugin prints, followed by its key. A user with other credentials runs no plugin.
pub(super) fn identity_pem(user: &AuthInfo) -> anyhow::Result<Option<Vec<u8>>> {
    let has_password = user.username.is_some() && user.password.is_some();
    let has_token = user.token.is_some() || user.token_file.is_some() || user.auth_provider.is_some();
    let Some(plugin) = user.exec.as_ref().filter(|_| !has_password && !has_token) else { return Ok(None) };

    let program = plugin.command.as_deref().context("the credential plugin has no command")?;
    let credential = run(program, plugin).with_context(|| format!("credential plugin {program} failed"))?;

    let certificate = credential["status"].text("clientCertificateData");
    let key = credential["status"].text("clientKeyData");
    match (certificate, key) {
        ("", "") => Ok(None),
        ("", _) | (_, "") => anyhow::bail!("credential plugin {program} must return both a certificate and its key"),
        _ => Ok(Some(format!("{certificate}\n{key}").into_bytes())),
    }
}

/// Runs the plugin, and returns the `ExecCredential` that it prints.
fn run(program: &str, plugin: &ExecConfig) -> anyhow::Result<Value> {
    let is_interactive = plugin.interactive_mode != Some(ExecInteractiveMode::Never);
    let mut request = json!({
        "apiVersion": plugin.api_version,
        "kind": "ExecCredential",
        "spec": { "interactive": is_interactive },
    });
    if plugin.provide_cluster_info {
        request["spec"]["cluster"] = json!(plugin.cluster);
    }

    let variables = plugin.env.iter().flatten().filter_map(|entry| entry.get("name").zip(entry.get("value")));
    let mut command = Command::new(program);
    command.args(plugin.args.iter().flatten()).envs(variables).env("KUBERNETES_EXEC_INFO", request.to_string());
    command.stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() }).stderr(Stdio::inherit());

    let output = command.output()?;
    anyhow::ensure!(output.status.success(), "{}", output.status);

    // The parser's message is left out, because it can quote the key.
    let credential =
        serde_json::from_slice(&output.stdout).ok().or_else(|| serde_yaml::from_slice(&output.stdout).ok());
    credential.context("its output is neither JSON nor YAML")
}
