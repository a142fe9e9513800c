//! The expiry of the kubeconfig's client certificate, which only the client knows.

use raftsman_api::problems::{EXPIRY_NOTICE_DAYS, ObjectRef, Problem, Scope, describe_expiry};
use raftsman_client::kubeconfig::{KubeconfigFiles, Target};

/// Days until the selected user's client certificate expires; `None` for other credentials.
pub(super) fn kubeconfig_days(target: &Target) -> Option<i64> {
    let kubeconfig = KubeconfigFiles::find(target.kubeconfig.as_deref()).ok()?.read().ok()?;
    let given = |flag: &Option<String>| flag.clone().filter(|name| !name.is_empty());
    let context = given(&target.context).or(kubeconfig.current_context);
    let context = kubeconfig.contexts.into_iter().find(|entry| Some(&entry.name) == context.as_ref());
    let name = given(&target.overrides.user).or_else(|| context?.context?.user)?;
    let user = kubeconfig.auth_infos.into_iter().find(|entry| entry.name == name)?.auth_info?;
    raftsman_pki::days_left(&crate::pki::client_certificate(&user)?, jiff::Timestamp::now().as_second()).ok()
}

pub(super) fn notice(days_left: i64) -> Option<Problem> {
    let what = format!("the kubeconfig's certificate {}", describe_expiry(days_left));
    let problem = Problem::new("KubeconfigExpiring", Scope::Cluster, ObjectRef::cluster(), what);

    (days_left < EXPIRY_NOTICE_DAYS).then(|| problem.notice().next("raftsman pki renew-admin"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_client::kubeconfig::admin_kubeconfig;
    use raftsman_pki::CertificateAuthority;

    #[test]
    fn warns_about_the_kubeconfig_in_use() {
        let ca = CertificateAuthority::generate("c").unwrap();
        let config = admin_kubeconfig("c", None, &[], ca.certificate(), &ca.issue_client("jane", &[]).unwrap());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), config.to_string()).unwrap();
        let days = kubeconfig_days(&Target { kubeconfig: Some(file.path().to_owned()), ..Target::default() });
        assert!(matches!(days, Some(363..=365)), "{days:?}");

        assert_eq!(notice(30), None);
        assert!(notice(29).unwrap().summary.ends_with("the kubeconfig's certificate expires in 29 days"));
    }
}
