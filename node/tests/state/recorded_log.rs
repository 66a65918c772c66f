//! No command changes its effect unnoticed. During a rolling upgrade, nodes of two versions apply the same raft log,
//! and they would silently diverge if one of them wrote other rows.
//!
//! The files `tests/formats/commands*.log.gz` hold the logs that the other tests of this suite once produced, with the
//! rows that each entry changed. The recordings do not follow those tests when they are edited.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{env, fs, process, thread};

use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use prost::Message;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::Proposal;
use roadstead_proto::wire::Record;
use roadstead_state::apply;
use roadstead_state::rows::{MemoryRows, RawRow, Rows, RowsError, RowsMut};
use roadstead_state::table::TableId;

const FORMATS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/formats");
/// The file for the logs that this version adds. Those of earlier releases never change.
const OWN_RECORDING: &str =
    concat!("commands-", env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"), ".log.gz");
const COMMAND_SCHEMA: &str = include_str!("../../../proto/schema/roadstead/meta/v1/command.proto");

/// Names the directory in which the tests leave their logs. Only the recorder sets it.
const CAPTURE_VARIABLE: &str = "ROADSTEAD_CAPTURE_LOGS";
static CAPTURE_DIRECTORY: LazyLock<Option<PathBuf>> = LazyLock::new(|| env::var_os(CAPTURE_VARIABLE).map(Into::into));

/// Tests with more logs are property tests, whose input is random.
const LOGS_PER_TEST_MAX: usize = 8;
/// Tests whose logs and rows take more bytes are left out, so that the recording stays small.
const TEST_BYTES_MAX: usize = 64 << 10;

const ADVICE: &str = "\
Nodes of two versions would diverge if they applied this log. If the change is not intended, restore the old effect. \
Otherwise, see \"The recorded log\" in tests/formats/README.md.";

#[derive(Clone, PartialEq, Message)]
struct Recording {
    #[prost(message, repeated, tag = "1")]
    logs: Vec<Log>,
}

/// A raft log that begins with empty tables.
#[derive(Clone, PartialEq, Message)]
struct Log {
    /// The test that produced it.
    #[prost(string, tag = "1")]
    test: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(bytes = "vec", tag = "2")]
    proposal: Vec<u8>,
    #[prost(bool, tag = "3")]
    is_refused: bool,
    #[prost(message, repeated, tag = "4")]
    changes: Vec<RowChange>,
}

#[derive(Clone, PartialEq, Message)]
struct RowChange {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(bytes = "vec", tag = "2")]
    key: Vec<u8>,
    /// `None` if the row was deleted.
    #[prost(bytes = "vec", optional, tag = "3")]
    value: Option<Vec<u8>>,
}

/// Collects the proposals of a test while the recorder runs the suite, and does nothing otherwise.
#[derive(Debug, Default)]
pub(crate) struct Capture(Vec<Entry>);

impl Capture {
    pub(crate) fn add(&mut self, proposal: &Proposal, revision: Revision) {
        if CAPTURE_DIRECTORY.is_some() {
            self.0.push(Entry { revision: revision.0, proposal: proposal.encode(), ..Entry::default() });
        }
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let Some(directory) = CAPTURE_DIRECTORY.as_ref().filter(|_| !self.0.is_empty()) else { return };
        // The test harness names each thread after its test.
        let test = thread::current().name().unwrap().to_owned();
        let mut file = fs::File::options().create(true).append(true).open(directory.join(&test)).unwrap();

        // Protobuf messages that follow each other are read as one, with all their logs.
        let recording = Recording { logs: vec![Log { test, entries: std::mem::take(&mut self.0) }] };
        file.write_all(&recording.encode_to_vec()).unwrap();
    }
}

/// Rows that remember what the current entry has overwritten.
#[derive(Default)]
struct Replica {
    rows: MemoryRows,
    overwritten: BTreeMap<(TableId, Vec<u8>), Option<Vec<u8>>>,
}

impl Replica {
    /// Applies the proposal of an entry, and returns the entry with the effect that it has in this version.
    fn apply(&mut self, entry: &Entry) -> Entry {
        let applied = apply(self, &entry.decoded(), Revision(entry.revision)).unwrap();

        let mut changes = Vec::new();
        for ((table, key), before) in std::mem::take(&mut self.overwritten) {
            let value = self.rows.get(table, &key).unwrap();
            if value != before {
                changes.push(RowChange { table: table.id().into(), key, value });
            }
        }
        Entry { is_refused: applied.outcome.is_err(), changes, ..entry.clone() }
    }

