//! `raftsman image`: manages an image store on this machine, or the stores of all nodes of a remote cluster.

mod latest;
mod load_input;
mod load_tag;
mod nodes;
mod remote;
mod store;
mod table;

pub use nodes::{NodeError, NodeImageClients, NodeImages, NodeResponses};
pub use remote::run_on_nodes;
pub use store::{open_store, run_on_store};
pub use table::{NodeImage, table};

use clap::{Args, Subcommand};
use std::path::PathBuf;

/// A shorter ID prefix could also be a name.
const MIN_ID_PREFIX_LEN: usize = 6;

/// Image operations.
#[derive(Debug, Subcommand)]
pub enum ImageCommand {
    /// Load images from OCI or `docker save` archives, plain or gzipped, onto all nodes of a deployed or local cluster
    Load(LoadOptions),
    /// List images
    #[command(visible_alias = "list")]
    Ls,
    /// Add a name to an image
    Tag {
        /// Image name or ID, as shown by `raftsman image ls`
        image: String,
        /// The new name; it is removed from any image that already has it
        // Needs its own ID, because `--name` selects the cluster.
        #[arg(id = "other-name", value_name = "NAME")]
        name: String,
    },
    /// Remove image names, and an image with its last name; data in use stays until its containers exit
    #[command(visible_alias = "remove")]
    Rm {
        /// Image names or IDs, as shown by `raftsman image ls`; an ID removes the image with all its names
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

/// The archives to load.
#[derive(Debug, Args)]
pub struct LoadOptions {
    /// Image archives; `-` reads one from standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Additional name for the loaded image, which may be unnamed; requires exactly one image
    #[arg(long, value_name = "NAME")]
    tag: Option<String>,
    /// Load only on this node; in a local cluster, all nodes share one store
    #[arg(long, value_name = "HOST")]
    pub node: Option<String>,
}
