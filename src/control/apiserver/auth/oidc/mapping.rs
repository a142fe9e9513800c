//! Maps a token's claims to a user, applying upstream's rules in upstream's order.

use super::claim_error::{ClaimError, RuleError, StringClaimError};
use crate::auth::UserInfo;
use raftsman_cel::{Budget, Environment, Expression, Inputs};
use raftsman_config::{Claim, JwtAuthenticator, PrefixedClaim};
use serde_json::{Map, Value, json};

/// The key in `extra` that identifies the presented token.
const CREDENTIAL_ID_KEY: &str = "authentication.kubernetes.io/credential-id";

/// Where a user attribute comes from.
enum Source {
    Unset,
    /// `prefix` is put before each value of the claim.
    Claim {
        claim: String,
        prefix: String,
    },
    Expression(Expression),
}

/// A validation rule.
struct Rule {
    expression: Expression,
    /// The expression's source.
    text: String,
    /// Explains a violation.
    message: String,
}

/// A claim that must have this string as its value.
struct RequiredClaim {
    claim: String,
    value: String,
}

/// The compiled claim mappings and validation rules of one issuer.
pub(super) struct ClaimMapper {
    username: Source,
    groups: Source,
    uid: Source,
    extra: Vec<(String, Expression)>,
    required_claims: Vec<RequiredClaim>,
    claim_rules: Vec<Rule>,
    user_rules: Vec<Rule>,
}

type Claims = Map<String, Value>;

