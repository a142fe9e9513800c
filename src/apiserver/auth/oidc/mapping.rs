//! Maps a token's claims to a user, applying upstream's rules in upstream's order.

use crate::auth::UserInfo;
use raftsman_cel::{Budget, Environment, Expression, Inputs};
use raftsman_config::{Claim, JwtAuthenticator, PrefixedClaim};
use serde_json::{Map, Value, json};

/// The key in `extra` that identifies the presented token.
const CREDENTIAL_ID_KEY: &str = "authentication.kubernetes.io/credential-id";

/// Where a user attribute comes from.
enum Source {
    Unset,
    /// A claim name, and the prefix for its values.
    Claim(String, String),
    Expression(Expression),
}

/// A validation rule: the compiled expression, its source text and its failure message.
type Rule = (Expression, String, String);

/// The compiled claim mappings and validation rules of one issuer.
pub(super) struct ClaimMapper {
    username: Source,
    groups: Source,
    uid: Source,
    extra: Vec<(String, Expression)>,
    required_claims: Vec<(String, String)>,
    claim_rules: Vec<Rule>,
    user_rules: Vec<Rule>,
}

type Claims = Map<String, Value>;

fn source(environment: &Environment<'_>, claim: &str, prefix: &str, expression: &str) -> Result<Source, String> {
    Ok(match (claim, expression) {
        ("", "") => Source::Unset,
        ("", text) => Source::Expression(environment.compile(text)?),
        (claim, _) => Source::Claim(claim.to_owned(), prefix.to_owned()),
    })
}

impl ClaimMapper {
    /// # Errors
    /// An expression does not compile. Configuration validation has already reported it.
    pub(super) fn new(config: &JwtAuthenticator) -> Result<Self, String> {
        let claims = Environment::for_claims();
        let user = Environment::for_user();

        let prefixed = |mapping: &PrefixedClaim| {
            source(&claims, &mapping.claim, mapping.prefix.as_deref().unwrap_or_default(), &mapping.expression)
        };
        let Claim { claim, expression } = &config.claim_mappings.uid;
        let rule = |environment: &Environment<'_>, text: &str, message: &str| -> Result<Rule, String> {
            Ok((environment.compile(text)?, text.to_owned(), message.to_owned()))
        };

        let (by_value, by_expression): (Vec<_>, Vec<_>) =
            config.claim_validation_rules.iter().partition(|rule| !rule.claim.is_empty());
        let extra = config.claim_mappings.extra.iter();