    fn remember(&mut self, table: TableId, key: &[u8]) -> Result<(), RowsError> {
        let before = self.rows.get(table, key)?;
        self.overwritten.entry((table, key.to_vec())).or_insert(before);
        Ok(())
    }
}

impl Rows for Replica {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.rows.get(table, key)
    }

    fn scan(
        &self,
        table: TableId,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<RawRow>, RowsError> {
        self.rows.scan(table, prefix, after, limit)
    }
}

impl RowsMut for Replica {
    fn put(&mut self, table: TableId, key: &[u8], value: &[u8]) -> Result<(), RowsError> {
        self.remember(table, key)?;
        self.rows.put(table, key, value)
    }

    fn delete(&mut self, table: TableId, key: &[u8]) -> Result<(), RowsError> {
        self.remember(table, key)?;
        self.rows.delete(table, key)
    }
}

impl Entry {
    fn decoded(&self) -> Proposal {
        Proposal::decode(&self.proposal).unwrap_or_else(|error| {
            panic!("The recorded entry {} can no longer be decoded: {error}\n\n{ADVICE}", self.revision)
        })
    }

    /// The name of the command's field in the schema, in lower case and without underscores.
    fn command_name(&self) -> String {
        let command = format!("{:?}", self.decoded().to_message().command.unwrap());
        command.split('(').next().unwrap().to_lowercase()
    }

    fn describe_result(&self) -> &'static str {
        if self.is_refused { "refused" } else { "accepted" }
    }

    fn describe_row(&self, table: u32, key: &[u8]) -> String {
        match self.changes.iter().find(|change| change.table == table && change.key == key) {
            None => "left as it was".to_owned(),
            Some(RowChange { value: None, .. }) => "deleted".to_owned(),
            Some(RowChange { value: Some(value), .. }) => format!("set to \"{}\"", value.escape_ascii()),
        }
    }
}

/// Replays a log, and describes the first entry whose effect differs from the recorded one.
fn first_difference(log: &Log) -> Option<String> {
    let mut replica = Replica::default();
    for recorded in &log.entries {
        let replayed = replica.apply(recorded);
        if replayed != *recorded {
            return Some(describe_difference(&log.test, recorded, &replayed));
        }
    }
    None
}

fn describe_difference(test: &str, recorded: &Entry, replayed: &Entry) -> String {
    let mut text = format!("Entry {} of the log from `{test}` has another effect.\n", recorded.revision);
    writeln!(text, "  {:.1000}", format!("{:?}", recorded.decoded())).unwrap();
    if recorded.is_refused != replayed.is_refused {
        writeln!(text, "  It was {}, and is now {}.", recorded.describe_result(), replayed.describe_result()).unwrap();
    }

    let changes = recorded.changes.iter().chain(&replayed.changes);
    let rows: BTreeSet<_> = changes.map(|change| (change.table, &change.key)).collect();
    for (table, key) in rows {
        let (before, now) = (recorded.describe_row(table, key), replayed.describe_row(table, key));
        if before != now {
            let name = u16::try_from(table).ok().and_then(TableId::from_id).map_or("unknown", TableId::name);
            let key = key.escape_ascii();
            writeln!(text, "  Table `{name}`, key \"{key}\"\n    recorded: {before}\n    now:      {now}").unwrap();
        }
    }
    text
}

fn read_recording(path: &Path) -> Recording {
    let mut bytes = Vec::new();
    GzDecoder::new(&fs::read(path).unwrap()[..]).read_to_end(&mut bytes).unwrap();
    Recording::decode(&bytes[..]).unwrap()
}

/// The logs of all versions.
fn recorded_logs() -> Vec<Log> {
    let files: BTreeSet<PathBuf> = fs::read_dir(FORMATS).unwrap().map(|file| file.unwrap().path()).collect();
    let recordings = files.iter().filter(|file| file.to_string_lossy().ends_with(".log.gz"));
    recordings.flat_map(|file| read_recording(file).logs).collect()
}

