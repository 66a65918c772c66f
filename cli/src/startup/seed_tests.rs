use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::secrets::encryption::Purpose;
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::clock::SystemClock;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::OnError;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_state::memory::InMemoryMeta;

use super::*;
use crate::directory::secret_key;
use crate::settings::upstreams::UpstreamPassword;
use crate::settings::{self, PullOptions, RoleDefaults};

fn settings() -> Settings {
    let role = RoleDefaults { data_dir: "./data", drain_delay: DurationText(Duration::ZERO) };
    settings::resolve(PullOptions::default(), role, &|_| None).unwrap()
}

fn with_password(mut settings: Settings) -> Settings {
    let password = Secret::new("hunter2hunter2");
    settings.upstreams[1].credentials = Some(UpstreamPassword { username: "me".to_owned(), password });
    settings
}

async fn stored(settings: &Settings, keyring: &Keyring) -> Configuration {
    let meta = InMemoryMeta::new(Arc::new(SystemClock));
    meta.propose(Command::Bootstrap(bootstrap(settings, keyring).unwrap())).await.unwrap();
    meta.configuration(Consistency::Linearizable).await.unwrap()
}

#[tokio::test]
async fn the_first_registry_has_what_was_named_in_order() {
    let keyring = Keyring::generate().unwrap();
    let configuration = stored(&with_password(settings()), &keyring).await;
    assert_eq!(configuration.groups[0].path, "default");
    let (registry, upstreams) = first_registry(&configuration).unwrap();
    assert_eq!(registry.id, RegistryId(1));
    let names: Vec<&str> = upstreams.iter().map(|upstream| upstream.settings.name.as_str()).collect();
    assert_eq!(names, ["docker-hub", "mcr", "quay", "ghcr", "kubernetes"]);
    let credentials = upstreams[1].settings.credentials.as_ref().unwrap();
    assert_eq!(credentials.username, "me");
    assert_eq!(keyring.open(Purpose::UpstreamPassword, &credentials.password).unwrap().expose(), "hunter2hunter2");
}

#[tokio::test]
async fn the_same_upstreams_are_no_difference() {
    let keyring = Keyring::generate().unwrap();
    let settings = with_password(settings());
    let configuration = stored(&settings, &keyring).await;
    let (_, upstreams) = first_registry(&configuration).unwrap();
    assert_eq!(difference(&settings.upstreams, &upstreams, &keyring), None);
    assert_eq!(difference(&settings.upstreams[..2], &upstreams, &keyring), None, "the third one was added later");
    assert_eq!(difference(&self::settings().upstreams, &upstreams, &keyring), None, "the account was added later");
}

#[tokio::test]
async fn a_setting_that_is_not_in_effect_is_named() {
    type Change = fn(&mut Vec<InitialUpstream>);
    let keyring = Keyring::generate().unwrap();
    let settings = with_password(settings());
    let configuration = stored(&settings, &keyring).await;
    let (_, upstreams) = first_registry(&configuration).unwrap();

    let changes: [(Change, &str); 5] = [
        (|upstreams| upstreams[0].settings.name.push('x'), "docker-hubx is not stored"),
        (|upstreams| upstreams[0].settings.url = "https://other.example".parse().unwrap(), "a different url"),
        (|upstreams| upstreams[0].settings.ttl = Duration::from_secs(2), "a different ttl"),
        (|upstreams| upstreams[0].settings.on_error = OnError::Next, "a different on_error"),
        (|upstreams| upstreams[1].credentials.as_mut().unwrap().password = Secret::new("other"), "or password"),
    ];

    for (change, expected) in changes {
        let mut configured = settings.upstreams.clone();
        change(&mut configured);
        let warning = difference(&configured, &upstreams, &keyring).unwrap_or_default();
        assert!(warning.contains(expected) && !warning.contains("hunter2"), "{expected}: {warning}");
    }
}

#[tokio::test]
async fn another_key_or_none_is_refused_where_something_is_sealed() {
    let keyring = Keyring::generate().unwrap();
    let configuration = stored(&with_password(settings()), &keyring).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("secret-key");
    let obtain = |environment: Option<&Secret>| secret_key::obtain(&path, environment, &configuration);

    let lost = obtain(None).unwrap_err().to_string();
    assert!(lost.contains("`mcr` is encrypted with a key that is missing"), "{lost}");
    assert!(!path.exists());
    let other = Keyring::generate().unwrap().to_hex();
    let wrong = obtain(Some(&other)).unwrap_err().to_string();
    assert!(wrong.contains("cannot be decrypted with the key from ROADSTEAD_SECRET_KEY"), "{wrong}");
    assert!(obtain(Some(&keyring.to_hex())).is_ok());

    std::fs::write(&path, "nonsense").unwrap();
    assert!(obtain(None).unwrap_err().to_string().contains("does not contain a secret key"));
    std::fs::write(&path, keyring.to_hex().expose()).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
    assert!(obtain(None).unwrap().warning.unwrap().contains("its permissions have been fixed"));
}

#[tokio::test]
async fn a_key_is_made_where_nothing_is_sealed() {
    let keyring = Keyring::generate().unwrap();
    let configuration = stored(&settings(), &keyring).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("secret-key");
    let made = secret_key::obtain(&path, None, &configuration).unwrap().keyring;
    let kept = secret_key::obtain(&path, None, &configuration).unwrap().keyring;
    assert_eq!(made.to_hex(), kept.to_hex());
}
