//! The names of objects in the store. All paths are built and parsed in this file.
//!
//! Each line shows a path in the store, and what is stored there.
//!
//! ```text
//! sha256/<hex>.<token>        the content
//! sha256/<hex>.<token>.sums   its checksums, if it is larger than one chunk
//! audit/<day>/<kind>-<hour>/  segments of the audit log
//! audit-index/<day>/          indexes of the audit log, which can be rebuilt
//! backups/<time>/<n>[.last]   the parts of a backup of the metadata
//! uploads/<object>/<id>       buckets only: records of running multipart uploads
//! roadstead-store             the marker: identifies a Roadstead store and its layout version
//! roadstead-owner             the cluster and region that it belongs to
//! roadstead-probe             overwritten by every probe
//! roadstead-trials/<hex>/<n>  buckets only: written and removed by the capability probes of a start
//! .roadstead-lock             local directories only: locked by the process that uses the directory
//! ```

use std::fmt;
use std::str::FromStr;

use object_store::path::Path;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::day::Day;
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::{Algorithm, Digest, decode_hex};
use roadstead_proto::time::Timestamp;
use roadstead_proto::{time_format, value_text};

use crate::blob::PutPart;

pub(crate) const MARKER: &str = "roadstead-store";
pub(crate) const OWNER: &str = "roadstead-owner";
/// The object that each check of the store's availability overwrites.
pub(crate) const PROBE: &str = "roadstead-probe";
/// The folder for the test objects by which a starting gateway detects the capabilities of a bucket.
pub(crate) const PROBES: &str = "roadstead-trials";
/// The subfolder for the test objects of one start. `nonce` keeps simultaneous starts apart.
pub(crate) fn probes_folder(nonce: u64) -> Path {
    Path::from(format!("{PROBES}/{nonce:016x}"))
}
/// Longest file name of an audit log segment. File systems allow 255 bytes, and incomplete files have an additional
/// suffix.
const FILE_MAX: usize = 200;

const HOUR_MS: u64 = 3_600_000;

/// The kind of records in a file of the audit log. Changes are rare, so they are stored apart from pulls, and can be
/// found without listing or reading those.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SegmentKind {
    Pulls,
    Changes,
}

/// The folder for one kind of audit records of one hour (UTC), such as `2026-11-27/pulls-13`. An hour is short enough
/// to be listed quickly even if a hundred gateways each write a file a minute. Folders are ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentFolder {
    day: Day,
    hour: u64,
    kind: SegmentKind,
}

impl SegmentFolder {
    /// The folder for a record with the time `at`.
    pub fn of(kind: SegmentKind, at: Timestamp) -> Self {
        Self { day: Day::of(at), hour: at.0 / HOUR_MS % 24, kind }
    }

    /// Parses what `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (day, rest) = text.split_once('/')?;
        let (kind, hour) = match rest.split_once('-')? {
            ("pulls", hour) => (SegmentKind::Pulls, hour),
            ("changes", hour) => (SegmentKind::Changes, hour),
            _ => return None,
        };

        let folder = Self { day: day.parse().ok()?, hour: hour.parse().ok()?, kind };
        (folder.hour < 24 && folder.to_string() == text).then_some(folder)
    }

    pub fn day(self) -> Day {
        self.day
    }

    pub fn kind(self) -> SegmentKind {
        self.kind
    }

    /// The start of the hour (inclusive).
    pub fn start(self) -> Timestamp {
        Timestamp(self.day.start().0 + self.hour * HOUR_MS)
    }

    /// The end of the hour (exclusive).
    pub fn end(self) -> Timestamp {
        Timestamp(self.start().0 + HOUR_MS)
    }
}

impl fmt::Display for SegmentFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            SegmentKind::Pulls => "pulls",
            SegmentKind::Changes => "changes",
        };
        write!(f, "{}/{kind}-{:02}", self.day, self.hour)
    }
}

/// The name of a file of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentName {
    folder: SegmentFolder,
    file: String,
}

impl SegmentName {
    /// Returns `None` unless `file` consists of `[A-Za-z0-9._-]`, does not begin with a dot and has at most 200 bytes.
    pub fn new(folder: SegmentFolder, file: impl Into<String>) -> Option<Self> {
        let file = file.into();
        let is_plain = file.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        let is_valid = is_plain && (1..=FILE_MAX).contains(&file.len()) && !file.starts_with('.');
        is_valid.then_some(Self { folder, file })
    }

