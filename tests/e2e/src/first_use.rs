//! Upstreams that are created on first use, with stand-ins at public and private addresses of the test's own network.

use std::sync::Arc;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Authority, Config, Fault, Kind, Tls, TokenAuth, Upstream};
use roadstead_testkit::Sandbox;
use roadstead_testkit::cluster::{ADMIN_TOKEN, start_gateway, start_node};

const PUBLIC: &str = "11.0.0.1";
const PRIVATE: &str = "10.77.0.1";
const HOSTS: &str = "11.0.0.1 public.example moving.example website.example\n10.77.0.1 private.example";
const NAMES: [&str; 4] = ["public.example", "moving.example", "website.example", "private.example"];
/// The operator has allowed the private network, which must make no difference.
const OPTIONS: &str = "--upstream-ca ca.pem --allow-upstream-network 10.77.0.0/24";
const RESTORE: &str = "roadstead registry restore-host public.example --registry all";

/// Two registries on port 443, which both have the image `app:1`.
struct Internet {
    public: Upstream,
    private: Upstream,
    image: Image,
}

impl Internet {
    async fn start(sandbox: &Sandbox, auth: Auth) -> Self {
        sandbox.run(&format!("ip address add {PUBLIC}/32 dev lo; ip address add {PRIVATE}/32 dev lo"));
        sandbox.write("/etc/nsswitch.conf", "hosts: files");
        sandbox.hosts(HOSTS);
        let authority = Arc::new(Authority::new("the internet"));
        sandbox.write("ca.pem", &authority.pem());

        let image = Image::builder(1).layers(&[2_000_000, 300_000, 1000]).build();
        let start = async |address: &str, auth| {
            let tls = Tls { names: NAMES.map(str::to_owned).into(), ..Tls::new(Arc::clone(&authority)) };
            let listen = format!("{address}:443").parse().unwrap();
            let registry = Upstream::start(Config { listen, tls: Some(tls), auth, ..Config::default() }).await.unwrap();
            registry.push("app", "1", &image);
            registry
        };
        let (public, private) = (start(PUBLIC, auth).await, start(PRIVATE, Auth::None).await);
        Self { public, private, image }
    }
}

fn tokens_at(host: &str) -> Auth {
    Auth::Token(TokenAuth { realm_host: Some(host.to_owned()), ..TokenAuth::default() })
}

/// The body and the status of a local request below the registry `all`.
fn get(sandbox: &Sandbox, path: &str) -> String {
    sandbox.run(&format!("curl -sS -w ' %{{http_code}}' 'http://127.0.0.1:8080/v2/all/{path}'"))
}

