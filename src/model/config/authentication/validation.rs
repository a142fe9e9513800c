//! Validation of an AuthenticationConfiguration, following upstream's rules.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/apis/apiserver/validation/validation.go`.

use super::{AuthenticationConfig, ClaimMappings, JwtAuthenticator, TokenIssuer};
use raftsman_apimachinery::format::dns_subdomain;
use raftsman_cel::{Environment, Expression};
use std::collections::BTreeSet;
use url::Url;
use x509_parser::pem::Pem;

const MAX_ISSUERS: usize = 64;
const VERSIONS: [&str; 4] =
    ["", "apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
const MATCH_ANY: &str = "MatchAny";

/// Collects validation errors, each prefixed with its field.
struct FieldErrors(Vec<String>);

impl FieldErrors {
    fn add(&mut self, field: &str, reason: impl std::fmt::Display) {
        self.0.push(format!("authentication.{field}: {reason}"));
    }

    /// Compiles an expression, recording an error if that fails.
    fn compile(&mut self, environment: &Environment<'_>, field: &str, text: &str) -> Option<Expression> {
        environment.compile(text).map_err(|reason| self.add(field, reason)).ok()
    }

    /// Compiles an expression that must be boolean.
    fn compile_condition(&mut self, environment: &Environment<'_>, field: &str, text: &str) -> Option<Expression> {
        let expression = self.compile(environment, field, text)?;
        if expression.check_result_type(&["bool"]).is_err() {
            self.add(field, format_args!("{text:?} must evaluate to bool"));
        }
        Some(expression)
    }
}

impl AuthenticationConfig {
    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self, service_account_issuer: &str) -> Vec<String> {
        let mut errors = FieldErrors(Vec::new());

        if !VERSIONS.contains(&self.api_version.as_str()) {
            errors.add("apiVersion", format_args!("{:?} is not apiserver.config.k8s.io/v1", self.api_version));
        }
        if !matches!(self.kind.as_str(), "" | "AuthenticationConfiguration") {
            errors.add("kind", format_args!("{:?} is not AuthenticationConfiguration", self.kind));
        }

        if self.jwt.len() > MAX_ISSUERS {
            errors.add("jwt", format_args!("{} issuers exceed the maximum of {MAX_ISSUERS}", self.jwt.len()));
            return errors.0;
        }

        let mut urls = BTreeSet::new();
        let mut discovery_urls = BTreeSet::new();
        for (at, jwt) in self.jwt.iter().enumerate() {
            let field = format!("jwt[{at}]");
            validate_issuer(&mut errors, &format!("{field}.issuer"), &jwt.issuer, service_account_issuer);
            validate_rules(&mut errors, &field, jwt);

            if !urls.insert(&jwt.issuer.url) {
                errors.add(&format!("{field}.issuer.url"), format_args!("duplicate value {:?}", jwt.issuer.url));
            }
            if let Some(url) = jwt.issuer.discovery_url.as_ref().filter(|url| !discovery_urls.insert(*url)) {
                errors.add(&format!("{field}.issuer.discoveryURL"), format_args!("duplicate value {url:?}"));
            }
        }

        if self.anonymous.as_ref().is_some_and(|anonymous| !anonymous.enabled && !anonymous.conditions.is_empty()) {
            errors.add("anonymous.conditions", "enabled should be set to true when conditions are defined");
        }
        if let Some(file) = self.token_file.as_ref().filter(|file| !file.is_absolute()) {
            errors.add("tokenFile", format_args!("{} must be an absolute path", file.display()));
        }

        errors.0
    }
}

fn validate_url(errors: &mut FieldErrors, field: &str, text: &str) {
    let url = match Url::parse(text) {
        Ok(url) => url,
        Err(reason) => return errors.add(field, format_args!("{text:?} is not a valid URL: {reason}")),
    };
    for (invalid, reason) in [
        (url.scheme() != "https", "URL scheme must be https"),
        (!url.username().is_empty() || url.password().is_some(), "URL must not contain a username or password"),
        (url.query().is_some_and(|query| !query.is_empty()), "URL must not contain a query"),
        (url.fragment().is_some_and(|fragment| !fragment.is_empty()), "URL must not contain a fragment"),
    ] {
        if invalid {
            errors.add(field, format_args!("{text:?}: {reason}"));
        }
    }
}

