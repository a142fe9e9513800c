//! Warnings about the expiry of the CA and of the kubeconfig's client certificate.

use super::masters::EXPIRY_WARNING_DAYS;
use raftsman_client::kubeconfig::{KubeconfigFiles, Target};

/// Replacing the CA takes planning, so the warning starts early.
const CA_WARNING_DAYS: i64 = 365;

/// Days until the selected user's client certificate expires; `None` for other credentials.
pub fn kubeconfig_days(target: &Target) -> Option<i64> {
    let kubeconfig = KubeconfigFiles::find(target.kubeconfig.as_deref()).ok()?.read().ok()?;
    let given = |flag: &Option<String>| flag.clone().filter(|name| !name.is_empty());
    let context = given(&target.context).or(kubeconfig.current_context);
    let context = kubeconfig.contexts.into_iter().find(|entry| Some(&entry.name) == context.as_ref());
    let name = given(&target.overrides.user).or_else(|| context?.context?.user)?;
    let user = kubeconfig.auth_infos.into_iter().find(|entry| entry.name == name)?.auth_info?;
    raftsman_pki::days_left(&crate::pki::client_certificate(&user)?, jiff::Timestamp::now().as_second()).ok()
}

pub(super) fn notices(ca_days: Option<i64>, kubeconfig_days: Option<i64>) -> impl Iterator<Item = String> {
    let when = |days: i64| if days < 0 { "has expired".to_owned() } else { format!("expires in {days} days") };
    let ca = ca_days.filter(|days| *days < CA_WARNING_DAYS).map(|days| {
        format!("\nThe CA {}; replace it with `raftsman pki rotate-ca`, then `raftsman pki retire-ca`.\n", when(days))
    });
    let kubeconfig = kubeconfig_days.filter(|days| *days < EXPIRY_WARNING_DAYS).map(|days| {
        format!(
            "\nThe kubeconfig's certificate {}; administrators renew it with `raftsman pki renew-admin`.\n",
            when(days)
        )
    });
    ca.into_iter().chain(kubeconfig)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Masters, Report};
    use raftsman_client::kubeconfig::admin_kubeconfig;
    use raftsman_pki::CertificateAuthority;

    #[test]
    fn warns_about_the_ca_and_the_kubeconfig_in_use() {
        let ca = CertificateAuthority::generate("c").unwrap();
        let config = admin_kubeconfig("c", None, &[], ca.certificate(), &ca.issue_client("jane", &[]).unwrap());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), config.to_string()).unwrap();
        let days = kubeconfig_days(&Target { kubeconfig: Some(file.path().to_owned()), ..Target::default() });
        assert!(matches!(days, Some(363..=365)), "{days:?}");

        let text = |ca_days: i64, kubeconfig_days: Option<i64>| {
            let mut report = Report { kubeconfig_days, ..Report::default() };
            let members = serde_json::json!({ "members": [{ "authorityDays": ca_days }] });
            report.masters = Masters::from_responses(&members, &serde_json::Value::Null);
            report.text()
        };
        assert!(!text(365, days).contains("expire"));
        assert!(text(364, None).contains("The CA expires in 364 days"));
        assert!(text(365, Some(29)).contains("The kubeconfig's certificate expires in 29 days"));
    }
}