fn source(environment: &Environment<'_>, claim: &str, prefix: &str, expression: &str) -> Result<Source, String> {
    Ok(match (claim, expression) {
        ("", "") => Source::Unset,
        ("", text) => Source::Expression(environment.compile(text)?),
        (claim, _) => Source::Claim { claim: claim.to_owned(), prefix: prefix.to_owned() },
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
            Ok(Rule { expression: environment.compile(text)?, text: text.to_owned(), message: message.to_owned() })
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
                .map(|rule| RequiredClaim { claim: rule.claim.clone(), value: rule.required_value.clone() })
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
    pub(super) fn map_user(&self, claims: &Value) -> Result<UserInfo, ClaimError> {
        let empty = Claims::new();
        let mut token = TokenClaims {
            fields: claims.as_object().unwrap_or(&empty),
            inputs: Inputs::new().with("claims", claims),
            budget: Budget::for_request(),
        };

        let name = token.username(&self.username)?;
        let groups = token.groups(&self.groups)?;
        let uid = token.uid(&self.uid)?;
        let mut user = UserInfo { name, uid, groups, ..UserInfo::default() };

        if let Some(id) = token.fields.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            user.extra.insert(CREDENTIAL_ID_KEY.to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = string_list(token.evaluate(expression, "extra claim")?)?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }

        self.required_claims.iter().try_for_each(|required| required.check(token.fields))?;
        check_rules(&self.claim_rules, &token.inputs, &mut token.budget).map_err(ClaimError::ClaimRule)?;

        let user_json = json!({ "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra });
        let user_inputs = Inputs::new().with("user", &user_json);
        check_rules(&self.user_rules, &user_inputs, &mut token.budget).map_err(ClaimError::UserRule)?;

        Ok(user.authenticated())
    }
}

/// The claims of one token, and the cost budget that all expressions on them share.
struct TokenClaims<'a> {
    fields: &'a Claims,
    inputs: Inputs<'a>,
    budget: Budget,
}

impl TokenClaims<'_> {
    fn evaluate(&mut self, expression: &Expression, label: &'static str) -> Result<Value, ClaimError> {
        expression.evaluate(&self.inputs, &mut self.budget).map_err(|source| ClaimError::Evaluation { label, source })
    }

    fn evaluate_string(&mut self, expression: &Expression, label: &'static str) -> Result<String, ClaimError> {
        match self.evaluate(expression, label)? {
            Value::String(text) => Ok(text),
            _ => Err(ClaimError::NotAString { label }),
        }
    }

    fn username(&mut self, source: &Source) -> Result<String, ClaimError> {
        match source {
            Source::Unset => Err(ClaimError::NoUsernameMapping),
            Source::Claim { claim, prefix } => {
                let name = string_claim(self.fields, claim)
                    .map_err(|source| ClaimError::UsernameClaim { claim: claim.clone(), source })?;
                if claim == "email" {
                    check_email(self.fields)?;
                }

                Ok(format!("{prefix}{name}"))
            }
            Source::Expression(expression) => {
                let name = self.evaluate_string(expression, "username claim")?;
                if name.is_empty() { Err(ClaimError::EmptyUsername) } else { Ok(name) }
            }
        }
    }

    fn groups(&mut self, source: &Source) -> Result<Vec<String>, ClaimError> {
        let (claim, prefix) = match source {
            Source::Unset => return Ok(Vec::new()),
            Source::Expression(expression) => return string_list(self.evaluate(expression, "group claim")?),
            Source::Claim { claim, prefix } => (claim, prefix),
        };

        let type_error = || ClaimError::GroupsClaim { claim: claim.clone() };
        let groups: Vec<&str> = match self.fields.get(claim) {
            None => {
                check_distributed(self.fields, claim)?;
                Vec::new()
            }
            Some(Value::Null) => Vec::new(),
            Some(Value::String(group)) => vec![group],
            Some(Value::Array(all)) => all.iter().map(Value::as_str).collect::<Option<_>>().ok_or_else(type_error)?,
            Some(_) => return Err(type_error()),
        };

        Ok(groups.into_iter().map(|group| format!("{prefix}{group}")).collect())
    }

    fn uid(&mut self, source: &Source) -> Result<String, ClaimError> {
        match source {
            Source::Unset => Ok(String::new()),
            Source::Claim { claim, .. } => string_claim(self.fields, claim)
                .map(str::to_owned)
                .map_err(|source| ClaimError::UidClaim { claim: claim.clone(), source }),
            Source::Expression(expression) => self.evaluate_string(expression, "uid claim"),
        }
    }
}

impl RequiredClaim {
    fn check(&self, claims: &Claims) -> Result<(), ClaimError> {
        let Self { claim, value } = self;
        let actual =
            string_claim(claims, claim).map_err(|source| ClaimError::RequiredClaim { claim: claim.clone(), source })?;
        if actual == value {
            return Ok(());
        }

        Err(ClaimError::RequiredValue { claim: claim.clone(), actual: actual.to_owned(), expected: value.clone() })
    }
}

fn check_rules(rules: &[Rule], inputs: &Inputs<'_>, budget: &mut Budget) -> Result<(), RuleError> {
    for Rule { expression, text, message } in rules {
        match expression.evaluate(inputs, budget)? {
            Value::Bool(true) => {}
            Value::Bool(false) => return Err(RuleError::Violated { text: text.clone(), message: message.clone() }),
            _ => return Err(RuleError::NotABoolean),
        }
    }

    Ok(())
}

fn string_claim<'a>(claims: &'a Claims, name: &str) -> Result<&'a str, StringClaimError> {
    claims.get(name).ok_or(StringClaimError::Missing)?.as_str().ok_or(StringClaimError::NotAString)
}

/// Rejects an unverified address, which could belong to anyone.
fn check_email(claims: &Claims) -> Result<(), ClaimError> {
    match claims.get("email_verified") {
        None | Some(Value::Bool(true)) => Ok(()),
        Some(Value::Bool(false)) => Err(ClaimError::EmailNotVerified),
        Some(_) => Err(ClaimError::EmailVerifiedType),
    }
}

/// Rejects a distributed groups claim, which only says where to fetch the groups. The user would otherwise be admitted
/// without them.
fn check_distributed(claims: &Claims, groups: &str) -> Result<(), ClaimError> {
    match claims.get("_claim_names").and_then(|names| names.get(groups)) {
        None => Ok(()),
        Some(_) => Err(ClaimError::DistributedGroups { claim: groups.to_owned() }),
    }
}

/// Converts a string or a list of strings, dropping empty ones.
fn string_list(evaluated: Value) -> Result<Vec<String>, ClaimError> {
    let all = match evaluated {
        Value::Null => Vec::new(),
        Value::Array(all) => all,
        item => vec![item],
    };

    let all = all.into_iter().map(|item| match item {
        Value::String(text) => Ok(text),
        _ => Err(ClaimError::NotAStringList),
    });
    Ok(all.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|text| !text.is_empty()).collect())
}
