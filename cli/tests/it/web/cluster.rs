//! The page of the cluster.

use roadstead_testkit::Roadstead;

use super::browser::Browser;
use crate::cluster::cluster_fixture::Cluster;
use crate::test_env::TestEnv;

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_has_a_cluster_page_and_a_reader_is_told_what_it_lacks() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    assert_eq!(admin.open("/ui/cluster").await.headline(), "Cluster Healthy");
    assert!(admin.open("/ui/cluster/space").await.html.contains("Nothing is stored yet."));

    let page = Browser::with_role(&env, &roadstead, "reader").await.open("/ui/cluster").await;
    assert_eq!(page.headline(), "Cluster");
    assert!(page.html.contains("Only admins can see the servers."), "{}", page.html);
    assert!(page.html.contains("Certificates") && !page.html.contains("Region"), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_page_names_the_leader_and_a_node_that_does_not_answer() {
    const TOKEN: &str = "rst_0123456789abcdefghijklmnopqrstuvwxyzABCD";
    let cluster = Cluster::new().await;
    let node = cluster.create();
    let mut gateway = cluster.bare_gateway("gw-a", &[&node.address, "127.0.0.1:1"]);
    gateway.env("ROADSTEAD_ADMIN_TOKEN", TOKEN);
    let gateway = Roadstead::start(gateway);

    let page = Browser::sign_in(&cluster.env, &gateway, TOKEN).await.open("/ui/cluster").await;
    assert_eq!(page.headline(), "Cluster Needs attention");
    assert!(page.html.contains("Node <code>127.0.0.1:1</code> is not responding."), "{}", page.html);
    assert!(page.html.contains("<b>leader</b>") && page.html.contains("Cluster CA"), "{}", page.html);
    assert!(page.html.contains("Changes depend on a single node"), "{}", page.html);
}
