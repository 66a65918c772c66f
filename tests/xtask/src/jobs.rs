//! The one table of everything that a developer or a workflow runs, and of the paths that each job guards.

/// When a job runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// For every change, in the order of the table.
    Gate,
    /// For a change of a file whose path begins with one of these.
    Guards(&'static [&'static str]),
    /// Each week, and before a release. Up to two hours each.
    Long,
    /// When a developer wants it.
    Task,
}

pub struct Job {
    pub name: &'static str,
    pub tier: Tier,
    pub about: &'static str,
    /// Command lines for bash. `$@` stands for the arguments after the name of the job, and `$TARGET` for cargo's target directory.
    pub steps: &'static [&'static str],
}

/// With `--tests`, the programs have the features of the tests, so nothing is compiled twice.
const BUILD: &str = "cargo build --workspace --locked --tests --bin roadstead --bin test-bucket";
const BUILD_RELEASE: &str = "cargo build --workspace --locked --release --bins --test e2e";
const RECORD_LOG: &str = "cargo test --workspace --locked --test state -- --ignored record_the_logs_of_new_tests";
const TOOLS: &str = ".ci/tools e2e";

/// Runs the end-to-end tests that a filterset of nextest selects.
macro_rules! e2e {
    ($filter:literal) => {
        concat!("cargo nextest run --workspace --locked --test e2e -E '", $filter, "' \"$@\"")
    };
}

/// Runs the end-to-end tests that a filterset selects, with more work and a release build.
macro_rules! long_e2e {
    ($filter:literal) => {
        concat!("ROADSTEAD_TEST_LONG=1 ", e2e!($filter), " --release --profile long")
    };
}

/// Builds the last release before this commit. Without an earlier tag, that is 0.2.0, which is named by its commit.
const BUILD_PREVIOUS: &str = r#"rm -rf "$TARGET/previous"
    previous=$(git describe --tags --match 'v*' --abbrev=0 HEAD^ 2>/dev/null || echo 7c5ba74372d6c9ef9722d3db16bc6cc69db9b742)
    git clone -q --no-checkout . "$TARGET/previous"; cd "$TARGET/previous"; git checkout --detach "$previous"
    cargo build --release --locked --target-dir target"#;

const fn job(name: &'static str, tier: Tier, about: &'static str, steps: &'static [&'static str]) -> Job {
    Job { name, tier, about, steps }
}

use Tier::{Gate, Guards, Long, Task};

