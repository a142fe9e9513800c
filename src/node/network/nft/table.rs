//! Queries about nf_tables and its tables.

use crate::nft::attr::Attrs;
use crate::nft::error::NftError;
use crate::nft::socket::{Family, NftSocket};

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETTABLE` and `NFT_MSG_GETRULE`.
const GET_TABLE: u16 = (10 << 8) | 1;
const GET_RULES: u16 = (10 << 8) | 7;
/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETGEN`.
const GET_GENERATION: u16 = (10 << 8) | 16;

impl NftSocket {
    /// Checks that the kernel has nf_tables.
    pub fn probe(&mut self) -> Result<(), NftError> {
        self.request(Family::Ip, GET_GENERATION, &Attrs::default(), "query nf_tables")
    }

    pub fn has_table(&mut self, family: Family, name: &str) -> Result<bool, NftError> {
        let mut attrs = Attrs::default();
        attrs.text(1, name);
        match self.request(family, GET_TABLE, &attrs, "look up the table") {
            Ok(()) => Ok(true),
            Err(error) if error.errno() == Some(libc::ENOENT) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Counts a table's rules; 0 if the table does not exist.
    pub fn count_rules(&mut self, family: Family, table: &str) -> Result<usize, NftError> {
        let mut attrs = Attrs::default();
        attrs.text(1, table);
        let mut count = 0;
        match self.dump(family, GET_RULES, &attrs, "list rules", |_, _| count += 1) {
            Err(error) if error.errno() == Some(libc::ENOENT) => Ok(0),
            read => read.map(|()| count),
        }
    }
}
