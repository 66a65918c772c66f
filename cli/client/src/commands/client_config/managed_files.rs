//! Brings a set of files to a desired state. It replaces and removes only files that this command has written, unless a
//! file is declared as an edit of someone else's.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use roadstead_proto::text_file;
use serde::Serialize;

use crate::error::Result;
use crate::runtimes::if_exists;

/// The text by which a managed file is recognised. It is in the file's first two lines.
pub(super) const MARKER: &str = "Written by `roadstead client-config install`. Changes will be overwritten.";

const OWNER_ONLY: u32 = 0o600;
const WORLD_READABLE: u32 = 0o644;
const WORLD_EXECUTABLE: u32 = 0o755;

/// A file as it should be.
pub(super) struct ManagedFile {
    path: PathBuf,
    content: String,
    mode: u32,
    is_in_home: bool,
    is_for_one_host: bool,
    is_edit: bool,
}

impl ManagedFile {
    /// A file in a format that ignores a leading line with `#`, such as TOML or PEM.
    pub(super) fn commented(path: PathBuf, body: &str) -> Self {
        Self::verbatim(path, format!("# {MARKER}\n{body}"))
    }

    /// A file whose content already has the [`MARKER`].
    pub(super) fn verbatim(path: PathBuf, content: String) -> Self {
        Self { path, content, mode: WORLD_READABLE, is_in_home: false, is_for_one_host: false, is_edit: false }
    }

    /// Someone else's file with new content, which was derived from its current one. It keeps its permissions.
    pub(super) fn edited(path: PathBuf, content: String) -> io::Result<Self> {
        let mode = fs::metadata(&path)?.permissions().mode() & 0o777;
        Ok(Self { mode, is_edit: true, ..Self::verbatim(path, content) })
    }

    /// Makes the file readable only by its owner.
    pub(super) fn secret(self) -> Self {
        Self { mode: OWNER_ONLY, ..self }
    }

    pub(super) fn executable(self) -> Self {
        Self { mode: WORLD_EXECUTABLE, ..self }
    }

    /// Lets the umask decide about new folders, because no other user needs them.
    pub(super) fn in_home(self) -> Self {
        Self { is_in_home: true, ..self }
    }

    /// Marks a file that is not needed once its host is excluded.
    pub(super) fn for_one_host(self) -> Self {
        Self { is_for_one_host: true, ..self }
    }

    /// Replaces the file atomically, because clients read it for every pull. It is never readable by others before it
    /// has its final mode.
    fn write(&self) -> io::Result<()> {
        let folder = self.path.parent().unwrap_or(Path::new("."));
        if self.is_in_home {
            fs::create_dir_all(folder)?;
        } else {
            create_public_folders(folder)?;
        }

        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(self.content.as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(self.mode))?;
        file.as_file().sync_all()?;
        file.persist(&self.path)?;
        Ok(())
    }
}

/// Creates folders that all users can list, whatever the umask is. The `docker` command lists a host's folder as the
/// job's user, and fails if it may not.
pub(super) fn create_public_folders(folder: &Path) -> io::Result<()> {
    let missing: Vec<_> = folder.ancestors().take_while(|path| *path != Path::new("") && !path.exists()).collect();
    for folder in missing.into_iter().rev() {
        fs::create_dir(folder)?;
        fs::set_permissions(folder, Permissions::from_mode(WORLD_EXECUTABLE))?;
    }
    Ok(())
}

/// What is at a path now.
enum Existing {
    Nothing,
    Managed { content: String, mode: u32 },
    Foreign,
}

impl Existing {
    fn at(path: &Path) -> io::Result<Self> {
        let Some(metadata) = if_exists(path, fs::symlink_metadata(path))? else { return Ok(Self::Nothing) };
        if !metadata.is_file() {
            return Ok(Self::Foreign);
        }

        let content = match if_exists(path, text_file::COMMENTED.open(path)) {
            Ok(Some(content)) => content,
            Ok(None) => return Ok(Self::Nothing),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(Self::Foreign),
            Err(error) => return Err(error),
        };
        if !content.lines().take(2).any(|line| line.contains(MARKER)) {
            return Ok(Self::Foreign);
        }
        Ok(Self::Managed { content, mode: metadata.permissions().mode() & 0o777 })
    }
}

/// Whether this command has written the file at `path`.
pub(super) fn is_managed(path: &Path) -> bool {
    matches!(Existing::at(path), Ok(Existing::Managed { .. }))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Create,
    Update,
    Remove,
    Keep,
}