    pub fn folder(&self) -> SegmentFolder {
        self.folder
    }

    /// The file name, unique within its folder.
    pub fn file(&self) -> &str {
        &self.file
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.folder, self.file)
    }
}

/// The folder of all segments of the audit log.
pub(crate) const SEGMENTS: &str = "audit";

pub(crate) fn segment_day_path(day: Day) -> Path {
    Path::from(format!("{SEGMENTS}/{day}"))
}

pub(crate) fn segment_folder_path(folder: SegmentFolder) -> Path {
    Path::from(format!("{SEGMENTS}/{folder}"))
}

pub(crate) fn segment_path(name: &SegmentName) -> Path {
    Path::from(format!("{SEGMENTS}/{name}"))
}

fn within_segments(path: &Path) -> Option<&str> {
    path.as_ref().strip_prefix(SEGMENTS)?.strip_prefix('/')
}

/// Parses the day from a [`segment_day_path`].
pub(crate) fn parse_segment_day(path: &Path) -> Option<Day> {
    within_segments(path)?.parse().ok()
}

/// Parses the folder from a [`segment_folder_path`].
pub(crate) fn parse_segment_folder(path: &Path) -> Option<SegmentFolder> {
    SegmentFolder::parse(within_segments(path)?)
}

/// Parses the name from a [`segment_path`].
pub(crate) fn parse_segment(path: &Path) -> Option<SegmentName> {
    let (folder, file) = within_segments(path)?.rsplit_once('/')?;
    SegmentName::new(SegmentFolder::parse(folder)?, file)
}

/// The folder of all indexes of the audit log.
pub(crate) const AUDIT_INDEXES: &str = "audit-index";

/// The time that one index of the audit log covers: a day, or one of its hours (UTC). Spans are ordered by their start,
/// and a day comes before its hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexSpan {
    day: Day,
    hour: Option<u64>,
}

impl IndexSpan {
    pub fn of_day(day: Day) -> Self {
        Self { day, hour: None }
    }

    pub fn hours_of(day: Day) -> impl Iterator<Item = Self> {
        (0..24).map(move |hour| Self { day, hour: Some(hour) })
    }

    pub fn day(self) -> Day {
        self.day
    }

    pub fn is_day(self) -> bool {
        self.hour.is_none()
    }

    /// Inclusive.
    pub fn start(self) -> Timestamp {
        Timestamp(self.day.start().0 + self.hour.unwrap_or(0) * HOUR_MS)
    }

    /// Exclusive.
    pub fn end(self) -> Timestamp {
        Timestamp(self.day.start().0 + self.hour.map_or(24, |hour| hour + 1) * HOUR_MS)
    }
}

/// Identifies an index of the audit log, as in `2026-11-27/all-1795824900000` or `2026-11-27/13-1795788900000`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexName {
    pub span: IndexSpan,
    /// Tells apart the indexes that were built for the same span.
    pub build: u64,
}

impl fmt::Display for IndexName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { span: IndexSpan { day, hour }, build } = self;
        match hour {
            Some(hour) => write!(f, "{day}/{hour:02}-{build}"),
            None => write!(f, "{day}/all-{build}"),
        }
    }
}

/// The files of one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexPart {
    Seal,
    Blocks,
    Directory,
}

impl IndexPart {
    pub const ALL: [Self; 3] = [Self::Seal, Self::Blocks, Self::Directory];

    fn extension(self) -> &'static str {
        match self {
            Self::Seal => "seal",
            Self::Blocks => "blocks",
            Self::Directory => "directory",
        }
    }
}

pub(crate) fn index_day_path(day: Day) -> Path {
    Path::from(format!("{AUDIT_INDEXES}/{day}"))
}

pub(crate) fn index_path(name: IndexName, part: IndexPart) -> Path {
    Path::from(format!("{AUDIT_INDEXES}/{name}.{}", part.extension()))
}

