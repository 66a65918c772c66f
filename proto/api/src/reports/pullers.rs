use std::collections::BTreeSet;

use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::text::counted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::usage::TIME_MAX;
use crate::{Coverage, DigestDecision, GroupName, Time, UsageFormat, csv};

/// A request header with which a client declares that it never falls back to the origin. `roadstead client-config` sets
/// it in the mode `enforce`. The refusals of such a client are not listed as possible pulls. With the value `direct`, it
/// also announces [a direct entry](roadstead_proto::configuration::direct_entry).
pub const NO_FALLBACK_HEADER: &str = "roadstead-no-fallback";

/// Selects the pulls to report.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PullersQuery {
    /// A digest or at least its first 12 digits, a finding such as `CVE-2027-1234`, or an image as for `docker pull`.
    /// An image without a tag matches all tags. Default: all images.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX))]
    pub image: Option<String>,
    /// Filter by team.
    #[schemars(length(max = limits::NAME_MAX))]
    pub team: Option<String>,
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Only those who pulled from this time or day on. Default: 90 days ago.
    #[schemars(length(max = TIME_MAX))]
    pub from: Option<String>,
    /// Only those who pulled before this time, or up to this day. The counts and times of a row cover all its pulls.
    #[schemars(length(max = TIME_MAX))]
    pub to: Option<String>,
    /// For a digest, also search the audit log for the machines behind the tokens. This can take 10 seconds.
    pub with_machines: Option<bool>,
    /// Continues a search for machines: the value of `machines.looked_back_to` in the previous response.
    #[schemars(length(max = TIME_MAX))]
    pub machines_before: Option<String>,
    /// Continues a search with the same filters: the value of `next_cursor` in the previous response.
    #[schemars(length(max = limits::REQUEST_TARGET_MAX))]
    pub cursor: Option<String>,
    /// About how many entries to return. Default: 1,000.
    #[schemars(range(min = 1, max = limits::PULLERS_PER_PAGE_MAX))]
    pub limit: Option<usize>,
    /// The format of the response. CSV lists only who pulled, from all pages, and sets the `X-Incomplete` header if any
    /// may be missing.
    pub format: Option<UsageFormat>,
}

/// One page of who pulled each digest, across all gateways.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pullers {
    /// One sentence for each reason why the result may be incomplete, including the gaps in `coverage`.
    pub missing: Vec<String>,
    /// How far the answer reaches, and which pulls were not recorded. That of the first page applies to all.
    #[serde(default)]
    pub coverage: Coverage,
    /// The full digest, if the query names a digest or its first digits.
    pub digest: Option<String>,
    /// The recall or release of the digest, if the query names a digest.
    pub decision: Option<DigestDecision>,
    /// How many images were searched, if the query names a finding.
    pub scans: Option<ScanCoverage>,
    /// Who pulled, sorted by team within the page. In rare cases, another page has the same client and digest again.
    pub pullers: Vec<Puller>,
    /// The clients that were refused, and that may have pulled the image from its origin instead. Their `digest` is
    /// empty if the request was refused before it was known.
    pub refused: Vec<Puller>,
    /// The machines behind the tokens in `pullers`. Absent unless the query names a digest and sets `with_machines`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machines: Option<Machines>,
    /// Set if the answer continues on another page, which can follow even an empty one. Pass it as `cursor`.
    #[serde(default)]
    pub next_cursor: Option<String>,
}

/// The machines that have used a shared token, according to the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Machines {
    /// The machines, with the most recently seen one first.
    pub found: Vec<Machine>,
    /// If the search stopped early, the time before which the audit log has not been searched.
    pub looked_back_to: Option<Time>,
    /// One sentence for each other reason why machines may be missing.
    pub missing: Vec<String>,
}

/// An address from which a token was used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Machine {
    /// The group of the registry.
    pub group_id: u64,
    /// The token, such as `token:linux-runners`.
    pub who: String,
    /// The IP address. Machines behind the same NAT gateway share one.
    pub address: String,
    /// The time of the last matching request.
    pub last_at: Time,
}

/// How many of the images in use were covered by a search for a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScanCoverage {
    /// The number of images that were pulled in the last 90 days.
    pub images_in_use: u64,
    /// How many of them have never been scanned, or have a rescan that is more than a day overdue.
    pub unscanned: u64,
}

/// The pulls of one digest by one token, CI project, person or anonymous address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Puller {
    /// The group of the registry.
    pub group_id: u64,
    /// The team that these pulls are counted for.
    pub team: String,
    /// The project, token or address, such as `job:shop/web`, `token:ci` or `anonymous:10.0.0.7`.
    pub who: String,
    /// The full name of the image.
    pub name: String,
    /// The tags through which they pulled the digest. Empty if they only pulled by digest.
    pub tags: BTreeSet<String>,
    /// The digest of the index, or of the manifest if the client got no index.
    pub digest: String,
    /// Whether that digest is recalled in the group.
    pub is_recalled: bool,
    /// Whether they were redirected to the origin. `digest` is then empty for their requests by tag.
    #[serde(default)]
    pub is_direct: bool,
    /// When they first pulled the digest.
    pub first_at: Time,
    /// When they last pulled the digest.
    pub last_at: Time,
    /// The number of pulls, including those in which the client only revalidated its copy.
    pub pulls: u64,
}

/// What the field `image` of a [`PullersQuery`] names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullersSubject {
    /// A full digest. It is searched for under all names, even if it was given as `name@digest`.
    Digest(Digest),
    /// The first digits of a digest, in lower case and without the algorithm.
    ShortDigest(String),
    /// Text that is meant as a digest, but is too short or is not hexadecimal.
    InvalidDigest,
    /// The ID of a finding, such as `CVE-2027-1234`.
    Finding,
    /// Anything else, which must be the name of an image.
    Image,
}

