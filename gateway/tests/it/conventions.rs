//! Rules for the source tree that the compiler does not check.

use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};

const GATEWAY: &str = env!("CARGO_MANIFEST_DIR");

/// A folder and everything below it.
fn tree(path: PathBuf) -> Vec<PathBuf> {
    let entries = read_dir(&path).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(tree).chain([path]).collect()
}

fn is_source(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "rs")
}

#[test]
fn log_lines_name_upstreams_and_registries_by_their_labels() {
    for file in tree(GATEWAY.into()).into_iter().filter(|file| is_source(file) && !file.ends_with("conventions.rs")) {
        let text = read_to_string(&file).unwrap();
        for field in ["upstream = %", "registry = %"] {
            let mut values = text.split(field).skip(1).filter_map(|rest| rest.split(',').next());
            assert!(values.all(|value| value.ends_with("label")), "`{field}` in {}", file.display());
        }
    }
}

#[test]
fn no_crate_of_the_gateway_depends_on_raft_or_its_storage() {
    for file in tree(GATEWAY.into()).into_iter().filter(|file| file.ends_with("Cargo.toml")) {
        let manifest = read_to_string(&file).unwrap();
        let dependencies = manifest.split("[dev-dependencies]").next().unwrap();
        for name in ["openraft", "redb", "roadstead-node"] {
            assert!(!dependencies.contains(name), "{name} in {}", file.display());
        }

        // The API tries out the steps of a transaction on a draft in its own memory.
        let may_use_state_machine = file.ends_with("api-server/Cargo.toml");
        assert!(may_use_state_machine || !dependencies.contains("roadstead-state"), "{}", file.display());
    }
}

/// The source files below a folder of the repository that contain `text`.
fn sources_containing(folder: &str, text: &str) -> Vec<PathBuf> {
    let folder = Path::new(GATEWAY).join("..").join(folder);
    assert!(folder.is_dir(), "{} does not exist", folder.display());

    let sources = tree(folder).into_iter().filter(|file| is_source(file));
    sources.filter(|file| read_to_string(file).unwrap().contains(text)).collect()
}

#[test]
fn our_clients_do_not_use_the_gitlab_compatible_api() {
    for client in ["cli/src", "cli/client", "cli/common", "cli/terraform", "gateway/ui", "loadtest/src"] {
        for text in ["v4::", "v4/groups", "v4/virtual_registries"] {
            let files = sources_containing(client, text);
            assert!(files.is_empty(), "use `/api/v1` instead of `{text}` in {files:?}");
        }
    }
}

#[test]
fn the_two_apis_share_code_only_through_operations() {
    for (module, text) in [("v1", "v4::"), ("v4", "v1::"), ("operations", "v1::"), ("operations", "v4::")] {
        let files = sources_containing(&format!("gateway/api-server/src/{module}"), text);
        assert!(files.is_empty(), "`{text}` in {files:?}");
    }
}
