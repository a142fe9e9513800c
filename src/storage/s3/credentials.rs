//! Reads static credentials from a file or the environment.

use crate::{CredentialsError, CredentialsFileError, Environment, SettingsError, text_file};
use aws_credential_types::Credentials;
use std::path::{Path, PathBuf};

/// Uses the first of: `file`, the variables with the keys, and the file that `AWS_SHARED_CREDENTIALS_FILE` names.
pub(crate) fn load(file: Option<&Path>, environment: Environment<'_>) -> Result<Credentials, SettingsError> {
    if file.is_none()
        && let (Some(id), Some(secret)) = (environment("AWS_ACCESS_KEY_ID"), environment("AWS_SECRET_ACCESS_KEY"))
    {
        return checked(id, secret, environment("AWS_SESSION_TOKEN")).map_err(SettingsError::EnvironmentCredentials);
    }

    let file = file.map(Path::to_owned).or_else(|| environment("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from));
    let file = file.ok_or(SettingsError::NoCredentials)?;

    let profile = environment("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    Ok(read_credentials(&file, Some(&profile))?)
}

/// Reads a profile of a file in the format of the AWS CLI; the first profile if none is named.
///
/// # Errors
/// The file is unreadable, or the profile lacks a valid key.
pub fn read_credentials(file: &Path, profile: Option<&str>) -> Result<Credentials, CredentialsFileError> {
    let read = || parse(&text_file::read(file)?, profile);

    read().map_err(|source| CredentialsFileError { path: file.to_owned(), source })
}

/// Fields before the first section belong to the profile `default`.
fn parse(text: &str, profile: Option<&str>) -> Result<Credentials, CredentialsError> {
    let mut section = "default";
    let mut fields = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        match line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((name, _)) => section = name.trim(),
            None => fields.extend(line.split_once('=').map(|field| (section, field))),
        }
    }

    let profile = profile.or(fields.first().map(|(section, _)| *section)).unwrap_or("default");
    let fields: Vec<_> = fields.iter().filter(|(section, _)| *section == profile).map(|(_, field)| field).collect();

    let field = |name: &'static str| {
        let entry = fields.iter().find(|(key, value)| key.trim().eq_ignore_ascii_case(name) && !value.is_empty());
        let missing = || CredentialsError::MissingField { profile: profile.to_owned(), field: name };

        entry.map(|(_, value)| value.trim().to_owned()).ok_or_else(missing)
    };

    checked(field("aws_access_key_id")?, field("aws_secret_access_key")?, field("aws_session_token").ok())
}

/// The key ID and the token are sent in headers.
fn checked(id: String, secret: String, token: Option<String>) -> Result<Credentials, CredentialsError> {
    if !id.bytes().chain(token.iter().flat_map(|token| token.bytes())).all(|byte| byte.is_ascii_graphic()) {
        return Err(CredentialsError::NotAscii);
    }

    Ok(Credentials::new(id, secret, token, None, "raftsman"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "[other]\r\naws_access_key_id=o\r\naws_secret_access_key=p\r\naws_session_token=t\r\n\
                        [default]\r\n# aws_access_key_id = x\r\naws_access_key_id = id\r\naws_secret_access_key = a=b\r\n";

    #[test]
    fn reads_one_profile_in_any_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let marked = format!("\u{feff}{FILE}");
        for bytes in [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.clone().into_bytes()] {
            std::fs::write(&file, bytes).unwrap();
            let credentials = load(Some(file.path()), &|_| None).unwrap();
            assert_eq!(
                (credentials.access_key_id(), credentials.secret_access_key(), credentials.session_token()),
                ("id", "a=b", None)
            );
        }

        assert_eq!(parse(FILE, None).unwrap().session_token(), Some("t"));
        assert_eq!(parse(FILE, Some("absent")).unwrap_err().to_string(), "profile [absent] has no aws_access_key_id");
    }

    #[test]
    fn uses_the_environment_only_without_a_file() {
        let environment = |name: &str| name.contains("ACCESS_KEY").then(|| name.to_lowercase());
        assert_eq!(load(None, &environment).unwrap().access_key_id(), "aws_access_key_id");
        assert!(load(Some(Path::new("/nonexistent")), &environment).unwrap_err().to_string().contains("/nonexistent"));
        assert!(load(None, &|_| None).unwrap_err().to_string().contains("no credentials"));
        assert!(load(None, &|_| Some("a\nb".to_owned())).unwrap_err().to_string().contains("ASCII"));
    }
}
