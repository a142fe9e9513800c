//! Converts capability names to libcontainer's capability sets.

use libcontainer::oci_spec::runtime::{Capabilities, Capability, LinuxCapabilities, LinuxCapabilitiesBuilder};
use std::io;

/// The sets for a process that keeps `names` (without `CAP_`). The inheritable and ambient sets are empty, so non-root
/// programs inherit nothing. Unknown names are ignored, as in runc.
pub(crate) fn sets(names: &[String]) -> io::Result<LinuxCapabilities> {
    let parse = |name: &String| serde_json::from_value::<Capability>(format!("CAP_{name}").into()).ok();
    let kept: Capabilities = names.iter().filter_map(parse).collect();

    LinuxCapabilitiesBuilder::default()
        .bounding(kept.clone())
        .effective(kept.clone())
        .permitted(kept)
        .inheritable(Capabilities::default())
        .ambient(Capabilities::default())
        .build()
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_sets() {
        let sets = sets(&["NET_ADMIN".to_owned(), "CHOWN".to_owned()]).unwrap();
        assert_eq!(sets.bounding().as_ref().unwrap().len(), 2);
        assert!(sets.inheritable().as_ref().unwrap().is_empty());
        assert!(super::sets(&["NONSENSE".to_owned()]).unwrap().bounding().as_ref().unwrap().is_empty());
    }
}
