//! Chooses the image that `raftsman image load --tag` names.

use anyhow::bail;
use std::collections::BTreeSet;

/// One of the `loaded` names, if they all refer to one image. `stored` has the ID and the names of each stored image.
pub(super) fn image_to_tag<'a>(
    tag: &str,
    loaded: &'a BTreeSet<String>,
    stored: &[(&String, &[String])],
) -> anyhow::Result<&'a str> {
    let images: BTreeSet<&String> = loaded
        .iter()
        .map(|name| stored.iter().find(|(_, names)| names.contains(name)).map_or(name, |(id, _)| *id))
        .collect();
    match (images.len(), loaded.first()) {
        (1, Some(name)) => Ok(name),
        (count, _) => {
            bail!("--tag {tag}: {count} images were loaded; choose one with `raftsman image tag IMAGE {tag}`")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_names_are_accepted_only_for_one_image() {
        let [web_id, db_id] = ["sha256:1", "sha256:2"].map(str::to_owned);
        let web = ["web:1", "web:latest"].map(str::to_owned);
        let db = ["db:1".to_owned()];
        let stored = [(&web_id, &web[..]), (&db_id, &db[..])];
        let choose = |names: &[&str]| {
            let loaded = names.iter().map(|name| (*name).to_owned()).collect();
            image_to_tag("new:1", &loaded, &stored).map(str::to_owned).map_err(|error| error.to_string())
        };

        assert_eq!(choose(&["web:1", "web:latest"]).unwrap(), "web:1");
        assert_eq!(choose(&["unlisted:1"]).unwrap(), "unlisted:1");
        for names in [&["web:1", "web:latest", "db:1"][..], &["web:1", "unlisted:1"]] {
            assert!(choose(names).unwrap_err().starts_with("--tag new:1: 2 images were loaded"), "{names:?}");
        }
    }
}
