use proptest::prelude::*;

use super::*;

const S3: &str = "[s3]\nbucket = 'images'\nendpoint = 'https://s3.example'\n";

fn with(text: &str) -> Result<StorageSettings> {
    let options = toml::from_str(text).unwrap();
    resolve(&options, &|name| (name == "KEY").then(|| "hunter2\n".into()))
}

#[test]
fn without_a_bucket_blobs_are_in_the_data_directory() {
    let settings = with("").unwrap();
    assert_eq!(settings, StorageSettings { bucket: None, redirects: None, regions: BTreeMap::new() });
}

#[test]
fn each_service_has_its_settings() {
    let text = "[s3]\nbucket = 'b'\nprefix = 'p/q'\nregion = 'eu-central-1'\nendpoint = 'http://s3:9000'\n\
                allow_http = true\npath_style = false\naccess_key_id = 'AKID'\nsecret_access_key_env = 'KEY'";
    let settings = with(text).unwrap();
    let bucket = settings.bucket.unwrap();
    assert_eq!(bucket.to_string(), "s3://b/p/q at http://s3:9000");
    let Service::S3(s3) = bucket.service else { panic!() };
    assert_eq!(s3.credentials.unwrap().secret_access_key.expose(), "hunter2");
    assert_eq!(s3.path_style, Some(false));

    let gcs = with("[gcs]\nbucket = 'b'\ncredentials_file = '/etc/key.json'").unwrap().bucket.unwrap();
    assert_eq!(gcs.to_string(), "gs://b");
    let azure = with("[azure]\naccount = 'a'\ncontainer = 'c'\naccount_key_env = 'KEY'").unwrap().bucket.unwrap();
    let Service::Azure(azure) = azure.service else { panic!() };
    assert_eq!(azure.account_key.unwrap().expose(), "hunter2");
}

#[test]
fn other_regions_have_buckets_of_any_service() {
    let text = format!(
        "{S3}[regions.eu.gcs]\nbucket = 'e'\n[regions.us-east.s3]\nbucket = 'u'\naccess_key_id = 'READER'\n\
         secret_access_key_env = 'KEY'"
    );
    let settings = with(&text).unwrap();
    let regions: Vec<_> = settings.regions.iter().map(|(region, bucket)| format!("{region} {bucket}")).collect();
    assert_eq!(regions, ["eu gs://e", "us-east s3://u"]);
}

#[test]
fn redirects_are_for_named_networks_of_clients() {
    let text = format!("{S3}[redirect]\nmode = 'auto'\nnetworks = ['10.0.0.0/8', 'fd00::/8']");
    let redirects = with(&text).unwrap().redirects.unwrap();
    assert_eq!(redirects.min_size, RedirectOptions::default().min_size.0);
    assert_eq!(redirects.expiry, RedirectOptions::default().expiry.0);
    let text = format!("{text}\nmin_size = '1MiB'\nexpiry = '1m'\nendpoint = 'https://public.example'");
    let settings = with(&text).unwrap();
    assert_eq!(settings.bucket.as_ref().unwrap().public_endpoint.as_deref(), Some("https://public.example"));
    assert_eq!(settings.redirects.as_ref().unwrap().expiry, Duration::from_secs(60));
    let never = with(&text.replace("auto", "never")).unwrap();
    assert_eq!((never.redirects, never.bucket.unwrap().public_endpoint), (None, None));
}

#[test]
fn what_cannot_be_is_a_sentence_without_secrets() {
    let credentials = |text: &str| format!("{S3}{text}");

    for (text, part) in [
        ("[s3]\nbucket = 'a'\n[gcs]\nbucket = 'b'".to_owned(), "[storage.s3] and [storage.gcs] are both set"),
        ("[s3]\nbucket = ''".to_owned(), "the bucket of the object store is empty"),
        ("[s3]\nbucket = 'b'\nendpoint = 'http://h'".to_owned(), "set allow_http"),
        (credentials("secret_access_key = 'hunter2'"), "the secret_access_key of [storage.s3] must not be written"),
        (credentials("access_key_id = 'a'"), "has an `access_key_id` but no secret"),
        (credentials("secret_access_key_env = 'KEY'"), "no `access_key_id`"),
        (credentials("secret_access_key_env = 'KEY'\nsecret_access_key_file = 'x'"), "remove one"),
        (credentials("secret_access_key_env = 'OTHER'"), "environment variable OTHER, which is not set"),
        (credentials("secret_access_key_file = '/nowhere/at/all'"), "from /nowhere/at/all"),
        (credentials("ca = '/nowhere/at/all'"), "from /nowhere/at/all"),
        (
            "[azure]\naccount='a'\ncontainer='c'\naccount_key = 'hunter2'".to_owned(),
            "the account_key of [storage.azure] must not be written",
        ),
        ("[redirect]\nmode = 'auto'\nnetworks = ['::/0']".to_owned(), "needs a bucket"),
        (credentials("[regions.EU.gcs]\nbucket = 'b'"), "`EU` in [storage.regions] is not a valid region"),
        (credentials("[regions.eu]"), "[storage.regions.eu] has no bucket"),
        (credentials("[regions.eu.gcs]\nbucket = ''"), "[storage.regions.eu]: the bucket of the object store is empty"),
        (credentials("[redirect]\nmode = 'auto'"), "needs `networks`"),
        (credentials("[redirect]\nmode = 'auto'\nnetworks = []"), "needs `networks`"),
        (
            credentials("[redirect]\nmode = 'auto'\nnetworks = ['::/0']\nexpiry = '1s'"),
            "is 1s; it must be between 10s and 24h",
        ),
        (credentials("[redirect]\nmode = 'auto'\nnetworks = ['::/0']\nendpoint = 'x'"), "the public endpoint of"),
    ] {
        let error = format!("{:#}", with(&text).unwrap_err());
        assert!(error.contains(part), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

proptest! {
    /// Redirects always need a bucket, networks and an expiry within bounds. Messages never contain a secret.
    #[test]
    fn redirects_are_only_what_they_may_be(
        bucket in "(\\[s3\\]\nbucket='b'\nendpoint='https?://s3'\n)?",
        mode in "(mode='(auto|never|x)')?",
        networks in "(networks=\\[('(10\\.0\\.0\\.0/(8|33)|::/0|x)'){0,1}\\])?",
        expiry in "(expiry='[0-9]{1,3}(s|m|h|d)')?",
        secret in "(secret_access_key(_env)?='(KEY|hunter2)')?",
    ) {
        let secret = if bucket.is_empty() { String::new() } else { secret };
        let text = format!("{bucket}{secret}\n[redirect]\n{mode}\n{networks}\n{expiry}");
        let Ok(options) = toml::from_str(&text) else { return Ok(()) };

        match resolve(&options, &|name| (name == "KEY").then(|| "hunter2".into())) {
            Ok(settings) => {
                let shown = format!("{settings:?}");
                prop_assert!(!shown.contains("hunter2"));
                if let Some(redirects) = settings.redirects {
                    prop_assert!(settings.bucket.is_some() && mode.contains("auto"));
                    prop_assert!(!redirects.networks.is_empty());
                    prop_assert!((REDIRECT_EXPIRY_MIN..=REDIRECT_EXPIRY_MAX).contains(&redirects.expiry));
                }
            }
            // A message may contain the name of a variable, but no value.
            Err(error) => {
                prop_assert!(!format!("{error:#}").replace("variable hunter2", "").contains("hunter2"), "{}", error);
            }
        }
    }
}
