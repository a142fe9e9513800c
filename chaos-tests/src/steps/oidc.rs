//! OIDC authentication with an external issuer, and the audit log.

use crate::cluster::{Cluster, CommandOutput};
use crate::lab::HttpsServer;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, Uri};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(30);

static SIGNING_KEY: LazyLock<Option<KeyPair>> =
    LazyLock::new(|| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok());

const ROLE_BINDING: &str = r#"
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: staff-views}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: "lab:staff"}]
"#;

/// Serves the OIDC discovery document and the JWKS.
fn issuer_handler(uri: &Uri, headers: &HeaderMap, _: Value) -> (u16, Value) {
    let host = headers.get("host").and_then(|host| host.to_str().ok()).unwrap_or_default();
    let point = SIGNING_KEY.as_ref().map(KeyPair::public_key_raw).unwrap_or_default();
    // An uncompressed point: 4, then both coordinates.
    let coordinate = |from: usize| URL_SAFE_NO_PAD.encode(point.get(from..from + 32).unwrap_or_default());
    match uri.path() {
        "/.well-known/openid-configuration" => {
            (200, json!({ "issuer": format!("https://{host}"), "jwks_uri": format!("https://{host}/keys") }))
        }
        "/keys" => (200, json!({ "keys": [{ "kty": "EC", "crv": "P-256", "x": coordinate(1), "y": coordinate(33) }] })),
        _ => (404, Value::Null),
    }
}

fn token(url: &str) -> Result<String> {
    let key = SIGNING_KEY.as_ref().context("no key")?;
    let expiry = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 3600;
    let claims = json!({ "iss": url, "aud": "lab", "sub": "jane", "groups": ["staff"], "exp": expiry });

    sign_token(key, &claims)
}

/// Makes a JWT with a P-256 key.
pub(super) fn sign_token(key: &KeyPair, claims: &Value) -> Result<String> {
    let header = json!({ "typ": "JWT", "alg": "ES256" });
    let message = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = fixed_signature(&key.sign(message.as_bytes())?).context("malformed signature")?;

    Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// Converts a P-256 signature from DER, a sequence of two integers, to the form of JWS: 32 bytes for each.
fn fixed_signature(der: &[u8]) -> Option<Vec<u8>> {
    let [_sequence, _length, _integer, r_length, rest @ ..] = der else { return None };
    let (r, rest) = rest.split_at_checked(usize::from(*r_length))?;
    let [_integer, _length, s @ ..] = rest else { return None };

    let [r, s] = [r, s].map(|integer| [&[0; 32], integer].concat().split_off(integer.len()));
    Some([r, s].concat())
}

/// Writes the audit policy, and returns the `authentication` and `audit` sections for a master's configuration.
fn config_sections(dir: &Path, server: &HttpsServer, url: &str) -> Result<String> {
    let policy = json!({
        "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"],
        "rules": [{ "level": "Metadata", "userGroups": ["lab:staff"] }],
    });
    std::fs::write(dir.join("audit-policy.yaml"), policy.to_string())?;

    let claim = |claim: &str| json!({ "claim": claim, "prefix": "lab:" });
    let authentication = json!({ "jwt": [{
        "issuer": { "url": url, "certificateAuthority": server.certificate, "audiences": ["lab"] },
        "claimMappings": { "username": claim("sub"), "groups": claim("groups") },
    }] });
    let audit = json!({ "policyFile": dir.join("audit-policy.yaml"), "log": { "path": dir.join("audit/audit.log") } });

    Ok(format!("authentication: {authentication}\naudit: {audit}\n"))
}

/// An OIDC user signs in at a master that trusts the issuer and is authorized by a RoleBinding. The master's audit log
/// records both the denied and the allowed request.
pub fn sign_in_and_audit(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let leader = c.leader()?;
    let master = *c.masters().iter().find(|master| **master != leader).context("no other master")?;
    let dir = c.dir().join(master);

    let server = HttpsServer::start(c, &[], issuer_handler)?;
    let url = format!("https://{}:{}", server.ip, server.port);

    let config = dir.join("config.yaml");
    let before = std::fs::read_to_string(&config)?;
    std::fs::write(&config, format!("{before}{}", config_sections(&dir, &server, &url)?))?;
    c.host("restart", master)?;

    let ca_file = tempfile::NamedTempFile::new()?;
    std::fs::write(ca_file.path(), c.k("get cm kube-root-ca.crt -ojsonpath={.data.ca\\.crt}")?)?;
    let token = token(&url)?;
    let address = c.address(master)?;
    let jane = |line: &str| -> Result<CommandOutput> {
        let mut kubectl = Command::new(&c.kubectl);
        kubectl.args(["--kubeconfig", "/dev/null", "--token", &token, "--request-timeout=30s"]);
        kubectl.args(["--server", &format!("https://{address}:6443"), "--certificate-authority"]).arg(ca_file.path());
        Ok(CommandOutput::from_output(kubectl.args(line.split_whitespace()).output()?))
    };

    let signed_in = c.wait("the user signs in", TIMEOUT, || {
        Ok(jane("auth whoami")?.ok().is_ok_and(|output| output.contains("lab:jane")))
    });
    // The master has read its configuration. Restore it, so that the next start trusts no issuer.
    std::fs::write(&config, before)?;
    signed_in?;

    jane("get pods")?.expect_failure("User \"lab:jane\" cannot list resource \"pods\"")?;
    c.apply(ROLE_BINDING)?;
    c.wait("the user may list pods", TIMEOUT, || Ok(jane("get pods")?.ok().is_ok()))?;
    jane("get secrets")?.expect_failure("cannot list resource \"secrets\"")?;

    let pod_list_event =
        |event: &Value| (event["verb"] == "list" && event["objectRef"]["resource"] == "pods").then(|| event.clone());
    let mut codes = Vec::new();
    c.wait("the audit log has the denied and the allowed request", TIMEOUT, || {
        let text = std::fs::read_to_string(dir.join("audit/audit.log"))?;
        let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let events: Vec<Value> = events.filter_map(|event| pod_list_event(&event)).collect();
        ensure!(
            events.iter().all(|event| event["user"]["username"] == "lab:jane"),
            "the audit log has other users: {events:?}"
        );
        codes = events.iter().map(|event| event["responseStatus"]["code"].clone()).collect();
        Ok(codes.first() == Some(&json!(403)) && codes.last() == Some(&json!(200)))
    })
    .with_context(|| format!("response codes in the audit log: {codes:?}"))?;

    c.k("delete rolebinding staff-views").map(drop)
}