#[derive(Serialize)]
struct Change {
    action: Action,
    path: PathBuf,
    #[serde(skip)]
    file: Option<ManagedFile>,
}

/// The changes that bring the files to their desired state, in the order in which they are made.
#[derive(Default, Serialize)]
pub(super) struct FilePlan(Vec<Change>);

impl FilePlan {
    /// Plans to write `desired`, and to remove the managed files among `candidates` that are no longer desired.
    ///
    /// # Errors
    /// If a desired file exists but was written by someone else, if a link leads a file out of `root`, or if a file cannot
    /// be read.
    pub(super) fn new(root: &Path, desired: Vec<ManagedFile>, candidates: Vec<PathBuf>) -> Result<Self> {
        let inspect = |path: &Path| Existing::at(path).context("cannot read the client's configuration");
        let mut changes = Vec::new();
        let mut foreign = Vec::new();
        for file in desired {
            let action = match inspect(&file.path)? {
                Existing::Nothing => Action::Create,
                Existing::Managed { content, mode } if content == file.content && mode == file.mode => Action::Keep,
                Existing::Managed { .. } => Action::Update,
                Existing::Foreign if file.is_edit => Action::Update,
                Existing::Foreign => {
                    foreign.push(file);
                    continue;
                }
            };
            changes.push(Change { action, path: file.path.clone(), file: Some(file) });
        }
        if !foreign.is_empty() {
            let paths: Vec<_> = foreign.iter().map(|file| file.path.display().to_string()).collect();
            let can_exclude = foreign.iter().all(|file| file.is_for_one_host);
            bail!(
                "nothing was changed, because this command did not write {}. Move these files elsewhere, {}",
                paths.join(", "),
                if can_exclude { "or skip their hosts with `install --exclude`" } else { "and run the command again" }
            );
        }

        for path in candidates {
            let is_desired = changes.iter().any(|change| change.path == path);
            if !is_desired && matches!(inspect(&path)?, Existing::Managed { .. }) {
                changes.push(Change { action: Action::Remove, path, file: None });
            }
        }

        for change in &changes {
            ensure_within(root, &change.path)?;
        }
        Ok(Self(changes))
    }

    pub(super) fn joined(plans: Vec<Self>) -> Self {
        Self(plans.into_iter().flat_map(|plan| plan.0).collect())
    }

    pub(super) fn apply(&self) -> Result<()> {
        for Change { action, path, file } in &self.0 {
            let result = match (action, file) {
                (Action::Keep, _) => Ok(()),
                (_, Some(file)) => file.write(),
                (_, None) => remove_with_empty_folder(path),
            };
            result.with_context(|| {
                format!("cannot change {}; fix the cause (you may need sudo) and run the command again", path.display())
            })?;
        }
        Ok(())
    }

    /// One line for each file that changes.
    pub(super) fn describe(&self, is_dry_run: bool) -> String {
        let mut text = String::new();
        for Change { action, path, .. } in &self.0 {
            let (planned, done) = match action {
                Action::Create => ("Would create", "Created"),
                Action::Update => ("Would update", "Updated"),
                Action::Remove => ("Would remove", "Removed"),
                Action::Keep => continue,
            };
            text += &format!("{} {}\n", if is_dry_run { planned } else { done }, path.display());
        }

        if text.is_empty() { "No files need to change.\n".to_owned() } else { text }
    }
}

/// Fails if a link leads `path` out of `root`. In a machine image, an absolute link points to the build machine. A link
/// whose target is missing counts too, because writing could create that target.
pub(super) fn ensure_within(root: &Path, path: &Path) -> Result<()> {
    let Ok(real_root) = root.canonicalize() else { return Ok(()) };
    if real_root == Path::new("/") || !path.starts_with(root) {
        return Ok(());
    }

    let existing = path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok()).unwrap_or(root);
    if !existing.canonicalize().is_ok_and(|real| real.starts_with(&real_root)) {
        bail!("nothing was changed: a link leads {} out of {}, or to nothing", path.display(), root.display());
    }
    Ok(())
}

fn remove_with_empty_folder(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;

    // As long as a host's folder exists, clients do not apply `_default` to it. This fails if it has other files.
    // `certs.d` itself stays, because a pod that mounts it would no longer start.
    if let Some(folder) = path.parent().filter(|folder| !folder.ends_with("certs.d")) {
        drop(fs::remove_dir(folder));
    }
    Ok(())
}