impl PullersSubject {
    /// The minimum length of a short digest. Tables show this many digits.
    pub const SHORT_DIGITS: usize = 12;

    /// Recognises the subject by its form.
    pub fn of(text: &str) -> Self {
        let text = text.trim();
        let last = text.rsplit('@').next().unwrap_or_default().to_ascii_lowercase();
        if let Ok(digest) = last.parse::<Digest>().or_else(|_| format!("sha256:{last}").parse()) {
            return Self::Digest(digest);
        }

        let after_algorithm = last.strip_prefix("sha256:").or_else(|| last.strip_prefix("sha512:"));
        let digits = after_algorithm.unwrap_or(&last);
        if (Self::SHORT_DIGITS..64).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Self::ShortDigest(digits.to_owned());
        }
        if after_algorithm.is_some() {
            return Self::InvalidDigest;
        }

        // Image names have no capital letters.
        let kind = text.split_once('-').map_or("", |(kind, _)| kind);
        let is_upper_case = !kind.is_empty() && kind.bytes().all(|byte| byte.is_ascii_uppercase());
        if !text.contains('/') && (is_upper_case || kind == "cve" || kind == "ghsa") {
            Self::Finding
        } else {
            Self::Image
        }
    }
}

impl Puller {
    /// The full name with each of the tags.
    pub fn tagged_names(&self) -> Vec<String> {
        if self.tags.is_empty() {
            return vec![self.name.clone()];
        }

        self.tags.iter().map(|tag| format!("{}:{tag}", self.name)).collect()
    }
}

/// Sorts the entries of several pages by team, and joins those of the same client and image.
fn merge(pullers: &mut Vec<Puller>) {
    fn labels(puller: &Puller) -> impl Ord {
        (puller.group_id, &puller.team, &puller.who, &puller.name, &puller.digest, puller.is_direct)
    }

    pullers.sort_by(|left, right| labels(left).cmp(&labels(right)));
    // An identical entry is a repetition. Any other one counts further pulls.
    pullers.dedup();
    pullers.dedup_by(|later, first| {
        if labels(later) != labels(first) {
            return false;
        }

        first.tags.append(&mut later.tags);
        first.pulls += later.pulls;
        if later.first_at.as_str() < first.first_at.as_str() {
            first.first_at = later.first_at.clone();
        }
        if later.last_at.as_str() > first.last_at.as_str() {
            first.last_at = later.last_at.clone();
        }
        true
    });
}

impl Pullers {
    /// Adds the next page of the same search. Once that is the last one, the entries are sorted like those of one page.
    pub fn extend(&mut self, page: Self) {
        for reason in page.missing {
            if !self.missing.contains(&reason) {
                self.missing.push(reason);
            }
        }
        self.pullers.extend(page.pullers);
        self.refused.extend(page.refused);
        self.decision = self.decision.take().or(page.decision);

        self.next_cursor = page.next_cursor;
        if self.next_cursor.is_none() {
            merge(&mut self.pullers);
            merge(&mut self.refused);
        }
    }

    /// Whether nobody is listed, either as served or as refused.
    pub fn is_empty(&self) -> bool {
        self.pullers.is_empty() && self.refused.is_empty()
    }

    /// The number of teams that pulled, such as `2 teams`.
    pub fn summary(&self) -> String {
        let teams: BTreeSet<_> = self.pullers.iter().map(|puller| (puller.group_id, &puller.team)).collect();
        counted(teams.len() as u64, "team")
    }

    /// Whether the audit log may tell more: the answer is about a digest, and a token has pulled it.
    pub fn may_have_machines(&self) -> bool {
        self.digest.is_some() && self.pullers.iter().any(|puller| puller.who.starts_with("token:"))
    }

    fn addresses_of(&self, puller: &Puller) -> Vec<&str> {
        let machines = self.machines.iter().flat_map(|machines| &machines.found);
        let own = machines.filter(|machine| machine.group_id == puller.group_id && machine.who == puller.who);
        own.map(|machine| machine.address.as_str()).collect()
    }

    pub fn to_csv(&self) -> String {
        let served = self.pullers.iter().map(|puller| (puller, if puller.is_direct { "direct" } else { "served" }));
        let refused = self.refused.iter().map(|puller| (puller, "refused"));

        let mut text = "group_id,team,who,name,tags,digest,first_at,last_at,pulls,addresses,outcome\r\n".to_owned();
        for (puller, outcome) in served.chain(refused) {
            let Puller { group_id, team, who, name, tags, digest, first_at, last_at, pulls, .. } = puller;
            let team = csv::name(team);
            let tags = csv::name(&Vec::from_iter(tags.iter().cloned()).join(" "));
            let addresses = if outcome == "refused" { String::new() } else { self.addresses_of(puller).join(" ") };
            text += &csv::line(&[
                group_id, &team, who, name, &tags, digest, first_at, last_at, pulls, &addresses, &outcome,
            ]);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_recognised_by_its_form() {
        let digest = Digest::sha256(b"");
        let short = || PullersSubject::ShortDigest("9afe8af6ac7f".to_owned());
        for (text, expected) in [
            (format!("node@{digest}").as_str(), PullersSubject::Digest(digest)),
            (digest.hex().as_str(), PullersSubject::Digest(digest)),
            ("9AFE8AF6AC7F", short()),
            ("node@sha256:9afe8af6ac7f", short()),
            ("sha256:9afe", PullersSubject::InvalidDigest),
            ("CVE-2027-1234", PullersSubject::Finding),
            ("kube-proxy", PullersSubject::Image),
            ("cafe", PullersSubject::Image),
        ] {
            assert_eq!(PullersSubject::of(text), expected, "{text}");
        }
    }
}
