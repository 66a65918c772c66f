//! Copies this program into a directory with the layout of a Terraform file system mirror.

use std::env::consts::{ARCH, OS};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use anyhow::{Context as _, Result};
use roadstead_cli_common::exit::print;
use tempfile::NamedTempFile;

use crate::hcl::requirements;
use crate::{PROGRAM, SOURCE};

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) fn run(mirror: Option<PathBuf>) -> Result<()> {
    let of_user = || env::home_dir().map(|home| home.join(".terraform.d/plugins"));
    let mirror = mirror.or_else(of_user).context("there is no home directory; set HOME, or specify a directory")?;
    let directory = mirror.join(SOURCE).join(VERSION).join(platform());
    let path = directory.join(format!("{PROGRAM}_v{VERSION}"));
    copy_program(&directory, &path).with_context(|| format!("cannot install the provider as {}", path.display()))?;

    let next = "Add this to your Terraform code, and run `terraform init`:";
    Ok(print(&format_args!("Installed {}\n\n{next}\n\n{}", path.display(), requirements()))?)
}

/// Copies this executable to `path`. A symbolic link is not used, because Terraform records the hash of each provider
/// version. After an upgrade of `roadstead`, the linked file would no longer match that hash.
fn copy_program(directory: &Path, path: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    // The copy is written to a temporary file and renamed, because the previous copy may be running.
    let copy = NamedTempFile::new_in(directory)?;
    fs::copy(env::current_exe()?, &copy)?;
    copy.persist(path)?;
    Ok(())
}

/// The operating system and the processor, as Go names them.
fn platform() -> String {
    let system = if OS == "macos" { "darwin" } else { OS };
    let processor = match ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!("{system}_{processor}")
}
