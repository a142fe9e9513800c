//! Formats the table of images and the nodes that have them.

use std::collections::BTreeMap;

/// An image on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeImage {
    pub node: String,
    /// Digest of the image config.
    pub id: String,
    pub names: Vec<String>,
    /// Size in bytes.
    pub size: u64,
}

/// One row per image name, listing the nodes that have it, or `all N` if all `nodes` do.
pub fn table(images: &[NodeImage], nodes: usize) -> String {
    let mut lines: BTreeMap<(&str, &str), (u64, Vec<&str>)> = BTreeMap::new();
    for image in images {
        // An untagged image has its ID as its name.
        let tagged = image.names.iter().map(String::as_str).filter(|name| *name != image.id);
        let mut names: Vec<&str> = tagged.collect();
        if names.is_empty() {
            names.push("<none>");
        }

        for name in names {
            let (size, holders) = lines.entry((name, &image.id)).or_default();
            *size = image.size;
            holders.push(&image.node);
        }
    }

    let mut rows = vec![["IMAGE", "ID", "SIZE", "NODES"].map(str::to_owned)];
    rows.extend(lines.into_iter().map(|((name, id), (size, mut holders))| {
        holders.sort_unstable();
        let holders = if holders.len() == nodes { format!("all {nodes}") } else { holders.join(",") };
        let id = id.trim_start_matches("sha256:").chars().take(12).collect();
        [name.to_owned(), id, format!("{:.1}MB", size as f64 / 1e6), holders]
    }));

    raftsman_client::output::columns(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_one_row_per_name() {
        let image = |node: &str, id: &str, names: &[&str]| NodeImage {
            node: node.to_owned(),
            id: format!("sha256:{id:0<64}"),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            size: 1_500_000,
        };
        let images = [image("n2", "a", &["web:1"]), image("n1", "a", &["web:1", "web:2"]), image("n1", "b", &[])];

        let golden = "\
IMAGE    ID             SIZE    NODES
<none>   b00000000000   1.5MB   n1
web:1    a00000000000   1.5MB   all 2
web:2    a00000000000   1.5MB   n1
";
        assert_eq!(table(&images, 2), golden);
    }
}
