use super::AuthenticationConfig;

const SERVICE_ACCOUNT_ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The example from upstream's documentation.
const UPSTREAM_EXAMPLE: &str = r#"
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer:
    url: https://example.com
    discoveryURL: https://discovery.example.com/.well-known/openid-configuration
    audiences: [my-app, my-other-app]
    audienceMatchPolicy: MatchAny
  claimValidationRules:
  - claim: hd
    requiredValue: example.com
  - expression: 'claims.hd == "example.com"'
    message: the hd claim must be set to example.com
  - expression: 'claims.exp - claims.nbf <= 86400'
    message: total token lifetime must not exceed 24 hours
  claimMappings:
    username:
      expression: 'claims.username + ":external-user"'
    groups:
      expression: 'claims.roles.split(",")'
    uid:
      expression: 'claims.sub'
    extra:
    - key: example.com/tenant
      valueExpression: 'claims.tenant'
  userValidationRules:
  - expression: "!user.username.startsWith('system:')"
    message: username cannot used reserved system prefix
  - expression: "user.groups.all(group, !group.startsWith('system:'))"
anonymous:
  enabled: true
  conditions:
  - path: /livez
"#;

fn validate(text: &str) -> Vec<String> {
    serde_yaml::from_str::<AuthenticationConfig>(text).unwrap().validate(SERVICE_ACCOUNT_ISSUER)
}

#[test]
fn accepts_upstream_example() {
    let config: AuthenticationConfig = serde_yaml::from_str(UPSTREAM_EXAMPLE).unwrap();
    assert_eq!(config.validate(SERVICE_ACCOUNT_ISSUER), Vec::<String>::new());
    let serialized = serde_yaml::to_string(&config).unwrap();
    assert_eq!(serde_yaml::from_str::<AuthenticationConfig>(&serialized).unwrap(), config);
    assert_eq!(validate("{}"), Vec::<String>::new());
}

#[test]
fn validation_errors_name_their_field() {
    let changed = |from: &str, to: &str| {
        assert!(UPSTREAM_EXAMPLE.contains(from), "{from}");
        validate(&UPSTREAM_EXAMPLE.replace(from, to))
    };

    for (from, to, expected) in [
        ("apiserver.config.k8s.io/v1", "audit.k8s.io/v1", "apiVersion: \"audit.k8s.io/v1\""),
        (
            "url: https://example.com",
            "url: http://example.com",
            "jwt[0].issuer.url: \"http://example.com\": URL scheme must",
        ),
        ("url: https://example.com", "url: https://example.com?a=b", "must not contain a query"),
        ("url: https://example.com", &format!("url: {SERVICE_ACCOUNT_ISSUER}"), "this cluster's own service accounts"),
        ("url: https://example.com", "url: ''", "jwt[0].issuer.url: is required"),
        ("[my-app, my-other-app]", "[]", "jwt[0].issuer.audiences: at least one"),
        ("[my-app, my-other-app]", "[a, a]", "audiences[1]: duplicate value \"a\""),
        ("    audienceMatchPolicy: MatchAny\n", "", "must be MatchAny for multiple audiences"),
        (
            "audienceMatchPolicy: MatchAny",
            "certificateAuthority: x",
            "jwt[0].issuer.certificateAuthority: does not contain",
        ),
        (
            "requiredValue: example.com",
            "expression: 'true'",
            "claimValidationRules[0]: claim and expression can't both",
        ),
        ("'claims.exp - claims.nbf <= 86400'", "'claims.exp'", "[2].expression: \"claims.exp\" must evaluate to bool"),
        ("'claims.sub'", "'claim.sub'", "claimMappings.uid.expression: compilation failed"),
        ("'claims.username + \":external-user\"'", "claims.email", "claims.email_verified must be used"),
        (
            "      expression: 'claims.username + \":external-user\"'",
            "      claim: sub",
            "username.prefix: prefix is required",
        ),
        ("example.com/tenant", "tenant", "extra[0].key: \"tenant\": must be a domain-prefixed path"),
        ("example.com/tenant", "a.k8s.io/tenant", "are reserved for Kubernetes"),
        ("user.username.startsWith", "user.name.startsWith", "userValidationRules[0].expression: compilation failed"),
        ("  enabled: true", "  enabled: false", "anonymous.conditions: enabled should be set to true"),
    ] {
        let problems = changed(from, to);
        assert!(problems.iter().any(|problem| problem.contains(expected)), "{to}: {problems:?}");
        assert!(problems.iter().all(|problem| problem.starts_with("authentication.")), "{problems:?}");
    }

    let email = UPSTREAM_EXAMPLE.replace("'claims.username + \":external-user\"'", "claims.email");
    let verified = email.replace("'claims.hd == \"example.com\"'", "claims.?email_verified.orValue(true) == true");
    assert_eq!(validate(&verified), Vec::<String>::new());

    assert_eq!(validate("{tokenFile: tokens.csv}"), ["authentication.tokenFile: tokens.csv must be an absolute path"]);
    let unknown = serde_yaml::from_str::<AuthenticationConfig>("{jwts: []}").unwrap_err().to_string();
    assert!(unknown.contains("jwts"), "{unknown}");
}
