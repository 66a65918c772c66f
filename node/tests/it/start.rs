//! Which data directories a start accepts, and the errors for the others.

use std::fs;

use roadstead_node::{Components, Config, Node, StartError};

use crate::member_fixture::MemberFixture;

async fn refusal(config: Config) -> StartError {
    match Node::start(config, Components::default()).await {
        Ok(_) => panic!("the member started"),
        Err(error) => error,
    }
}

#[tokio::test(start_paused = true)]
async fn a_directory_in_use_is_refused() {
    let member = MemberFixture::start().await;
    let error = refusal(member.config.clone()).await;
    assert!(matches!(error, StartError::InUse { .. }), "{error}");
    assert!(error.to_string().contains("in use by another process"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_directory_of_another_member_is_refused() {
    let mut member = MemberFixture::start().await;
    member.stop().await;
    let error = refusal(Config { node_id: 2, ..member.config.clone() }).await;
    assert!(matches!(error, StartError::OtherNode { found: 1, expected: 2, .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_its_log_or_its_marker_does_not_start() {
    for file in ["log.redb", "marker"] {
        let mut member = MemberFixture::start().await;
        member.stop().await;
        fs::remove_file(member.config.data_dir.join(file)).expect("the file was there");
        let error = refusal(member.config.clone()).await;
        assert!(matches!(error, StartError::Incomplete { .. }), "{file}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_first_start_is_resumed() {
    let mut member = MemberFixture::start().await;
    member.stop().await;
    // The state after a crash between the creation of the files and of the marker.
    let directory = &member.config.data_dir;
    for name in ["log.redb", "state.redb", "marker", "snapshot.0.part", "state.redb.part"] {
        let _ = fs::remove_file(directory.join(name));
        if name != "marker" {
            fs::write(directory.join(name), b"").expect("an empty file");
        }
    }
    member.start_again(0).await;
    assert!(!member.config.data_dir.join("state.redb.part").exists());
}

#[tokio::test(start_paused = true)]
async fn the_name_of_the_group_never_changes() {
    let mut member = MemberFixture::start().await;
    let name = member.node().cluster().expect("a name").to_owned();
    assert_eq!(name.len(), 32, "{name}");
    member.restart().await;
    assert_eq!(member.node().cluster(), Some(name.as_str()));
    assert_ne!(MemberFixture::start().await.node().cluster(), Some(name.as_str()));
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_new_directory_is_private() {
    use std::os::unix::fs::PermissionsExt;
    let member = MemberFixture::start().await;
    let mode = fs::metadata(member.root().join("node")).expect("the directory").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}