fn validate_issuer(errors: &mut FieldErrors, field: &str, issuer: &TokenIssuer, service_account_issuer: &str) {
    let at = |name: &str| format!("{field}.{name}");

    if issuer.url.is_empty() {
        errors.add(&at("url"), "is required");
    } else {
        validate_url(errors, &at("url"), &issuer.url);
    }
    if issuer.url == service_account_issuer {
        errors.add(
            &at("url"),
            format_args!("{service_account_issuer:?} is the issuer of this cluster's own service accounts"),
        );
    }

    if let Some(discovery_url) = issuer.discovery_url.as_deref().filter(|discovery_url| !discovery_url.is_empty()) {
        if discovery_url.trim_end_matches('/') == issuer.url.trim_end_matches('/') {
            errors.add(&at("discoveryURL"), "discoveryURL must be different from URL");
        }
        validate_url(errors, &at("discoveryURL"), discovery_url);
    }

    if issuer.audiences.is_empty() {
        errors.add(&at("audiences"), "at least one is required");
    }
    for (index, audience) in issuer.audiences.iter().enumerate() {
        if audience.is_empty() {
            errors.add(&at(&format!("audiences[{index}]")), "is empty");
        } else if issuer.audiences.iter().take(index).any(|other| other == audience) {
            errors.add(&at(&format!("audiences[{index}]")), format_args!("duplicate value {audience:?}"));
        }
    }

    match issuer.audience_match_policy.as_str() {
        MATCH_ANY => {}
        "" if issuer.audiences.len() < 2 => {}
        "" => errors.add(&at("audienceMatchPolicy"), "must be MatchAny for multiple audiences"),
        other => errors.add(&at("audienceMatchPolicy"), format_args!("{other:?} is not {MATCH_ANY}")),
    }

    let ca_pem = issuer.certificate_authority.as_bytes();
    if !ca_pem.is_empty() {
        let is_certificate = |pem: Result<Pem, _>| pem.is_ok_and(|pem| pem.parse_x509().is_ok());
        let mut all = Pem::iter_from_buffer(ca_pem).peekable();
        if all.peek().is_none() || !all.all(is_certificate) {
            errors.add(&at("certificateAuthority"), "does not contain valid PEM certificates");
        }
    }

    if !issuer.egress_selector_type.is_empty() {
        errors.add(&at("egressSelectorType"), "is not supported: masters connect to issuers directly");
    }
}

fn validate_rules(errors: &mut FieldErrors, field: &str, jwt: &JwtAuthenticator) {
    let claims = Environment::for_claims();
    let mut checks_email_verified = false;
    let mut names = BTreeSet::new();
    let mut expressions = BTreeSet::new();

    for (at, rule) in jwt.claim_validation_rules.iter().enumerate() {
        let field = format!("{field}.claimValidationRules[{at}]");
        match (rule.claim.is_empty(), rule.expression.is_empty()) {
            (false, false) => errors.add(&field, "claim and expression can't both be set"),
            (true, true) => errors.add(&field, "claim or expression is required"),
            (false, true) => {
                if !rule.message.is_empty() {
                    errors.add(&format!("{field}.message"), "may not be specified when claim is set");
                }
                if !names.insert(&rule.claim) {
                    errors.add(&format!("{field}.claim"), format_args!("duplicate value {:?}", rule.claim));
                }
            }
            (true, false) => {
                if !rule.required_value.is_empty() {
                    errors.add(&format!("{field}.requiredValue"), "may not be specified when expression is set");
                }

                let field = format!("{field}.expression");
                if !expressions.insert(&rule.expression) {
                    errors.add(&field, format_args!("duplicate value {:?}", rule.expression));
                }
                let compiled = errors.compile_condition(&claims, &field, &rule.expression);
                checks_email_verified |=
                    compiled.is_some_and(|expression| expression.selects("claims", "email_verified"));
            }
        }
    }

    validate_mappings(errors, &format!("{field}.claimMappings"), &jwt.claim_mappings, checks_email_verified);

    let user = Environment::for_user();
    let mut expressions = BTreeSet::new();
    for (at, rule) in jwt.user_validation_rules.iter().enumerate() {
        let field = format!("{field}.userValidationRules[{at}].expression");
        if rule.expression.is_empty() {
            errors.add(&field, "is required");
        } else if !expressions.insert(&rule.expression) {
            errors.add(&field, format_args!("duplicate value {:?}", rule.expression));
        } else {
            errors.compile_condition(&user, &field, &rule.expression);
        }
    }
}

