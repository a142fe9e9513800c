//! The expiry of every certificate that this master knows of.

use super::Certificates;
use raftsman_controllers::NodeSummary;
use raftsman_pki::CertificateInfo;
use raftsman_state::Resource;
use raftsman_util::metrics::Registry;

impl Certificates {
    pub(crate) fn metrics(&self) -> String {
        let own = self.directory.credentials().current();
        let front_proxy = self.front_proxy.current();
        let cluster = &self.config.cluster;
        let master = &self.config.name;
        let local = [
            ("ca", cluster, &own.ca),
            ("master", master, &own.certificate),
            ("front-proxy", master, &front_proxy.certificate),
        ];
        let local = local
            .into_iter()
            .filter_map(|(kind, name, pem)| Some((kind, name.clone(), CertificateInfo::parse(pem).ok()?.not_after)));

        let now = jiff::Timestamp::now().as_second();
        let previous_end = self.own_bundle().ok().and_then(|bundle| bundle.signer().end_before_extension());
        let local =
            local.chain(previous_end.filter(|end| *end > now).map(|end| ("ca-before-extension", cluster.clone(), end)));

        let view = self.store.view();
        let table = Resource::from("nodes");
        let nodes = view.list(&table, None).filter_map(|node| {
            let expiry = NodeSummary::of(node).certificate_expiry?;
            Some(("node", node.key.name().to_owned(), expiry.as_second()))
        });

        let administrators =
            self.server_tls.administrators().into_iter().map(|(name, end)| ("administrator", name, end));
        let series = local.chain(nodes).chain(administrators).map(|(kind, name, end)| ([kind.to_owned(), name], end));

        let mut registry = Registry::default();
        let help = "When a certificate expires, in Unix seconds.";
        registry.const_gauges("raftsman_certificate_expiration_timestamp_seconds", help, ["kind", "name"], series);
        registry.encode()
    }
}
