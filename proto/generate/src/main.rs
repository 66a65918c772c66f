//! Generates `proto/generated` from `proto/schema`. The code is checked in, so that a build needs no protobuf compiler.

use std::error::Error;
use std::path::{Path, PathBuf};

const SCHEMA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../schema");
const GENERATED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../generated");

fn main() -> Result<(), Box<dyn Error>> {
    generate(Path::new(GENERATED))
}

fn generate(into: &Path) -> Result<(), Box<dyn Error>> {
    let mut files = Vec::new();
    collect_proto_files(Path::new(SCHEMA), &mut files)?;
    files.sort();
    let descriptors = protox::compile(files, [SCHEMA])?;

    // The old files are deleted first, so that none remains for a protobuf package that was removed.
    for file in std::fs::read_dir(into)? {
        std::fs::remove_file(file?.path())?;
    }

    // The `bytes` fields of the messages listed below become `Bytes` instead of `Vec<u8>`, so that blob and snapshot
    // data is not copied out of the receive buffer.
    let mut config = prost_build::Config::new();
    config.bytes([".roadstead.peer.v1", ".roadstead.raft.v1.SnapshotPiece"]);

    tonic_prost_build::configure().out_dir(into).compile_fds_with_config(descriptors, config)?;
    Ok(())
}

fn collect_proto_files(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_proto_files(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;

    use super::*;

    fn contents(folder: &Path) -> BTreeMap<std::ffi::OsString, String> {
        let files = fs::read_dir(folder).unwrap().map(Result::unwrap);
        files.map(|file| (file.file_name(), fs::read_to_string(file.path()).unwrap())).collect()
    }

    #[test]
    fn the_generated_code_is_current() {
        let folder = tempfile::tempdir().unwrap();
        generate(folder.path()).unwrap();
        let is_current = contents(folder.path()) == contents(Path::new(GENERATED));
        assert!(is_current, "the generated code is not current: run `cargo run -p roadstead-proto-generate`");
    }
}