        Ok(Self {
            username: prefixed(&config.claim_mappings.username)?,
            groups: prefixed(&config.claim_mappings.groups)?,
            uid: source(&claims, claim, "", expression)?,
            extra: extra
                .map(|extra| Ok((extra.key.clone(), claims.compile(&extra.value_expression)?)))
                .collect::<Result<_, String>>()?,
            required_claims: by_value
                .into_iter()
                .map(|rule| (rule.claim.clone(), rule.required_value.clone()))
                .collect(),
            claim_rules: by_expression
                .into_iter()
                .map(|item| rule(&claims, &item.expression, &item.message))
                .collect::<Result<_, _>>()?,
            user_rules: config
                .user_validation_rules
                .iter()
                .map(|item| rule(&user, &item.expression, &item.message))
                .collect::<Result<_, _>>()?,
        })
    }

    /// Maps claims to a user and validates both.
    ///
    /// # Errors
    /// Why the claims are rejected.
    pub(super) fn map_user(&self, claims: &Value) -> Result<UserInfo, String> {
        let empty = Claims::new();
        let fields = claims.as_object().unwrap_or(&empty);
        let mut budget = Budget::for_request();
        let inputs = Inputs::new().with("claims", claims);
        let mut evaluate = |expression: &Expression, label: &str| {
            let evaluated = expression.evaluate(&inputs, &mut budget);
            evaluated.map_err(|error| format!("oidc: error evaluating {label} expression: {error}"))
        };

        let name = match &self.username {
            Source::Unset => return Err("oidc: no username claim mapping is configured".to_owned()),
            Source::Claim(claim, prefix) => {
                let name = string_claim(fields, claim)
                    .map_err(|reason| format!("oidc: parse username claims {claim:?}: {reason}"))?;
                if claim == "email" {
                    check_email(fields)?;
                }
                format!("{prefix}{name}")
            }
            Source::Expression(expression) => match evaluate(expression, "username claim")? {
                Value::String(name) if name.is_empty() => {
                    return Err("oidc: empty username via CEL expression is not allowed".to_owned());
                }
                Value::String(name) => name,
                _ => return Err("oidc: username claim expression must return a string".to_owned()),
            },
        };

        let groups = match &self.groups {
            Source::Unset => Vec::new(),
            Source::Claim(claim, _) if !fields.contains_key(claim) => {
                check_distributed(fields, claim)?;
                Vec::new()
            }
            Source::Claim(claim, prefix) => {
                let type_error = || format!("oidc: parse groups claim {claim:?}: not a string or a list of strings");
                let all: Vec<&str> = match &fields[claim] {
                    Value::String(item) => vec![item],
                    Value::Array(all) => all.iter().map(Value::as_str).collect::<Option<_>>().ok_or_else(type_error)?,
                    Value::Null => Vec::new(),
                    _ => return Err(type_error()),
                };
                all.into_iter().map(|group| format!("{prefix}{group}")).collect()
            }
            Source::Expression(expression) => string_list(evaluate(expression, "group claim")?)?,
        };

        let uid = match &self.uid {
            Source::Unset => String::new(),
            Source::Claim(claim, _) => string_claim(fields, claim)
                .map_err(|reason| format!("oidc: parse uid claim {claim:?}: {reason}"))?
                .to_owned(),
            Source::Expression(expression) => match evaluate(expression, "uid claim")? {
                Value::String(uid) => uid,
                _ => return Err("oidc: uid claim expression must return a string".to_owned()),
            },
        };

        let mut user = UserInfo { name, uid, groups, ..UserInfo::default() };
        if let Some(id) = fields.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            user.extra.insert(CREDENTIAL_ID_KEY.to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = string_list(evaluate(expression, "extra claim")?)?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }

        for (claim, value) in &self.required_claims {
            let actual =
                string_claim(fields, claim).map_err(|reason| format!("oidc: required claim {claim}: {reason}"))?;
            if actual != value {
                return Err(format!(
                    "oidc: required claim {claim} value does not match. Got = {actual}, want = {value}"
                ));
            }
        }

        check_rules(&self.claim_rules, &inputs, &mut budget)
            .map_err(|reason| format!("oidc: error evaluating claim validation expression: {reason}"))?;
        let user_json = json!({ "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra });
        check_rules(&self.user_rules, &Inputs::new().with("user", &user_json), &mut budget)
            .map_err(|reason| format!("oidc: error evaluating user info validation rule: {reason}"))?;

        Ok(user.authenticated())
    }
}

fn check_rules(rules: &[Rule], inputs: &Inputs<'_>, budget: &mut Budget) -> Result<(), String> {
    for (expression, text, message) in rules {
        match expression.evaluate(inputs, budget).map_err(|error| error.to_string())? {
            Value::Bool(true) => {}
            Value::Bool(false) => return Err(format!("validation expression '{text}' failed: {message}")),
            _ => return Err("validation expression must return a boolean".to_owned()),
        }
    }
    Ok(())
}

fn string_claim<'a>(claims: &'a Claims, name: &str) -> Result<&'a str, &'static str> {
    claims.get(name).ok_or("claim not present")?.as_str().ok_or("claim is not a string")
}

/// Rejects an unverified address, which could belong to anyone.
fn check_email(claims: &Claims) -> Result<(), String> {
    match claims.get("email_verified") {
        None | Some(Value::Bool(true)) => Ok(()),
        Some(Value::Bool(false)) => Err("oidc: email not verified".to_owned()),
        Some(_) => Err("oidc: parse 'email_verified' claim: not a boolean".to_owned()),
    }
}

/// Rejects a distributed groups claim, which only says where to fetch the groups. The user would otherwise be admitted
/// without them.
fn check_distributed(claims: &Claims, groups: &str) -> Result<(), String> {
    match claims.get("_claim_names").and_then(|names| names.get(groups)) {
        None => Ok(()),
        Some(_) => Err(format!(
            "oidc: could not expand distributed claims: claim {groups:?} refers to an external source; configure the issuer to include fewer groups in the token"
        )),
    }
}

/// Converts a string or a list of strings, dropping empty ones.
fn string_list(evaluated: Value) -> Result<Vec<String>, String> {
    let type_error = || "oidc: expression must return a string or a list of strings".to_owned();
    let all = match evaluated {
        Value::Null => Vec::new(),
        Value::Array(all) => all,
        item => vec![item],
    };

    let all = all.into_iter().map(|item| match item {
        Value::String(text) => Ok(text),
        _ => Err(type_error()),
    });
    Ok(all.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|text| !text.is_empty()).collect())
}
