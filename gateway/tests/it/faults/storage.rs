//! Storage faults. The client still receives the content.

use roadstead_storage::testing::failing_writes::WriteFailure;
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_synthetic::registry::Kind;

use super::cases;
use super::runner::{Case, Pull, case};
use crate::support::gateway::StoreKind;

/// The disk fails at this point, and the layer is not stored.
fn failing(fault: &'static str, writes: WriteFailure) -> Case {
    case(fault).with_store(StoreKind::FailingWrites(writes)).not_stored()
}

/// A bucket that layers are uploaded to in parts.
fn bucket(fault: &'static str, op: Op, when: When, kind: FaultKind) -> Case {
    let store = FaultyStore::in_memory();
    // The first object is the marker of the store itself.
    store.fail_at(op, "sha256", when, kind);
    case(fault).with_store(StoreKind::BucketAndDisk(store)).not_stored()
}

cases! {
    the_disk_accepts_nothing => failing("the directory's disk rejects all writes", WriteFailure::AtOpen),
    the_disk_is_full_in_the_middle => failing("the directory's disk is full after 3 MB of the layer", WriteFailure::After(3_000_000)),
    the_commit_fails => failing("the directory stores the whole layer and fails to commit it", WriteFailure::AtCommit),
    a_small_layer_is_not_stored => failing("the directory's disk rejects all writes, and the layer is small", WriteFailure::AtOpen).layer(1000),
    a_manifest_is_not_stored => failing("the directory's disk rejects all writes, and a manifest is pulled", WriteFailure::AtOpen)
        .pull(Pull::Tag).layer(1000).requests([(Kind::ManifestGet, 1)]),
    all_disks_are_full => case("all disks are full: neither the store nor the spool accepts a byte").with_full_disk().not_stored(),
    all_disks_are_full_and_a_reset => case("all disks are full, and the connection is closed in the middle three times")
        .with_full_disk().not_stored()
        .with_faults([roadstead_synthetic::registry::Fault::new(roadstead_synthetic::registry::Effect::Truncate { after: 2_000_000 })
            .on(Kind::BlobGet).times(3)])
        .requests([(Kind::BlobGet, 4)]).sending_at_most(100),
    an_upload_does_not_start => bucket("the bucket does not respond when the upload begins", Op::Begin, When::Always, FaultKind::Unavailable),
    an_upload_fails => bucket("the bucket fails in the middle of the upload", Op::Part, When::After(2), FaultKind::Unavailable),
    an_upload_is_not_completed => bucket("the bucket fails at the upload's commit", Op::Complete, When::Always, FaultKind::Unavailable),
    a_put_is_refused => bucket("the bucket refuses a small layer", Op::Put, When::Always, FaultKind::Refused).layer(1000),
}