fn automatic(sandbox: &Sandbox) -> String {
    sandbox.run("roadstead upstream list --output json | jq -r '.[] | select(.automatic) | .name'")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_installation_pulls_from_any_public_host_and_its_files_ignore_that() {
    let sandbox = Sandbox::new();
    let internet = Internet::start(&sandbox, tokens_at("public.example")).await;
    let _roadstead = sandbox.serve(OPTIONS);
    sandbox.run("roadstead export >before.toml");

    sandbox.run("skopeo copy --src-tls-verify=false docker://127.0.0.1:8080/all/public.example/app:1 dir:pulled");

    assert_eq!(sandbox.read("pulled/manifest.json").as_bytes(), internet.image.manifest().bytes().trim_ascii());
    assert!(sandbox.run("roadstead registry show all").contains("Automatic upstreams: public.example"));
    assert!(sandbox.run("roadstead upstream show public.example").contains("This upstream is automatic"));
    assert!(sandbox.run("roadstead audit --image public 2>&1").contains("finds a host only by its whole name"));
    assert!(sandbox.run("roadstead audit").contains("created the automatic upstream public.example"));
    sandbox.run("roadstead export | cmp - before.toml; roadstead apply --prune --yes --file before.toml");
    assert_eq!(automatic(&sandbox), "public.example");

    sandbox.run("roadstead upstream delete public.example --yes");
    assert!(get(&sandbox, "public.example/app/manifests/1").contains(RESTORE));
    sandbox.run(RESTORE);
    assert!(get(&sandbox, "public.example/app/manifests/1").ends_with(" 200"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_redirect_or_dns_record_leads_an_automatic_upstream_to_a_private_address() {
    let sandbox = Sandbox::new();
    let Internet { public, private, image } = Internet::start(&sandbox, Auth::None).await;
    sandbox.write("serve.toml", "prefetch = 0");
    let _roadstead = sandbox.serve(&format!("{OPTIONS} --config serve.toml"));
    // This leaves an open connection to the private registry in the gateway's pool.
    sandbox.run("roadstead upstream create inner https://private.example/v2/team");
    private.push("team/app", "1", &image);
    assert!(get(&sandbox, "private.example/team/app/manifests/1").ends_with(" 200"));
    let requests = private.counters().total();

    for name in ["private.example", PRIVATE, "typo.example"] {
        let refused = get(&sandbox, &format!("{name}/app/manifests/1"));
        assert!(refused.contains("is misspelt or has no public address") && refused.ends_with(" 404"), "{refused}");
    }

    let to_private = Fault::redirect_to("https://private.example{target}");
    public.set_faults([to_private.clone()]);
    assert!(get(&sandbox, "website.example/app/manifests/1").contains("does not respond like a registry"));
    assert_eq!(automatic(&sandbox), "");

    // The host has its upstream before it redirects a layer, and before its name moves.
    public.set_faults([to_private.on(Kind::BlobGet)]);
    assert!(get(&sandbox, "moving.example/app/manifests/1").ends_with(" 200"));
    assert!(get(&sandbox, &format!("moving.example/app/blobs/{}", image.layers()[2].digest())).ends_with(" 502"));
    drop(public);
    sandbox.hosts(&format!("{PRIVATE} moving.example"));
    private.push("other", "1", &image);
    sandbox.until("curl -s http://127.0.0.1:8080/v2/all/moving.example/other/manifests/1 >answer; roadstead status | grep -q 'only public addresses'");

    assert_eq!(private.counters().total(), requests);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_realm_at_a_private_address_is_not_asked() {
    let sandbox = Sandbox::new();
    let internet = Internet::start(&sandbox, tokens_at("private.example")).await;
    let _roadstead = sandbox.serve(OPTIONS);

    let refused = get(&sandbox, "public.example/app/manifests/1");

    assert!(refused.contains("leads to an address that is not public"), "{refused}");
    assert_eq!((internet.private.counters().connections(), automatic(&sandbox)), (0, String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_an_untrusted_certificate_works() {
    let sandbox = Sandbox::new();
    let _internet = Internet::start(&sandbox, Auth::None).await;
    let _roadstead = sandbox.serve("");
    let advice = "roadstead upstream create public.example --registry all --upstream-ca";

    let refused = get(&sandbox, "public.example/app/manifests/1");
    assert!(refused.contains("has no trusted certificate") && refused.contains(advice), "{refused}");

    sandbox.run(&format!("{advice} ca.pem"));
    assert!(get(&sandbox, "public.example/app/manifests/1").ends_with(" 200"));
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_proxy_no_upstream_is_created() {
    let sandbox = Sandbox::new();
    let internet = Internet::start(&sandbox, Auth::None).await;
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    sandbox.set("HTTPS_PROXY", format!("http://{}", proxy.local_addr().unwrap()));
    let _roadstead = sandbox.serve(OPTIONS);

    assert!(get(&sandbox, "public.example/app/manifests/1").contains("behind a proxy"));

    assert_eq!(internet.public.counters().connections(), 0);
    assert_eq!(sandbox.json("roadstead registry show all --output json")["creates_upstreams"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_clients_on_two_gateways_create_one_upstream_and_download_each_layer_once() {
    let sandbox = Sandbox::new();
    let Internet { public, image, .. } = Internet::start(&sandbox, tokens_at("public.example")).await;
    let _node = start_node(&sandbox);
    let options =
        format!("--listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --upstream-ca {}", sandbox.path("ca.pem").display());
    let gateways = ["one", "two"].map(|name| start_gateway(&sandbox, name, &options));
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();

    // Each client gets its layers from the other gateway, which may not have heard of the upstream yet.
    let pull = async |number: usize| {
        let get = async |gateway: usize, path: String| {
            let url = format!("{}/v2/all/public.example/app/{path}", gateways[gateway % 2].url);
            let response = client.get(url).bearer_auth(ADMIN_TOKEN).send().await.unwrap();
            assert_eq!(response.status(), 200, "{:?}", response.text().await);
            response.bytes().await.unwrap().len() as u64
        };
        get(number, "manifests/1".to_owned()).await;
        for blob in image.blobs() {
            assert_eq!(get(number + 1, format!("blobs/{}", blob.digest())).await, blob.size());
        }
    };
    futures::future::join_all((0..50).map(pull)).await;

    sandbox.set("ROADSTEAD_URL", &gateways[0].url);
    sandbox.set("ROADSTEAD_TOKEN", ADMIN_TOKEN);
    assert_eq!(automatic(&sandbox), "public.example");
    for blob in image.blobs() {
        assert_eq!(public.counters().bytes_of(blob.digest()), blob.size(), "{}", blob.digest());
    }
}
