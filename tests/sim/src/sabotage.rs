//! Deliberate errors that show that each invariant can fail. A check that never failed proves nothing.

use std::fs;
use std::io;
use std::path::Path;

/// An error that the real code prevents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sabotage {
    /// A gateway that is refused a lease is told that it has one.
    EveryGatewayLeads,
    /// All grants have the same token.
    OneToken,
    /// The network between gateways and clients corrupts bytes.
    WrongBytes,
    /// The disks of all nodes revert to an earlier state, although the data was synced.
    LostWrites,
    /// A client forgets that it has reached a restored cluster.
    ForgottenRestore,
    /// A watch repeats old events between new ones.
    RepeatedEvents,
    /// Crashed gateways are not restarted.
    NoRestart,
    /// The bucket refuses to delete objects.
    NoDeletions,
}

/// An error, the scenario and seed that reveal it, and the invariant that must detect it.
pub(crate) struct Trial {
    pub(crate) name: &'static str,
    pub(crate) sabotage: Sabotage,
    pub(crate) scenario: &'static str,
    pub(crate) violates: &'static str,
}

/// At least one trial for each invariant.
pub(crate) const TRIALS: [Trial; 11] = [
    Trial {
        name: "every-gateway-leads",
        sabotage: Sabotage::EveryGatewayLeads,
        scenario: "herd",
        violates: "one download per source and digest while the leader lives",
    },
    Trial { name: "wrong-bytes", sabotage: Sabotage::WrongBytes, scenario: "mix", violates: "no wrong byte ever" },
    Trial {
        name: "one-token",
        sabotage: Sabotage::OneToken,
        scenario: "herd",
        violates: "fencing tokens strictly increase",
    },
    Trial {
        name: "older-token-completes",
        sabotage: Sabotage::EveryGatewayLeads,
        scenario: "gateway_loss",
        violates: "no older token ever completes",
    },
    Trial {
        name: "lost-writes",
        sabotage: Sabotage::LostWrites,
        scenario: "smoke",
        violates: "acknowledged configuration survives",
    },
    Trial {
        name: "forgotten-restore",
        sabotage: Sabotage::ForgottenRestore,
        scenario: "restore",
        violates: "acknowledged configuration survives",
    },
    Trial {
        name: "repeated-events",
        sabotage: Sabotage::RepeatedEvents,
        scenario: "smoke",
        violates: "revisions are monotonic per watcher",
    },
    Trial {
        name: "no-restart",
        sabotage: Sabotage::NoRestart,
        scenario: "smoke",
        violates: "every pull succeeds once all faults are removed",
    },
    Trial {
        name: "no-deletions",
        sabotage: Sabotage::NoDeletions,
        scenario: "full_store",
        violates: "bucket and metadata name the same objects",
    },
    Trial { name: "model-wrong-bytes", sabotage: Sabotage::WrongBytes, scenario: "promises", violates: "damaged blob" },
    Trial {
        name: "model-every-gateway-leads",
        sabotage: Sabotage::EveryGatewayLeads,
        scenario: "promises",
        violates: "one download",
    },
];

/// The error of the trial `name`.
pub(crate) fn named(name: &str) -> Option<Sabotage> {
    TRIALS.iter().find(|trial| trial.name == name).map(|trial| trial.sabotage)
}

/// Copies the files of a directory and overwrites existing ones.
pub(crate) fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}