fn validate_mappings(errors: &mut FieldErrors, field: &str, mappings: &ClaimMappings, mut checks_email_verified: bool) {
    let claims = Environment::for_claims();
    let mut uses_email = false;

    for (name, mapping) in [("username", &mappings.username), ("groups", &mappings.groups)] {
        let field = format!("{field}.{name}");
        match (mapping.claim.is_empty(), mapping.expression.is_empty()) {
            (false, false) => errors.add(&field, "claim and expression can't both be set"),
            (true, true) if name == "username" => errors.add(&field, "claim or expression is required"),
            (true, true) => {}
            (false, true) if mapping.prefix.is_none() => errors.add(
                &format!("{field}.prefix"),
                "prefix is required when claim is set. It can be set to an empty string to disable prefixing",
            ),
            (false, true) => {}
            (true, false) => {
                if mapping.prefix.is_some() {
                    errors.add(&format!("{field}.prefix"), "may not be specified when expression is set");
                }
                let compiled = errors.compile(&claims, &format!("{field}.expression"), &mapping.expression);
                if let Some(compiled) = compiled.filter(|_| name == "username") {
                    uses_email = compiled.selects("claims", "email");
                    checks_email_verified |= compiled.selects("claims", "email_verified");
                }
            }
        }
    }

    if !mappings.uid.claim.is_empty() && !mappings.uid.expression.is_empty() {
        errors.add(&format!("{field}.uid"), "claim and expression can't both be set");
    } else if !mappings.uid.expression.is_empty() {
        errors.compile(&claims, &format!("{field}.uid.expression"), &mappings.uid.expression);
    }

    let mut keys = BTreeSet::new();
    for (at, extra) in mappings.extra.iter().enumerate() {
        let field = format!("{field}.extra[{at}]");
        if let Some(reason) = validate_extra_key(&extra.key) {
            errors.add(&format!("{field}.key"), format_args!("{:?}: {reason}", extra.key));
        }
        if !keys.insert(&extra.key) {
            errors.add(&format!("{field}.key"), format_args!("duplicate value {:?}", extra.key));
        }

        let field = format!("{field}.valueExpression");
        if extra.value_expression.is_empty() {
            errors.add(&field, "is required");
        } else {
            let compiled = errors.compile(&claims, &field, &extra.value_expression);
            checks_email_verified |= compiled.is_some_and(|expression| expression.selects("claims", "email_verified"));
        }
    }

    if uses_email && !checks_email_verified {
        errors.add(
            &format!("{field}.username.expression"),
            "claims.email_verified must be used in claimMappings.username.expression or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression",
        );
    }
}

fn validate_extra_key(key: &str) -> Option<&'static str> {
    let Some((domain, path)) =
        key.split_once('/').filter(|(domain, path)| dns_subdomain(domain).is_empty() && !path.is_empty())
    else {
        return Some("must be a domain-prefixed path (such as \"acme.io/foo\")");
    };

    let reserved =
        |suffix: &str| domain == suffix || domain.strip_suffix(suffix).is_some_and(|before| before.ends_with('.'));
    if key.chars().any(char::is_uppercase) {
        Some("must be lowercase")
    } else if reserved("kubernetes.io") || reserved("k8s.io") {
        Some("k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use")
    } else if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@%/".contains(&byte)) {
        Some("contains characters that are not valid in a URL path")
    } else {
        None
    }
}
