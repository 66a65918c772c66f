//! Writes the files of an audit log as gateways would, but without running any.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use roadstead_api::iso8601;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{SegmentFolder, SegmentKind, SegmentName};

use crate::audit::segment::SegmentFormat;

/// One `docker pull` of a multi-platform image.
#[derive(Debug, Clone)]
pub(super) struct Pull {
    pub(super) at: Timestamp,
    /// The full name.
    pub(super) name: String,
    pub(super) tag: String,
    /// Decides the digests, together with the name and the tag.
    pub(super) version: u64,
    pub(super) machine: u64,
    pub(super) gateway: u64,
    pub(super) layers: u64,
    /// The time between two requests.
    pub(super) step_ms: u64,
}

impl Pull {
    pub(super) fn of(image: &str, at: Timestamp) -> Self {
        let (name, tag) = image.split_once(':').unwrap();
        let (name, tag) = (name.to_owned(), tag.to_owned());
        Self { at, name, tag, version: 0, machine: 1, gateway: 1, layers: 1, step_ms: 100 }
    }

    /// The digest of the index for 0, of the platform for 1, and else of a layer.
    pub(super) fn digest(&self, part: u64) -> String {
        Digest::sha256(format!("{}:{} {} {part}", self.name, self.tag, self.version).as_bytes()).to_string()
    }

    /// The time and the line of each request.
    pub(super) fn lines(&self) -> Vec<(Timestamp, String)> {
        let Self { name, tag, machine, gateway, .. } = self;
        let (_, image) = name.split_once('/').unwrap();
        let client = format!("10.0.{}.{}", machine / 250, machine % 250 + 1);

        let mut lines = Vec::new();
        for number in 0..3 + self.layers {
            let digest = self.digest(number.saturating_sub(1));
            let (operation, method, reference, is_image) = match number {
                0 => ("manifest", "HEAD", tag, ""),
                1 => ("manifest", "GET", &digest, r#""is_image":false,"#),
                2 => ("manifest", "GET", &digest, r#""is_image":true,"#),
                _ => ("blob", "GET", &digest, ""),
            };
            let at = Timestamp(self.at.0 + number * self.step_ms);
            let request = (at.0 + machine).wrapping_mul(0x9e37_79b9_7f4a_7c15);

            let mut line = format!(r#"{{"at":"{}","gateway":"gw-{gateway}","#, iso8601::format(at));
            write!(line, r#""request_id":"{request:016x}","#).unwrap();
            line +=
                r#""principal":{"kind":"token","id":3,"name":"runners"},"group_id":1,"kind":"pull","registry_id":1,"#;
            write!(line, r#""operation":"{operation}","method":"{method}","image":"{image}","name":"{name}","#)
                .unwrap();
            write!(line, r#""reference":"{reference}","digest":"{digest}",{is_image}"#).unwrap();
            line += r#""upstream_id":1,"upstream":"hub","cache":"hit","status":200,"#;
            writeln!(line, r#""bytes":{},"duration_ms":{},"client":"{client}"}}"#, 1000 * number, request % 40)
                .unwrap();
            lines.push((at, line));
        }
        lines
    }
}

/// Collects lines into one file for each gateway and minute.
#[derive(Default)]
pub(super) struct Files(BTreeMap<(u64, u64), String>);

impl Files {
    pub(super) fn add(&mut self, pull: &Pull) {
        for (at, line) in pull.lines() {
            self.add_line(pull.gateway, at, &line);
        }
    }

    pub(super) fn add_line(&mut self, gateway: u64, at: Timestamp, line: &str) {
        self.0.entry((at.0 / 60_000, gateway)).or_default().push_str(line);
    }

    /// The signed files, oldest first.
    pub(super) fn encode(self, format: &SegmentFormat) -> impl Iterator<Item = (SegmentName, Vec<u8>)> {
        self.0.into_iter().map(move |((minute, gateway), lines)| {
            let start = Timestamp(minute * 60_000);
            let file = format!("gw-{gateway}-{:015}-{minute:016x}.jsonl.gz", start.0);
            let name = SegmentName::new(SegmentFolder::of(SegmentKind::Pulls, start), file).unwrap();
            let content = format.encode(&name, lines.as_bytes()).unwrap();
            (name, content)
        })
    }
}