/// Parses an [`index_path`].
pub(crate) fn parse_index(path: &Path) -> Option<(IndexName, IndexPart)> {
    let (day, file) = path.as_ref().strip_prefix(AUDIT_INDEXES)?.strip_prefix('/')?.split_once('/')?;
    let (hour, rest) = file.split_once('-')?;
    let (build, extension) = rest.split_once('.')?;

    let span = IndexSpan { day: day.parse().ok()?, hour: hour.parse().ok().filter(|hour| *hour < 24) };
    let name = IndexName { span, build: build.parse().ok()? };
    let part = IndexPart::ALL.into_iter().find(|part| part.extension() == extension)?;
    (index_path(name, part) == *path).then_some((name, part))
}

/// The folder of all backups.
pub(crate) const BACKUPS: &str = "backups";

/// Identifies a backup by the second in which it began, in UTC, and by its kind: `2027-01-15T080000Z` for a scheduled
/// backup, or `2027-01-15T080000Z-manual`. Names are ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackupName {
    time: Timestamp,
    kind: BackupKind,
}

/// Why a backup was written. Each kind is retained separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BackupKind {
    Scheduled,
    /// An admin requested it.
    Manual,
    /// A decision on a digest, such as a recall, was made or undone.
    Recall,
    /// A token was revoked or rotated, or another change may have removed access or trust.
    Revocation,
}

/// One object of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupPart {
    pub backup: BackupName,
    /// The position of this part in its backup, starting at 0.
    pub number: u32,
    pub is_last: bool,
}

impl BackupKind {
    const ALL: [Self; 4] = [Self::Scheduled, Self::Manual, Self::Recall, Self::Revocation];

    fn suffix(self) -> &'static str {
        match self {
            Self::Scheduled => "",
            Self::Manual => "-manual",
            Self::Recall => "-recall",
            Self::Revocation => "-revocation",
        }
    }
}

impl BackupName {
    pub fn new(time: Timestamp, kind: BackupKind) -> Self {
        Self { time: Timestamp(time.0 / 1000 * 1000), kind }
    }

    pub fn time(self) -> Timestamp {
        self.time
    }

    pub fn kind(self) -> BackupKind {
        self.kind
    }

    fn parse(text: &str) -> Option<Self> {
        let (time, suffix) = text.split_at(text.find('Z')? + 1);
        let kind = BackupKind::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;

        // Only the spelling that is stored names a backup.
        let name = Self::new(value_text::time(time)?, kind);
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", time_format::rfc3339(self.time).replace(':', ""), self.kind.suffix())
    }
}

impl FromStr for BackupName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or("expected a backup name, such as 2027-01-15T080000Z or 2027-01-15T080000Z-manual")
    }
}

/// Writes the path of the part's object in the store.
impl fmt::Display for BackupPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.is_last { ".last" } else { "" };
        write!(f, "{BACKUPS}/{}/{}{suffix}", self.backup, self.number)
    }
}

pub(crate) fn parse_backup_part(path: &Path) -> Option<BackupPart> {
    let (backup, file) = path.as_ref().strip_prefix(BACKUPS)?.strip_prefix('/')?.split_once('/')?;
    let last = file.strip_suffix(".last");
    let part = BackupPart {
        backup: backup.parse().ok()?,
        number: last.unwrap_or(file).parse().ok()?,
        is_last: last.is_some(),
    };
    (part.to_string() == path.as_ref()).then_some(part)
}

/// The folder that records the ids of running multipart uploads, one file for each.
pub(crate) const UPLOADS: &str = "uploads";

/// The path of the file that records a running multipart upload. The path includes a hash of the upload's id, because
/// one key can have two uploads: a new one, and an old one whose abort failed.
pub(crate) fn upload_path(key: &ObjectKey, id: &str) -> Path {
    let id = Digest::sha256(id.as_bytes()).hex();
    Path::from(format!("{UPLOADS}/{}/{}", object_path(key), &id[..16]))
}

/// Parses the key of the object from an [`upload_path`].
pub(crate) fn parse_upload(path: &Path) -> Option<ObjectKey> {
    let (object, _) = path.as_ref().strip_prefix(UPLOADS)?.strip_prefix('/')?.rsplit_once('/')?;
    match parse(&Path::from(object))? {
        (key, PutPart::Object) => Some(key),
        (_, PutPart::Checksums) => None,
    }
}

