//! Extra DNS names and IP addresses of the API, which every master adds to its certificate.

use super::orders::{Selection, order_ops};
use super::records::Unreadable;
use super::{Certificates, SETTINGS, records};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Status;
use raftsman_config::Role;
use raftsman_master_base::host_of;
use raftsman_pki::{CertificateInfo, HostProfile};
use raftsman_state::{Key, View};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Every TLS handshake carries all names.
const MAX_NAMES: usize = 100;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ApiNames {
    pub added: BTreeSet<String>,
    /// Kept, because a master may be off, or may have the name from the cluster file.
    pub removed: BTreeSet<String>,
}

impl ApiNames {
    fn key() -> Key {
        records::key(SETTINGS, "api-names")
    }

    pub fn from_view(view: &View) -> Result<Self, Unreadable> {
        records::get_or_default(view, Self::key(), "`raftsman pki names --add` with every extra name")
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct NamesRequest {
    add: Vec<String>,
    remove: Vec<String>,
}

impl Certificates {
    /// The names in this master's certificate.
    pub(super) fn own_names(&self) -> Result<Vec<String>, Status> {
        let certificate = CertificateInfo::parse(&self.directory.credentials().current().certificate);
        certificate.map(|certificate| certificate.names).map_err(|error| Status::internal(error.to_string()))
    }

    /// Changes the names, and waits until the masters serve them.
    ///
    /// # Errors
    /// 400 for an invalid or built-in name, 404 for the removal of an unknown one, 503 without a quorum.
    pub(super) async fn change_names(&self, request: NamesRequest) -> Result<Value, Status> {
        let too_many = || Status::bad_request(format!("the API can have at most {MAX_NAMES} extra names"));
        if request.add.len().max(request.remove.len()) > MAX_NAMES {
            return Err(too_many());
        }

        let view = self.read().await?;
        let built_in = self.built_in_names();
        let own = self.own_names()?;
        let checked = |name: &String| match normalize(name)? {
            name if built_in.contains(&name) => {
                Err(Status::bad_request(format!("{name} is built in or belongs to a master, and cannot be changed")))
            }
            name => Ok(name),
        };

        let add = request.add.iter().map(checked).collect::<Result<BTreeSet<_>, _>>()?;
        let remove = request.remove.iter().map(checked).collect::<Result<BTreeSet<_>, _>>()?;
        if let Some(name) = add.intersection(&remove).next() {
            return Err(Status::bad_request(format!("{name} cannot be both added and removed")));
        }

        let ApiNames { added, removed } = ApiNames::from_view(&view).unwrap_or_else(Unreadable::discard);
        let is_known = |name: &String| added.contains(name) || removed.contains(name) || own.contains(name);
        if let Some(name) = remove.iter().find(|name| !is_known(name)) {
            return Err(Status::new(
                404,
                "NotFound",
                format!("{name} is not a name of the API; see `raftsman pki names`"),
            ));
        }

        let names = ApiNames { added: &(&added | &add) - &remove, removed: &(&removed | &remove) - &add };
        if names.added.len() > MAX_NAMES {
            return Err(too_many());
        }

        // The orders make the masters confirm the change.
        let masters = self.master_names();
        let mut ops = order_ops(&view, &masters, &[], Selection::All);
        ops.push(records::put(ApiNames::key(), &names));
        records::commit(&*self.store, vec![records::unchanged(&view, &ApiNames::key())], ops).await?;

        let mut response = self.wait_for_orders(&masters).await?;
        response["names"] = json!(self.own_names()?);
        Ok(response)
    }

    /// The names that every master has, and those that identify one master.
    fn built_in_names(&self) -> Vec<String> {
        let members = self.members.borrow().clone();
        let addresses = members.all.iter().filter_map(|member| host_of(&member.address));

        let profile = HostProfile {
            name: self.config.name.clone(),
            roles: vec![Role::Master],
            addresses: addresses.chain(self.config.vip).chain(self.config.second_address).collect(),
            kubernetes_service_ip: self.config.network.kubernetes_ip(),
            domain: self.config.network.domain.clone(),
            extra_sans: members
                .all
                .iter()
                .map(|member| member.name.clone())
                .chain(self.config.network.api_name.clone())
                .collect(),
        };
        profile.subject_alt_names()
    }
}

/// The form in which a name appears in a certificate.
fn normalize(name: &str) -> Result<String, Status> {
    if let Ok(address) = name.parse::<IpAddr>() {
        return Ok(address.to_canonical().to_string());
    }

    let normalized = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let domain = normalized.strip_prefix("*.").unwrap_or(&normalized);
    // A numeric last label is a mistyped IP address.
    let ends_in_number = domain.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
    if ends_in_number || !format::dns_subdomain(domain).is_empty() {
        let message = format!("{name:?} is neither an IP address nor a DNS name; give it without scheme and port");
        return Err(Status::bad_request(message));
    }

    Ok(normalized)
}
