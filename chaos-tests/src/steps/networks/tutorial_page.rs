//! The files and commands of `docs/tutorial.md`, up to the running application.

use crate::steps::markdown::{code_blocks, code_of};
use anyhow::{Context, Result};

const PAGE: &str = include_str!("../../../../docs/tutorial.md");

pub struct TutorialPage {
    pub cluster_file: &'static str,
    pub application_file: &'static str,
    pub check_logins: &'static str,
    pub deploy: &'static str,
    pub check_network: &'static str,
    pub install_gateway: &'static str,
    pub run_application: &'static str,
}

impl TutorialPage {
    /// Fails if one of the sections has a block more or less than expected, so that no command goes untested.
    pub fn read() -> Result<Self> {
        let [check_logins] = section_blocks("Prepare the machines", "sh")?;
        let [cluster_file] = section_blocks("Deploy the cluster", "yaml")?;
        let [deploy, check_network] = section_blocks("Deploy the cluster", "sh")?;
        let [install_gateway] = section_blocks("Install the gateway", "sh")?;
        let [application_file] = section_blocks("Run the application", "yaml")?;
        let [run_application] = section_blocks("Run the application", "sh")?;

        Ok(Self {
            cluster_file,
            application_file,
            check_logins,
            deploy,
            check_network,
            install_gateway,
            run_application,
        })
    }
}

/// The code blocks in `language` below `heading`, which is given without its number.
fn section_blocks<const COUNT: usize>(heading: &str, language: &str) -> Result<[&'static str; COUNT]> {
    let mut sections = PAGE.split("\n## ").filter_map(|section| section.split_once('\n'));
    let (_, text) = sections
        .find(|(title, _)| title.ends_with(heading))
        .with_context(|| format!("the tutorial has no section {heading:?}"))?;

    code_of(code_blocks(text).filter(|block| block.language == language))
        .with_context(|| format!("the {language} blocks of the tutorial's section {heading:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_the_blocks_that_the_steps_run() {
        let page = TutorialPage::read().unwrap();

        assert!(page.deploy.contains("raftsman deploy"), "{}", page.deploy);
        assert!(page.run_application.contains("hello() {"), "{}", page.run_application);
    }
}
