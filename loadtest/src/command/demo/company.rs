//! The teams, projects and CI jobs of the demo's company. Both the live fleet and the simulated history are derived
//! from them. They are generated from a fixed seed, so every demo has the same ones.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::catalogue::{INTERNAL, PYTHON, Published, Repository, TOOLCHAINS, TOOLS, public_images};

/// The teams, the largest one first.
const TEAMS: &str = "checkout storefront platform payments data search catalogue mobile identity logistics pricing \
    warehouse analytics billing fraud marketplace recommendations support security observability messaging returns \
    loyalty reviews ads content inventory partners tax finance forecasting design-system localisation media \
    subscriptions gift-cards compliance intranet research legal";

/// The names of projects. A team has as many of them as its size calls for.
const PROJECTS: &str = "api web worker e2e-tests infra admin events reports sdk importer scheduler gateway migrations \
    docs exporter cli dashboards load-tests sync webhooks backfill sandbox mocks archive";

/// The team whose Python jobs are moved by a `replace` rule in `configuration.toml`.
const REPLACED_TEAM: &str = "checkout";

/// How and when a job moved to a hardened image.
enum Migration {
    NotYet,
    /// The team changed the image in its pipeline.
    Edited {
        to: Published,
        days_ago: u64,
    },
    /// The pipeline is unchanged, and a rule serves the hardened image.
    Replaced {
        to: Published,
        days_ago: u64,
    },
}

pub(super) struct Job {
    /// The path of its GitLab project.
    pub(super) project: String,
    /// How often it runs, relative to the busiest jobs, which have 1.
    pub(super) weight: f64,
    image: Published,
    migration: Migration,
}

impl Job {
    /// The image that the job's pipeline names today.
    pub(super) fn requested(&self) -> &Published {
        match &self.migration {
            Migration::Edited { to, .. } => to,
            Migration::NotYet | Migration::Replaced { .. } => &self.image,
        }
    }

    /// The image that the job was served this many days ago.
    pub(super) fn served(&self, age_in_days: u64) -> &Published {
        match &self.migration {
            Migration::Edited { to, days_ago } | Migration::Replaced { to, days_ago } if age_in_days < *days_ago => to,
            _ => &self.image,
        }
    }
}

pub(super) fn teams() -> impl Iterator<Item = &'static str> {
    TEAMS.split_whitespace()
}

pub(super) fn jobs() -> Vec<Job> {
    let mut random = StdRng::seed_from_u64(1);
    let mut jobs = Vec::new();
    for (rank, team) in teams().enumerate() {
        jobs.extend(jobs_of_team(team, rank, &mut random));
    }

    // Each remaining tag is used by one job that rarely runs.
    for image in public_images() {
        if !jobs.iter().any(|job| *job.served(0) == image) {
            let project = jobs[random.random_range(0..jobs.len())].project.clone();
            jobs.push(Job { project, weight: 0.01, image, migration: Migration::NotYet });
        }
    }
    jobs
}

fn jobs_of_team(team: &str, rank: usize, random: &mut StdRng) -> Vec<Job> {
    let size = 4.0 / (rank as f64 + 4.0);
    let project_count = (24.0 * size).round() as usize;
    // The largest teams use the most popular toolchains.
    let usual_toolchain = TOOLCHAINS[..4].get(rank).unwrap_or_else(|| pick(TOOLCHAINS, random));
    let migrated_share = random.random_range(0.3..1.0);

    let mut jobs = Vec::new();
    for (index, name) in PROJECTS.split_whitespace().take(project_count).enumerate() {
        let project = format!("acme/{team}/{name}");
        let is_main_project = index < 2;
        let weight = size.sqrt() / (index as f64 + 1.0);

        let toolchain = if random.random_bool(0.7) { usual_toolchain } else { pick(TOOLCHAINS, random) };
        for repository in [toolchain, pick(TOOLS, random)] {
            let image = if is_main_project { repository.most_popular() } else { pick_image(repository, random) };
            let migration = match image.hardened() {
                Some(to) if team == REPLACED_TEAM && image == PYTHON.most_popular() => {
                    Migration::Replaced { to, days_ago: 31 }
                }
                Some(to) if random.random_bool(migrated_share) => {
                    Migration::Edited { to, days_ago: random.random_range(1..95) }
                }
                _ => Migration::NotYet,
            };
            jobs.push(Job { project: project.clone(), weight, image, migration });
        }

        // The main projects also test the image that they have built.
        if is_main_project {
            let megabytes = random.random_range(40..400);
            let image = Published { origin: INTERNAL, repository: project.clone(), tag: "main", megabytes };
            jobs.push(Job { project, weight: weight / 6.0, image, migration: Migration::NotYet });
        }
    }
    jobs
}

fn pick_image(repository: &Repository, random: &mut StdRng) -> Published {
    let tag = *pick(repository.tags, random);
    repository.image(tag)
}

/// Picks one of `choices`. The first few are the most likely by far, and the others form a long tail.
fn pick<'a, T>(choices: &'a [T], random: &mut StdRng) -> &'a T {
    let position: f64 = random.random_range(0.0..1.0);
    &choices[(position.powf(2.5) * choices.len() as f64) as usize]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_company_has_the_size_that_the_tour_states() {
        let jobs = jobs();
        let projects: BTreeSet<_> = jobs.iter().map(|job| &job.project).collect();
        let tags: BTreeSet<_> = jobs.iter().map(|job| job.served(0).name()).collect();

        assert_eq!(teams().count(), 40);
        assert!((230..250).contains(&projects.len()), "{} projects", projects.len());
        assert!((190..210).contains(&tags.len()), "{} tags", tags.len());
    }
}