/// The lock file of a local directory. It is locked by `flock`; the existence of the file means nothing.
pub(crate) const LOCK: &str = ".roadstead-lock";
/// The supported digest algorithms. The store has one folder of objects for each.
pub(crate) const ALGORITHMS: [Algorithm; 2] = [Algorithm::Sha256, Algorithm::Sha512];

const CHECKSUMS_SUFFIX: &str = ".sums";

/// The path of the object's content.
pub(crate) fn object_path(key: &ObjectKey) -> Path {
    Path::from(format!("{}/{}", folder(key.digest.algorithm()), file_name(key)))
}

pub(crate) fn checksums_path(key: &ObjectKey) -> Path {
    Path::from(format!("{}/{}{CHECKSUMS_SUFFIX}", folder(key.digest.algorithm()), file_name(key)))
}

pub(crate) fn folder(algorithm: Algorithm) -> &'static str {
    algorithm.name()
}

/// The common prefix of the file names of all objects of `digest`.
pub(crate) fn file_prefix(digest: &Digest) -> String {
    format!("{}.", digest.hex())
}

fn file_name(key: &ObjectKey) -> String {
    format!("{}{}", file_prefix(&key.digest), key.token)
}

/// Parses a path. Returns `None` for paths that this crate does not write.
pub(crate) fn parse(path: &Path) -> Option<(ObjectKey, PutPart)> {
    let (folder_name, file) = path.as_ref().split_once('/')?;
    let algorithm = ALGORITHMS.into_iter().find(|algorithm| folder(*algorithm) == folder_name)?;
    parse_file(algorithm, file)
}

/// Parses a file name within an algorithm's folder.
pub(crate) fn parse_file(algorithm: Algorithm, file: &str) -> Option<(ObjectKey, PutPart)> {
    let (name, part) = match checksums_of(file) {
        Some(name) => (name, PutPart::Checksums),
        None => (file, PutPart::Object),
    };
    let (hex, token) = name.split_once('.')?;
    let digest = Digest::from_hash(algorithm, &decode_hex(hex)?)?;
    let number: u64 = token.parse().ok()?;
    // Numbers such as `+1` or `01` are rejected although they parse, so that each key has exactly one file name.
    (number.to_string() == token).then_some((ObjectKey { digest, token: FencingToken(number) }, part))
}

/// Strips the suffix of a checksums file. Returns the name of the object.
pub(crate) fn checksums_of(file: &str) -> Option<&str> {
    file.strip_suffix(CHECKSUMS_SUFFIX)
}