#[rustfmt::skip]
pub const JOBS: &[Job] = &[
    job("format", Gate, "the format of the sources", &["cargo fmt --all --check"]),
    job("scripts", Gate, "shellcheck, ruff and mypy, for the scripts that are not exempt", &[
        ".ci/tools script-linters",
        "python3 .ci/lib/test_lint_scripts.py",
        ".ci/lint-scripts",
    ]),
    job("lints", Gate, "clippy", &[
        "cargo clippy --workspace --all-targets --locked -- -D warnings",
        "cargo clippy --workspace --test e2e --locked -- -D warnings",
    ]),
    job("documentation", Gate, "the documentation of the program's crates, and that they compile without the features that tests add", &[
        "RUSTDOCFLAGS='-D warnings' cargo doc --no-deps --locked --workspace --exclude=roadstead-{e2e,loadtest,model,proto-generate,sim,synthetic,testkit}",
        "cargo check --locked",
    ]),
    job("tests", Gate, "the tests that need nothing but cargo, with a laptop's limit on open files and an unreachable proxy", &[
        "cargo test --workspace --locked --no-run",
        "ulimit -Sn 1024; export {HTTP,HTTPS}_PROXY=http://127.0.0.1:1; unset NO_PROXY no_proxy; cargo test --workspace --locked \"$@\"",
    ]),
    job("clients", Gate, "real clients, the guides, the web interface, disks, S3, the simulation, the chief trials of a cluster", &[TOOLS, BUILD, e2e!(
        "not test(/^(cluster::trials|gitea|load_|monitoring|pictures|provider|renovate|runners|unusual_|year)|emulated|minio|storage_suite|podman_gets|buildah|act_runs|replace_each_other|real_processes_keep/) \
         or test(/trials::(handover|quorum|leader)::|herd::concurrent|leader_is_partitioned/)"
    )]),

    job("cluster", Guards(&["node/", "proto/src/", "proto/generated/", "proto/rpc/", "gateway/metadata/", "gateway/cache/src/", "gateway/upkeep/", "tests/e2e/src/cluster/", "tests/sim/"]),
        "all trials of a cluster, and simulated partitions and restores", &[
        TOOLS,
        BUILD,
        r#""$TARGET/debug/roadstead-sim" --seeds 0..1 --scenarios smoke,partition,restore"#,
        e2e!("test(/^cluster::/)"),
    ]),
    job("model", Guards(&["proto/src/", "storage/src/", "gateway/access/", "gateway/base/", "gateway/cache/", "gateway/metadata/", "gateway/src/pull/", "gateway/upkeep/", "gateway/upstream/", "node/state/", "tests/model/", "tests/sim/", "tests/e2e/src/random_histories.rs"]),
        "the model of the promises, simulated and against real processes", &[
        TOOLS,
        BUILD,
        r#""$TARGET/debug/roadstead-sim" --seeds 0..20 --scenarios promises,defaults"#,
        e2e!("test(real_processes_keep)"),
        "ROADSTEAD_TEST_SEED=2,3 cargo test --workspace --locked --test it with_the_requested_seeds",
    ]),
    job("engines", Guards(&["proto/src/image", "gateway/base/src/oci/", "gateway/src/pull/", "docs/guides/clients.md", "tests/e2e/src/clients/"]),
        "podman and buildah, which pull with the library of skopeo", &[TOOLS, BUILD, e2e!("test(/podman_gets|buildah/)")]),
    job("runners", Guards(&["cli/client/", "gateway/access/", "gateway/src/pull/", "gateway/src/status_line.rs", "docs/guides/ci-fleet.md", "docs/guides/builders.md", "docs/guides/gitlab-virtual-registry.md", "docs/guides/hardened-images.md", "docs/guides/shared-runners.md", "docs/reference/runners.md", "docs/running/monitoring.md", "tests/e2e/src/gitlab.rs", "tests/e2e/src/guides/", "tests/e2e/src/runners/"]),
        "Docker, Docker-in-Docker, containerd, podman, Buildx and a GitLab pipeline with unchanged image names", &[".ci/tools e2e docker docker-26 engines gitlab", BUILD, e2e!("test(/^runners::/)")]),
    job("renovate", Guards(&["gateway/src/pull/tag_list.rs", "docs/guides/other-tools.md", "tests/e2e/src/renovate.rs"]),
        "the documented configuration of Renovate", &[".ci/tools e2e renovate", BUILD, e2e!("test(/^renovate::/)")]),
    job("github-actions", Guards(&["gateway/src/", "docs/guides/prefix-and-mirror.md", "tests/e2e/src/guides/"]),
        "the documented GitHub workflow, run by act", &[".ci/tools e2e act", BUILD, e2e!("test(act_runs)")]),
    job("object-stores", Guards(&["Cargo.lock", "storage/", "cli/src/settings/storage", "tests/e2e/src/object_stores.rs", "tests/e2e/gcs_proxy.py"]),
        "the storage suite over S3, and emulators of the clouds", &[".ci/tools e2e emulators", BUILD, e2e!("test(/^object_stores::.*(emulated|minio|storage_suite)/)")]),
    job("certificates", Guards(&["Cargo.lock", "proto/https/", "gateway/upstream/", "tests/e2e/src/unusual_registries/", "tests/e2e/tls_server.py"]),
        "registries with unusual certificates and responses", &[TOOLS, BUILD, e2e!("test(/^unusual_registries::/) and not test(emulated)")]),
    job("clouds", Guards(&["Cargo.lock", "gateway/upstream/", "tests/e2e/src/unusual_registries/clouds.rs", "tests/e2e/clouds.py"]),
        "registries of clouds, whose passwords expire", &[".ci/tools e2e emulators", BUILD, e2e!("test(::clouds::)")]),
    job("gitea", Guards(&["gateway/upstream/", "gateway/access/src/authentication/identity_providers/", "gateway/ui/src/sign_in/", "cli/src/settings/oidc.rs", "docs/guides/single-sign-on.md", "tests/e2e/src/gitea.rs"]),
        "Gitea as an upstream and as a single sign-on provider", &[".ci/tools e2e gitea", BUILD, e2e!("test(/^gitea::/)")]),
    job("api", Guards(&["proto/src/", "proto/api/", "gateway/api-server/", "clients/python/", ".ci/api", ".ci/lib/"]),
        "the management API against its OpenAPI document, the Python client, and the reports of a large company", &[
        TOOLS,
        BUILD,
        ".ci/api \"$@\"",
        "cargo test --workspace --locked --test it -- --ignored large_company::",
    ]),
    job("provider", Guards(&["cli/terraform/", "cli/common/", "gateway/api-server/", "proto/api/", "proto/src/configuration/", "clients/terraform/", "docs/guides/terraform.md", "tests/e2e/src/provider/"]),
        "the Terraform provider", &[".ci/tools e2e terraform", BUILD, e2e!("test(/^provider::/)")]),
    job("package", Guards(&["deploy/debian/", "deploy/systemd/", "deploy/config/", "deploy/licences.sh", "deploy/rootfs.sh", "cli/src/", "docs/running/one-server.md", "docs/running/backup-and-upgrade.md", ".ci/package", ".ci/lib/"]),
        "the Debian package under systemd", &[BUILD, ".ci/package"]),
    job("image", Guards(&["deploy/Dockerfile", "deploy/worker.Dockerfile", "deploy/compose", "deploy/licences.sh", "deploy/rootfs.sh", "deploy/monitoring/", "cli/src/", "docs/running/containers.md", ".ci/image", ".ci/lib/"]),
        "the container image and the compose project", &[BUILD, ".ci/image"]),
    job("chart", Guards(&["deploy/helm/", "deploy/config/", "deploy/monitoring/", "deploy/rootfs.sh", "docs/running/helm.md", "docs/running/regions.md", "docs/guides/kubernetes-nodes.md", "docs/guides/builders.md", "docs/guides/provision-runners.md", "docs/guides/shared-runners.md", "cli/client/src/commands/client_config/", "cli/src/", ".ci/helm", ".ci/lib/"]),
        "the Helm chart, on a real Kubernetes", &[TOOLS, BUILD, ".ci/helm \"$@\""]),
    job("aws", Guards(&["deploy/terraform/", "deploy/debian/", "deploy/systemd/", "docs/running/aws.md", "cli/src/", ".ci/aws", ".ci/lib/"]),
        "the Terraform modules for AWS", &[BUILD, ".ci/aws \"$@\""]),
    job("load-balancers", Guards(&["docs/running/load-balancers.md", "docs/running/cluster.md", "gateway/base/src/http_server/", "tests/e2e/src/load_balancers.rs"]),
        "the documented HAProxy and nginx", &[TOOLS, BUILD, e2e!("test(/^load_balancers::/)")]),
    job("load-driver", Guards(&["cli/allocator/", "loadtest/", "docs/running/load-tests.md", "gateway/ui/assets/style.css", "tests/e2e/src/load_driver.rs", "tests/e2e/browser/"]),
        "the load driver, its scenarios and its report", &[TOOLS, BUILD, e2e!("test(/^load_driver::/)")]),
    job("screenshots", Guards(&["gateway/ui/", "loadtest/src/command/demo/", "tests/e2e/browser/", "tests/e2e/src/demo.rs", "tests/e2e/src/pictures.rs"]),
        "the script that takes the pictures, which go to target/pictures", &[
        TOOLS,
        BUILD,
        concat!(r#"ROADSTEAD_SCREENSHOTS="$TARGET/pictures" "#, e2e!("test(/^pictures::/)")),
    ]),
    job("monitoring", Guards(&["deploy/monitoring/", "docs/fixing/runbook.md", "gateway/api-server/src/v1/attention/", "gateway/base/src/metrics/", "gateway/records/", "gateway/src/pull/", "gateway/src/token_endpoint.rs", "tests/e2e/src/monitoring/"]),
        "the alerts and the dashboard, and which failures page someone", &[TOOLS, BUILD, e2e!("test(/^monitoring::|trials::paging::/)")]),
    job("schema", Guards(&["Cargo.lock", "proto/schema/", "proto/generate"]),
        "that the protobuf schema is compatible with each release, and its generated code current", &[
        ".ci/tools linters",
        r#"for frozen in tests/formats/*.binpb.gz; do buf breaking proto/schema --against "$frozen"; done"#,
        "cargo test --workspace --locked --bin roadstead-proto-generate",
    ]),
    job("dependencies", Guards(&["Cargo.lock", "Cargo.toml", "deny.toml"]),
        "licences, sources and bans of crates", &[".ci/tools linters", "cargo deny --workspace --locked check --hide-inclusion-graph licenses sources bans"]),
    job("macos", Guards(&["Cargo.lock", "Cargo.toml", ".ci/cross"]), "type-checks the workspace for Apple silicon", &[".ci/cross macos"]),
    job("real-registries-test", Guards(&[".ci/real-registries", ".ci/lib/", "cli/client/", "cli/src/", "gateway/cache/src/fetch/error.rs", "loadtest/synthetic-upstream/"]),
        "the job real-registries, against stand-ins", &[".ci/tools docker", BUILD, ".ci/real-registries-test"]),
    job("workflows", Guards(&[".github/"]), "the workflows, by actionlint", &[".ci/tools linters", "actionlint"]),

    job("long-simulation", Long, "50 seeds of each scenario", &[BUILD_RELEASE, r#""$TARGET/release/roadstead-sim" --seeds 0..50"#]),
    job("long-model", Long, "the model of the promises: 1,000 seeds simulated, and 60 with processes", &[
        TOOLS,
        BUILD_RELEASE,
        r#""$TARGET/release/roadstead-sim" --seeds 0..1000 --scenarios promises,defaults"#,
        long_e2e!("test(real_processes_keep)"),
    ]),
    job("long-faults", Long, "a blob of 2 GB, and half an hour of evictions", &[TOOLS, BUILD_RELEASE, long_e2e!("test(/^disks::/)")]),
    job("long-differential", Long, "direct pulls compared with pulls through Roadstead, for each fault with each profile", &[
        TOOLS,
        BUILD_RELEASE,
        long_e2e!("test(/^differential::/)"),
    ]),
    job("long-cluster", Long, "the trials with more clients, larger images and 200 kills", &[
        TOOLS,
        BUILD_RELEASE,
        concat!("ROADSTEAD_TEST_SEED=${ROADSTEAD_TEST_SEED:-$RANDOM} ", long_e2e!("test(/^cluster::trials::/)")),
        "ROADSTEAD_TEST_LONG=1 cargo test --workspace --locked --test it -- revoked_at_one_gateway",
    ]),
    job("long-upgrade", Long, "the upgrade from the last release, and the rollback", &[
        TOOLS,
        BUILD_RELEASE,
        BUILD_PREVIOUS,
        concat!(r#"ROADSTEAD_PREVIOUS_BIN="$TARGET/previous/target/release/roadstead" "#, long_e2e!("test(/^cluster::trials::upgrade::/)")),
    ]),
    job("long-release", Long, "publishes a release to local stand-ins, then installs and tries each artefact", &[BUILD, ".ci/release"]),
    job("long-year", Long, "800 days of a simulated wall clock", &[TOOLS, BUILD_RELEASE, long_e2e!("test(/^year::/)")]),
    job("long-pages", Long, "each page at three widths in both themes, and the full first load test", &[
        TOOLS,
        BUILD_RELEASE,
        long_e2e!("test(/^web_interface::|^pictures::|commands_of_the_page/)"),
    ]),
    job("long-clients", Long, "ten minutes of API requests, more Terraform histories, OpenTofu, all AWS trials", &[
        ".ci/tools e2e terraform",
        BUILD,
        ".ci/api 600",
        concat!("ROADSTEAD_TEST_LONG=1 ", e2e!("test(/^provider::/)"), " --profile long"),
        concat!("ROADSTEAD_TERRAFORM=tofu ", e2e!("test(/^provider::/)")),
        ".ci/aws long",
    ]),
    job("long-properties", Long, "10,000 cases of the properties of parsers, and 1,000 of those of the state machine", &[
        "PROPTEST_CASES=10000 cargo test --workspace --locked --lib --bin roadstead --no-fail-fast",
        "PROPTEST_CASES=1000 cargo test --workspace --locked --test state -- anonymous_pulls:: entries:: group_eviction:: objects:: replicas:: stories::",
    ]),
    job("long-export", Long, "the export of a million pulls from the audit log", &[
        // The allocator otherwise keeps freed memory, which would hide how much the export needs.
        "MIMALLOC_PURGE_DELAY=0 cargo test --workspace --locked --profile bench --test it -- --ignored --nocapture audit_export::",
    ]),
    job("long-benchmarks", Long, "the loss of a leader, and a garbage collection", &["cargo bench --workspace --locked --bench failover --bench collection"]),
    job("newest-docker", Long, "the tests of clients and runners with the newest release of Docker; needs the internet", &[
        ".ci/tools e2e docker docker-newest engines gitlab",
        BUILD,
        concat!(r#"ROADSTEAD_TEST_DOCKER="$TARGET/tools/docker-newest/bin" "#, e2e!("test(/^(clients|runners)::/) and not test(/on_docker_2/)")),
    ]),
    job("arm64", Long, "builds the program for arm64 Linux, and pulls an image through it under qemu", &[".ci/cross arm64"]),
    job("real-registries", Long, "pulls from the public registries, direct and through Roadstead, and the README with the newest Docker; needs the internet", &[
        ".ci/tools docker-newest",
        BUILD,
        ".ci/real-registries",
        r#"ROADSTEAD_TEST_DOCKER="$TARGET/tools/docker-newest/bin" .ci/real-registries-docker"#,
    ]),
    job("advisories", Long, "known vulnerabilities of crates; needs the internet", &[".ci/tools linters", "cargo deny --workspace --locked check advisories"]),

    job("e2e", Task, "the end-to-end tests whose names contain an argument", &[".ci/tools e2e terraform", BUILD, e2e!("not test(/^gitea::|^renovate::|^runners::|^year::|emulated|minio|act_runs|replace_each_other/)")]),
    job("bench", Task, "a benchmark by name: admission, scale, growth, fleet_week, latency, tiered, failover or collection", &[r#"cargo bench --workspace --locked --bench "$1" -- "${@:2}""#]),
    job("docker-pulls", Task, "`docker pull`, direct and cached; the arguments are those of loadtest/docker-pulls", &[".ci/tools e2e docker", "loadtest/docker-pulls \"$@\""]),
    job("first-pulls", Task, "first pulls over real TCP; the arguments are those of loadtest/first-pulls", &["loadtest/first-pulls \"$@\""]),
    job("compare", Task, "Roadstead against other caches; the arguments are those of loadtest/compare", &["loadtest/compare \"$@\""]),
    job("pictures", Task, "take the pictures in docs/images again", &[
        TOOLS,
        "source .ci/lib/tools.sh; dpkg --status fonts-inter &>/dev/null || install_packages fonts-inter",
        BUILD,
        concat!(r#"ROADSTEAD_SCREENSHOTS="$PWD/docs/images" "#, e2e!("test(/^pictures::/)")),
    ]),
    job("generate", Task, "the Rust code for proto/schema", &["cargo run --locked -p roadstead-proto-generate"]),
    job("freeze", Task, "record the fixtures of this release in tests/formats; the argument is its version, such as 0.2", &[
        ".ci/tools e2e linters",
        "cargo test --workspace --locked --test it -- --ignored record_the_fixture",
        r#"buf build proto/schema --exclude-source-info --output "tests/formats/$1.binpb.gz""#,
        RECORD_LOG,
    ]),
    job("record-log", Task, "add the raft logs of new state machine tests to tests/formats", &[RECORD_LOG]),
    job("golden", Task, "write the golden files and the generated pages again", &[
        "UPDATE_GOLDEN=1 cargo test --workspace --locked -- golden:: the_reference_pages_are_current",
        TOOLS,
        BUILD,
        concat!("UPDATE_GOLDEN=1 ", e2e!("test(/^metric_names::/)")),
    ]),
];

/// What the jobs themselves are built on. A change there requires all jobs that guard paths.
const COMMON_PATHS: &[&str] = &[
    "tests/kit/",
    "tests/xtask/",
    "tests/e2e/src/support/",
    "tests/e2e/test_bucket.rs",
    ".ci/tools",
    ".ci/lib/tools.sh",
    ".ci/lib/conda.sh",
    ".config/",
];

/// The jobs that guard one of these files.
pub fn required_by(files: &[&str]) -> Vec<&'static Job> {
    let is_changed = |path: &&str| files.iter().any(|file| file.starts_with(path));
    JOBS.iter()
        .filter(|job| matches!(job.tier, Guards(paths) if paths.iter().chain(COMMON_PATHS).any(is_changed)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_change_requires_the_jobs_that_guard_its_files() {
        let names = |files: &[&str]| required_by(files).iter().map(|job| job.name).collect::<Vec<_>>();
        assert_eq!(names(&["README.md"]), [""; 0]);
        assert_eq!(names(&["gateway/ui/src/lib.rs"]), ["screenshots"]);
        assert_eq!(names(&["proto/src/lib.rs"]), ["cluster", "model", "api"]);
        assert_eq!(names(&["deploy/helm/values.yaml", "deny.toml"]), ["chart", "dependencies"]);
    }

    #[test]
    fn every_source_file_of_the_programs_is_guarded() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut folders = Vec::from(["cli", "gateway", "loadtest", "node", "proto", "storage"].map(String::from));

        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(root.join(&folder)).unwrap().flatten() {
                let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
                if entry.path().is_dir() {
                    folders.push(path);
                } else if path.contains("/src/") {
                    assert!(!required_by(&[path.as_str()]).is_empty(), "add {path} to the paths of a job");
                }
            }
        }
    }

    #[test]
    fn every_guarded_path_exists() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for job in JOBS {
            let Guards(paths) = job.tier else { continue };
            for path in paths.iter().chain(COMMON_PATHS) {
                let (folder, beginning) = path.rsplit_once('/').unwrap_or(("", path));
                let mut entries = std::fs::read_dir(root.join(folder)).into_iter().flatten().flatten();
                assert!(
                    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(beginning)),
                    "{path} of {}",
                    job.name
                );
            }
        }
    }
}
