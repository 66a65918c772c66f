//! Addresses and directories that are in use, and listeners that are reachable from other machines.

use std::net::TcpListener;

use crate::test_env::{REPOSITORY, TAG, TO_LOOPBACK, TestEnv};
use roadstead_testkit::{Roadstead, command, refused};

#[tokio::test(flavor = "multi_thread")]
async fn an_address_in_use_is_reported_before_anything_is_written() {
    let env = TestEnv::new().await;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for (flag, other) in [("--listen", "--admin-listen"), ("--admin-listen", "--listen")] {
        let args = ["serve", flag, &address, other, "127.0.0.1:0", "--data-dir", "data"];
        let (code, said) = refused(command(&env.path(""), &args));
        assert_eq!(code, Some(1), "{said}");
        assert!(said.contains(&format!("cannot listen on {address}: the address is already in use")), "{said}");
        assert!(said.contains(flag), "{said}");
    }
    assert!(!env.path("data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_with_the_same_directory_is_refused() {
    let env = TestEnv::new().await;
    let first = env.start();
    let (code, said) = refused(env.serve(&[]));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("is in use by another roadstead process"), "{said}");
    env.pull(&first, TAG).await;
    first.stop();
    env.start().stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_data_directory_is_reported() {
    let env = TestEnv::new().await;
    env.write("data", "a file");
    let (code, said) = refused(env.serve(&[]));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("is not a directory"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_other_machines_need_a_token() {
    let env = TestEnv::new().await;
    let upstream = env.upstream_arg();
    let args = ["serve", "--listen", "0.0.0.0:0", "--admin-listen", "127.0.0.1:0", "--data-dir", "data"];
    let mut command = command(&env.path(""), &args);
    command.args(["--upstream", &upstream]).args(TO_LOOPBACK);
    let roadstead = Roadstead::start(command);
    roadstead.printed_line("Pulls require a token");
    let login = roadstead.printed_line("  docker login ");
    let host = if cfg!(target_os = "macos") { "host.docker.internal" } else { "127.0.0.1" };
    assert!(login.contains(&format!("--username laptop {host}:")), "{login}");

    let (_, registry) = roadstead.prefix.split_once('/').unwrap();
    let manifest = format!("{}/v2/{registry}{REPOSITORY}/manifests/{TAG}", roadstead.url);
    let request = || env.client.get(&manifest);
    assert_eq!(request().send().await.unwrap().status(), 401);
    assert_eq!(request().basic_auth("admin", Some("rst_wrong")).send().await.unwrap().status(), 401);
    assert_eq!(env.upstream.counters().total(), 0, "a refused request reaches no upstream");
    let token = env.admin_token();
    assert_eq!(request().basic_auth("admin", Some(token)).send().await.unwrap().status(), 200);
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_prints_the_public_url() {
    let env = TestEnv::new().await;
    let roadstead = Roadstead::start(env.serve(&["--public-url", "https://images.example"]));
    assert_eq!(roadstead.prefix, "images.example/all/");
    assert!(roadstead.field("Listens at").starts_with("127.0.0.1:"));
}
