//! Runs openraft's test suite on the log and the state machine of a member.

#[tokio::test(start_paused = true)]
async fn the_log_and_the_state_machine_pass_the_suite_of_openraft() {
    let directory = tempfile::TempDir::new().expect("a temporary directory");
    roadstead_node::testing::conformance::run(directory.path().to_owned()).await;
}
