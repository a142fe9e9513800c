//! Which of the tenants' limits the kernel can enforce.
//!
//! The other rules for tenants need none of these modules. So a kernel that lacks one still gets the table, for the sake of
//! pods that already run, and only new pods are refused.

use super::render::{CONNECTION_LIMIT, RATE_LIMIT};
use crate::interface::MissingFeature;
use crate::nft::Expr;

#[derive(Default)]
pub struct LimitSupport {
    /// `None` until the first tenant needs the limits.
    unsupported: Option<Vec<Expr>>,
}

impl LimitSupport {
    pub fn is_probed(&self) -> bool {
        self.unsupported.is_some()
    }

    pub fn unsupported(&self) -> &[Expr] {
        self.unsupported.as_deref().unwrap_or_default()
    }

    /// Asks `is_supported` about each limit that is not known to work, because its module can be installed at any time.
    /// Returns whether the result has changed.
    pub fn probe<E>(&mut self, mut is_supported: impl FnMut(&Expr) -> Result<bool, E>) -> Result<bool, E> {
        let mut unsupported = Vec::new();
        for limit in self.unsupported.clone().unwrap_or_else(|| vec![RATE_LIMIT, CONNECTION_LIMIT]) {
            if !is_supported(&limit)? {
                unsupported.push(limit);
            }
        }

        let has_changed = self.unsupported.as_ref() != Some(&unsupported);
        self.unsupported = Some(unsupported);

        Ok(has_changed)
    }

    /// # Errors
    /// Names the modules that the last probe missed.
    pub fn require(&self) -> Result<(), MissingFeature> {
        let modules: Vec<String> = self.unsupported().iter().map(|limit| format!("nft_{}", limit.name())).collect();

        if modules.is_empty() { Ok(()) } else { Err(MissingFeature::TenantLimits { modules: modules.join(" and ") }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_module_is_required_until_it_is_installed() {
        let mut support = LimitSupport::default();

        assert_eq!(support.probe(|limit| Ok::<_, ()>(*limit == RATE_LIMIT)), Ok(true));
        assert!(support.require().unwrap_err().to_string().contains("install nft_connlimit,"));

        assert_eq!(support.probe(|_| Err(())), Err(()));
        assert_eq!(support.probe(|_| Ok::<_, ()>(false)), Ok(false));
        assert_eq!(support.unsupported(), [CONNECTION_LIMIT]);

        assert_eq!(support.probe(|_| Ok::<_, ()>(true)), Ok(true));
        assert!(support.require().is_ok());
        assert_eq!(support.probe(|_| Err(())), Ok(false), "a complete kernel is not asked again");
    }
}
