//! Checks the module layers: a file may only depend on its own folder and on lower levels.

use std::path::{Path, PathBuf};

/// The modules of `src/`, from the bottom. Modules on the same level must not depend on each other, except for those in
/// `ALLOWED`.
const LEVELS: &[&[&str]] = &[
    &["load", "expiry", "cache_status", "client_address", "concurrency", "hashing", "log_limit", "loop_detection"],
    &["buffers", "steps", "trace_export"],
    &[
        "config",
        "metrics",
        "telemetry",
        "seal",
        "secret_parts",
        "manifest",
        "namespace",
        "content_headers",
        "single_flight",
        "cache",
        "address",
        "jose",
        "body",
        "iso8601",
    ],
    &["meta", "remembered", "clock", "traffic"],
    &["upstream", "metadata_cache", "startup_tasks"],
    &["auth", "known_repositories"],
    &["usage", "audit", "stored_objects"],
    &["cluster_failures"],
    &["fleet", "credential_alerts", "expiry_watch", "refused_sign_ins", "api"],
    &["lease"],
    &["policy", "clock_check"],
    &["fetch", "cleanup", "sweep"],
    &["resolve"],
    &["warm_up"],
    &["listing", "space", "shared_content", "story", "warm_up_schedule", "adoption"],
    &["server"],
    &["pull", "token_endpoint", "manage", "health"],
    &["app"],
    &["lib"],
];

/// The metadata cache stores answers of upstreams.
const ALLOWED: &[(&str, &str)] = &[("metadata_cache", "upstream")];

fn level(module: &str) -> usize {
    LEVELS.iter().position(|level| level.contains(&module)).unwrap_or_else(|| panic!("`{module}` has no level"))
}

fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files(&path, found) } else { found.push(path) }
    }
}

#[test]
fn modules_depend_on_lower_levels_only() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = Vec::new();
    files(&source, &mut found);
    assert!(found.len() > 20);
    for file in found {
        let relative = file.strip_prefix(&source).unwrap();
        let module =
            relative.iter().next().unwrap().to_str().unwrap().trim_end_matches(".rs").trim_end_matches("_tests");
        let text = std::fs::read_to_string(&file).unwrap();
        // Comments may point upwards.
        let text: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        for used in text.match_indices("crate::").map(|(at, _)| &text[at + 7..]) {
            let used: String =
                used.chars().take_while(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || *c == '_').collect();
            let down = used == module || level(&used) < level(module) || ALLOWED.contains(&(module, &used));
            assert!(down, "{} looks up at {used}", relative.display());
        }
    }
}

#[test]
fn log_lines_name_upstreams_and_registries_by_their_labels() {
    let mut found = Vec::new();
    files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &mut found);
    for file in found {
        let text = std::fs::read_to_string(&file).unwrap();
        for field in ["upstream = %", "registry = %"] {
            let mut values = text.split(field).skip(1).filter_map(|rest| rest.split(',').next());
            assert!(values.all(|value| value.ends_with("label")), "`{field}` in {}", file.display());
        }
    }
}

#[test]
fn the_gateway_does_not_depend_on_raft() {
    let manifest = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml")).unwrap();
    for name in ["openraft", "redb", "roadstead-node"] {
        assert!(!manifest.contains(name), "{name}");
    }
}