/// Returns the name that a temporary file `<name>#<digits>` gets when it is committed. `None` for any other file name.
pub(crate) fn target_of_temp_file(file: &str) -> Option<&str> {
    let (name, number) = file.rsplit_once('#')?;
    (!number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())).then_some(name)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::*;
    use proptest::prelude::*;

    fn key(seed: &[u8], algorithm: Algorithm, token: u64) -> ObjectKey {
        ObjectKey { digest: Digest::of(algorithm, seed), token: FencingToken(token) }
    }

    fn paths_of(key: &ObjectKey, part: PutPart) -> Vec<Path> {
        match part {
            PutPart::Object => vec![object_path(key)],
            PutPart::Checksums => vec![checksums_path(key)],
        }
    }

    #[test]
    fn paths_are_pinned() {
        let key = key(b"", Algorithm::Sha256, 42);
        let hex = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(object_path(&key).as_ref(), format!("sha256/{hex}.42"));
        assert_eq!(checksums_path(&key).as_ref(), format!("sha256/{hex}.42.sums"));
        let backup = BackupName::new(Timestamp(1_800_000_000_999), BackupKind::Scheduled);
        let part = BackupPart { backup, number: 3, is_last: true };
        assert_eq!(parse_backup_part(&"backups/2027-01-15T080000Z/3.last".into()), Some(part));
        assert_eq!(upload_path(&key, "abc").as_ref(), format!("uploads/sha256/{hex}.42/ba7816bf8f01cfea"));
    }

    #[test]
    fn names_that_are_never_written_are_rejected() {
        let hex = Digest::sha256(b"").hex();

        for name in [
            MARKER.to_owned(),
            PROBE.to_owned(),
            format!("sha256/{hex}"),
            format!("sha256/{hex}."),
            format!("sha256/{hex}.01"),
            format!("sha256/{hex}.+1"),
            format!("sha256/{hex}.-1"),
            format!("sha256/{hex}.1.sums.sums"),
            format!("sha256/{hex}.1.crc.sums"),
            format!("sha256/{hex}.1.txt"),
            format!("sha256/{hex}.18446744073709551616"),
            format!("sha256/{}.1", hex.to_uppercase()),
            format!("sha512/{hex}.1"),
            format!("sha256/sub/{hex}.1"),
            format!("md5/{hex}.1"),
        ] {
            assert_eq!(parse(&Path::from(name.clone())), None, "{name}");
        }
    }

    #[test]
    fn an_index_has_exactly_one_path() {
        let day = Day(20_784);
        for span in IndexSpan::hours_of(day).chain([IndexSpan::of_day(day)]) {
            let name = IndexName { span, build: 7 };
            assert_eq!(parse_index(&index_path(name, IndexPart::Seal)), Some((name, IndexPart::Seal)));
        }

        assert!(parse_index(&"audit-index/2026-11-27/09-7.blocks".into()).is_some());
        for file in ["9-7.blocks", "24-7.blocks", "any-7.blocks", "all-07.blocks", "all-7.txt", "all-7"] {
            assert_eq!(parse_index(&format!("audit-index/2026-11-27/{file}").into()), None, "{file}");
        }
    }

    #[test]
    fn names_of_temp_files_are_recognised() {
        assert_eq!(target_of_temp_file("abc.1#1"), Some("abc.1"));
        assert_eq!(target_of_temp_file("abc.1#17"), Some("abc.1"));
        for name in ["abc.1", "abc.1#", "abc.1#x", "abc#1.1"] {
            assert_eq!(target_of_temp_file(name), None, "{name}");
        }
    }

    proptest! {
        #[test]
        fn parsing_reverses_formatting(seed: Vec<u8>, long: bool, token: u64) {
            let algorithm = if long { Algorithm::Sha512 } else { Algorithm::Sha256 };
            let key = key(&seed, algorithm, token);
            prop_assert_eq!(parse(&object_path(&key)), Some((key, PutPart::Object)));
            prop_assert_eq!(parse(&checksums_path(&key)), Some((key, PutPart::Checksums)));
            prop_assert_eq!(parse_upload(&upload_path(&key, "id")), Some(key));
            prop_assert_eq!(parse(&upload_path(&key, "id")), None, "listings of objects skip it");
            let path = object_path(&key);
            let file = path.filename().unwrap();
            prop_assert!(file.starts_with(&file_prefix(&key.digest)));
            prop_assert_eq!(parse_file(algorithm, file), Some((key, PutPart::Object)));
        }

        /// A changed name belongs to another object or to none, never to the same one.
        #[test]
        fn a_changed_name_is_not_the_same_object(
            token: u64,
            at: prop::sample::Index,
            inserted in "[0-9a-fA-F.+/#x]{0,2}|/\\.\\./",
            removed in 0_usize..2,
            checksums: bool,
        ) {
            let key = key(b"x", Algorithm::Sha256, token);
            let name = if checksums { checksums_path(&key) } else { object_path(&key) }.to_string();
            let at = at.index(name.len());
            let changed = format!("{}{inserted}{}", &name[..at], &name[at + removed..]);
            if changed == name {
                return Ok(());
            }

            // `Path` normalises some names itself. Those are not tested here.
            let Ok(path) = Path::parse(&changed) else { return Ok(()) };
            if let Some((found, part)) = parse(&path) {
                prop_assert!(paths_of(&found, part).contains(&path));
                prop_assert!(path.as_ref() == name || found != key || (part == PutPart::Checksums) != checksums, "{}", changed);
            }
        }

        #[test]
        fn never_panics_and_is_injective(name in "[a-z0-9.+#/-]{0,90}") {
            let path = Path::from(name);
            if let Some((key, part)) = parse(&path) {
                prop_assert!(paths_of(&key, part).contains(&path));
            }
        }
    }
}
