//! The disk of a node is full.

use std::fs;
use std::process::Command;

use crate::history::check;

use super::leader::until_accepted;
use super::{in_short_and_long, measured};
use crate::process::wait_until;
use crate::world::{THREE, TIMEOUT, World};
use crate::writers::Writers;

/// A small file system; unmounted when dropped.
struct Disk(std::path::PathBuf);

impl Disk {
    fn mount(path: &std::path::Path) -> Result<Self, String> {
        let output = Command::new("mount").args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"]).arg(path).output();
        let output = output.map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
        }
        Ok(Self(path.to_owned()))
    }

    /// Writes until the disk is full.
    fn fill(&self) {
        let _ =
            Command::new("dd").args(["if=/dev/zero", "bs=64k"]).arg(format!("of={}/filler", self.0.display())).output();
    }

    fn make_room(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}

/// The last entry that a node has applied.
async fn applied(world: &World, index: usize) -> Option<u64> {
    let status = world.node_client.status(&world.nodes[index].address.to_string()).await;
    status.and_then(|status| status.nodes.first().and_then(|node| node.applied))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a trial: run by .ci/cluster"]
async fn writes_and_pulls_continue_when_the_disk_of_the_leader_is_full() {
    let mut world = World::start("disk", THREE).await;
    let image = world.upstream.create_image("library/image:1", 15, &[500_000], false).await;
    // Moves one node to a small disk.
    let data = world.path().join("node2");
    let aside = world.path().join("node2.aside");
    world.nodes[1].stop().await;
    fs::rename(&data, &aside).unwrap();
    fs::create_dir(&data).unwrap();
    let disk = match Disk::mount(&data) {
        Ok(disk) => disk,
        Err(reason) => {
            println!("    skipped: a node with a full disk: cannot mount a file system: {reason}");
            return;
        }
    };
    let copied = Command::new("cp").args(["-a", &format!("{}/.", aside.display())]).arg(&data).status().unwrap();
    assert!(copied.success());
    let World { nodes, network, .. } = &mut world;
    nodes[1].start(network);
    world.until_caught_up().await;
    world.administer(&["transfer", "--to", "2"]);
    wait_until("the node with the small disk leads", TIMEOUT, async || world.leader().await == Some(1)).await;

    let writers = Writers::start(8, 11, || world.meta());
    wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() > 200).await;
    disk.fill();
    // The node may have had a little room left. What matters is that writes keep succeeding.
    let goal = writers.acknowledged() + in_short_and_long(1_000, 3_000);
    wait_until("writes continue with a full disk", TIMEOUT, async || writers.acknowledged() >= goal).await;
    let has_successor = async || world.leader().await.is_some_and(|leader| leader != 1);
    let elected = wait_until("another node leads", TIMEOUT, has_successor).await;
    measured!(
        "another node leads after {elected:.2?}, and accepted a write after {:.2?}",
        until_accepted(&world).await
    );
    world.pull_with_clients(&image, world.balancer, 6, TIMEOUT).await;
    assert!(world.nodes[1].is_running(), "the node with the full disk has exited");

    let expected = applied(&world, 0).await;
    assert!(applied(&world, 1).await < expected, "the node with the full disk records nothing");
    disk.make_room();
    let caught_up = async || applied(&world, 1).await >= expected;
    let duration = wait_until("the node catches up", TIMEOUT, caught_up).await;
    measured!("with free space the node caught up after {duration:.2?}, without a restart");
    let meta = world.meta();
    let history = writers.history(&meta).await;
    check(&history).unwrap_or_else(|verdict| panic!("{verdict}"));
    measured!("{} writes acknowledged, none lost", history.acknowledged());
}
