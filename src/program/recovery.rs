//! `raftsman restore` and `raftsman recover`: rebuild a stopped master's store.

use super::serve::load_host_config;
use std::process::ExitCode;

pub async fn restore(options: raftsman_cli::backup::RestoreOptions) -> anyhow::Result<ExitCode> {
    if options.volume.is_requested() {
        return options.volume.run().await;
    }

    let config = options.config.as_deref().map(load_host_config).transpose()?;
    let passphrases = config.as_ref().map(raftsman_master::ScheduledBackups::passphrases).unwrap_or_default();
    let backup = options.unlock(config.as_ref().and_then(|config| config.backup.as_ref()), passphrases).await?;
    options.extract_keys(&backup)?;

    if let Some(config) = config {
        let restored = raftsman_master::restore(&config, &mut backup.open()?).await?;
        raftsman_client::outln!(
            "{} holds {} objects and continues from revision {} in epoch {}; start it, then start the other masters with an empty DATA_DIR/store",
            config.name,
            restored.objects,
            restored.revision,
            restored.epoch
        );
        if backup.has_volumes {
            raftsman_client::outln!(
                "new nodes then get their volumes; `raftsman restore --volumes` shows the progress"
            );
        }
    }

    Ok(ExitCode::SUCCESS)
}

pub async fn recover(options: raftsman_cli::backup::RecoverOptions) -> anyhow::Result<ExitCode> {
    let recovery = raftsman_master::Recovery::plan(&load_host_config(&options.config)?).await?;
    raftsman_client::out!("{}", recovery.describe());
    if options.yes {
        let done = recovery.execute().await?;
        raftsman_client::outln!("\nDone: start {}, then the others with an empty DATA_DIR/store.", done.name);
    } else {
        recovery.close().await?;
        raftsman_client::outln!("\nNothing was changed; rerun with --yes to proceed.");
    }
    Ok(ExitCode::SUCCESS)
}
