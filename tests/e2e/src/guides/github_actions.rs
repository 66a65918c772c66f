//! `act` runs the documented GitHub workflow, as it is written, on a real Docker engine. Docker Hub is played by
//! distribution. No action is downloaded: `act` does a checkout itself.

use roadstead_testkit::Sandbox;
use roadstead_testkit::documentation::page;

use super::installation::start_server;
use crate::support::distribution::{ADDRESS, Distribution};
use crate::support::engines::{DOCKER_SETTINGS, remove_images, use_given_docker};

/// Builds the image of the runner from the programs of this machine, and pushes stand-ins for the guide's images.
const IMAGES: &str = r#"
    mkdir -p root/{bin,tmp}; cp $(command -v busybox) root/bin; for applet in $(busybox --list); do ln -s busybox root/bin/$applet || true; done
    import() { tar -C root -c . | docker import --change 'ENV PATH=/bin:/usr/bin' "${@:2}" - $1; }
    import $HUB/library/alpine:3.20
    import $HUB/library/nginx:1.29 --change 'CMD ["sh", "-c", "echo welcome >index.html; exec httpd -f"]'
    docker push $HUB/library/alpine:3.20; docker push $HUB/library/nginx:1.29"#;
const RUNNER: &str = r#"
    for file in /usr/bin/{bash,docker} $(ldd /usr/bin/{bash,docker} | grep -o '\s/[^ ]*'); do install -D $file root$file; done
    tar -C root -c . | docker import --change 'ENV PATH=/bin:/usr/bin' - runner:local"#;

#[test]
fn act_runs_the_workflow_of_the_fleet_guide() {
    let sandbox = Sandbox::new();
    let _hub = Distribution::start(&sandbox);
    let _roadstead = start_server(&sandbox, "", "");
    sandbox
        .run(&format!("roadstead upstream update docker-hub --upstream-url http://{ADDRESS} --stands-for docker.io"));
    sandbox.write(DOCKER_SETTINGS, "{}");
    use_given_docker(&sandbox);
    let _docker = sandbox.start("dockerd", "dockerd");
    sandbox.until("docker version");
    sandbox.set("HUB", ADDRESS);
    sandbox.run(&format!("{IMAGES}; {}; {RUNNER}", remove_images("docker")));

    let guide = page("guides/prefix-and-mirror");
    sandbox.run(&guide.block_after("## Set up the prefix").commands().join("\n"));
    sandbox.write("repository/.github/workflows/ci.yml", &guide.block_after("<!-- workflow -->").0);
    sandbox.write("repository/Dockerfile", &guide.block_after("`Dockerfile`:").0);
    sandbox.run("roadstead token create runners --output json | jq -r .token >runners.token");
    let act = |token: &str| {
        format!(
            "cd repository; $TOOLS/act/bin/act push --platform self-hosted=runner:local --pull=false --no-cache-server \
             --secret ROADSTEAD_TOKEN={token}"
        )
    };
    assert!(sandbox.fails(&act("wrong")).contains("not a valid token"));
    let printed = sandbox.run(&act("$(cat ../runners.token)"));
    assert_eq!(printed.matches("Job succeeded").count(), 2, "{printed}");
    assert!(printed.contains("| welcome"), "{printed}");
    for image in ["library/alpine", "library/nginx"] {
        sandbox.until(&format!("roadstead image who {image} | grep token:runners"));
    }
}
