//! `roadstead-loadtest promises`: the model of the promises against real processes.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_loadtest::promises::{Plan, judge, play_with_processes};

/// What a busy machine may add to a promised time.
const TOLERANCE: Duration = Duration::from_millis(1500);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The `roadstead` binary to test. Each run starts a node and two gateways.
    #[arg(long, value_name = "FILE")]
    gateway: PathBuf,
    /// The seeds to run, as FROM..TO. TO is not included.
    #[arg(long, value_name = "RANGE", default_value = "0..12", value_parser = super::storm::seeds)]
    seeds: Range<u64>,
    /// Number of runs in parallel. A run takes three minutes, and waits most of the time.
    #[arg(long, value_name = "COUNT", default_value_t = 12, value_parser = clap::value_parser!(u16).range(1..=64))]
    parallel: u16,
}

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let program = args.gateway.canonicalize().with_context(|| format!("cannot find {}", args.gateway.display()))?;
    let runs = futures::stream::iter(args.seeds).map(|seed| passes(&program, seed));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let results: Vec<bool> = runtime.block_on(runs.buffer_unordered(args.parallel.into()).try_collect())?;
    let failed = results.iter().filter(|passed| !**passed).count();
    println!("{} passed, {failed} failed", results.len() - failed);
    ensure!(failed == 0, "some runs failed");
    Ok(())
}

async fn passes(program: &Path, seed: u64) -> anyhow::Result<bool> {
    let folder = tempfile::Builder::new().prefix("roadstead-promises-").tempdir()?;
    let (answers, violations) = match play_with_processes(&Plan::from_seed(seed), program, folder.path()).await {
        Ok(history) => {
            std::fs::write(folder.path().join("history.txt"), history.to_string())?;
            (history.answers(), judge(&history, TOLERANCE))
        }
        Err(error) => (0, vec![format!("the run failed: {error}")]),
    };
    if violations.is_empty() {
        println!("ok       {seed}: {answers} answers");
    } else {
        println!("FAILED   {seed}: history and logs are in {}", folder.keep().display());
        violations.iter().for_each(|violation| println!("violated {violation}"));
    }
    Ok(violations.is_empty())
}