/// The fields of `Proposal.command` in the schema.
fn all_commands() -> Vec<&'static str> {
    let (_, oneof) = COMMAND_SCHEMA.split_once("oneof command {").unwrap();
    let (fields, _) = oneof.split_once('}').unwrap();
    let declarations = fields.lines().filter(|line| !line.trim().starts_with("//"));
    declarations.filter_map(|line| line.split_whitespace().nth(1)).collect()
}

#[test]
fn every_recorded_command_has_the_same_effect() {
    let differences: Vec<String> = recorded_logs().iter().filter_map(first_difference).collect();

    let shown = differences[..differences.len().min(3)].join("\n");
    assert!(differences.is_empty(), "{shown}\nLogs that differ: {}. {ADVICE}", differences.len());
}

#[test]
fn every_kind_of_command_is_recorded_with_an_effect() {
    let mut recorded = BTreeSet::new();
    for entry in recorded_logs().iter().flat_map(|log| &log.entries) {
        // Every entry may change the counters, because they include the time.
        if entry.changes.iter().any(|change| change.table != u32::from(TableId::Counters.id())) {
            recorded.insert(entry.command_name());
        }
    }

    let mut missing = all_commands();
    missing.retain(|command| !recorded.contains(&command.replace('_', "")));
    assert!(
        missing.is_empty(),
        "No recorded log shows the effect of {missing:?}. Add a small test to node/tests/state that applies the command \
         through `StateFixture`, and run `cargo xtask record-log`."
    );
}

#[test]
fn a_difference_names_the_entry_and_the_row() {
    let mut log = recorded_logs().remove(0);
    let entry = log.entries.last_mut().unwrap();
    entry.changes.push(RowChange { table: TableId::Pins.id().into(), key: b"other".to_vec(), value: None });
    let revision = entry.revision;

    let difference = first_difference(&log).unwrap();
    assert!(difference.starts_with(&format!("Entry {revision} of")), "{difference}");
    assert!(difference.contains("Table `pins`, key \"other\"\n    recorded: deleted"), "{difference}");
}

/// Runs the other tests of the suite, or those that the filters in `ONLY` select. Returns the logs of each test, without
/// their effects.
fn capture_suite() -> Vec<Recording> {
    let directory = tempfile::tempdir().unwrap();
    // With a single thread, the harness would run the tests on its main thread, which does not have their names.
    let suite = process::Command::new(env::current_exe().unwrap())
        .args(["--skip", "recorded_log::", "--test-threads", "2"])
        .args(env::var("ONLY").unwrap_or_default().split_whitespace())
        .env(CAPTURE_VARIABLE, directory.path())
        .output()
        .unwrap();
    assert!(suite.status.success(), "The suite must pass first.\n{}", String::from_utf8_lossy(&suite.stdout));

    let files: BTreeSet<PathBuf> = fs::read_dir(&directory).unwrap().map(|file| file.unwrap().path()).collect();
    files.iter().map(|file| Recording::decode(&fs::read(file).unwrap()[..]).unwrap()).collect()
}

/// Adds the logs of the tests that are not recorded yet. What is already recorded never changes.
#[test]
#[ignore = "run by `cargo xtask record-log`"]
fn record_the_logs_of_new_tests() {
    let file = Path::new(FORMATS).join(OWN_RECORDING);
    let mut recording = if file.exists() { read_recording(&file) } else { Recording::default() };
    let recorded = recorded_logs();

    for mut captured in capture_suite() {
        let is_recorded = recorded.iter().any(|log| log.test == captured.logs[0].test);
        if is_recorded || captured.logs.len() > LOGS_PER_TEST_MAX || captured.encoded_len() > TEST_BYTES_MAX {
            continue;
        }

        for log in &mut captured.logs {
            let mut replica = Replica::default();
            log.entries = log.entries.iter().map(|entry| replica.apply(entry)).collect();
        }
        if captured.encoded_len() <= TEST_BYTES_MAX {
            recording.logs.append(&mut captured.logs);
        }
    }

    let mut compressed = Vec::new();
    GzEncoder::new(&recording.encode_to_vec()[..], Compression::best()).read_to_end(&mut compressed).unwrap();
    fs::write(file, compressed).unwrap();
}
