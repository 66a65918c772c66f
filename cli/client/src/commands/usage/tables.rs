//! Renders the reports of `roadstead usage`. Each has a summary sentence and a table.

use roadstead_api::{
    ManifestDownloads, PullLimitUse, Saved, Savings, Time, TrafficGrouping, TrafficOwner, TrafficSpan,
};
use roadstead_cli_common::text_forms::{UNKNOWN, aligned};
use roadstead_proto::text::{count, counted};

use crate::names::{GROUP, NamedColumn, Names};
use crate::output::{cell, rows, size, time};

pub(crate) fn savings(savings: &Savings, by: TrafficGrouping, names: &Names) -> String {
    let Saved { served_bytes, downloaded_bytes, saved_bytes, saved_money, saved_seconds, .. } = savings.total;
    let served = size(served_bytes);
    let downloaded = size(downloaded_bytes);
    let sentence = if served_bytes == 0 && downloaded_bytes == 0 {
        "Nothing was served or downloaded".to_owned()
    } else if saved_bytes <= 0 {
        format!("The cache has saved nothing yet: it served {served} and downloaded {downloaded}")
    } else {
        let waiting = saved_seconds.filter(|seconds| *seconds > 0.0);
        let waiting = waiting.map(|seconds| format!(" and {} of waiting", duration(seconds))).unwrap_or_default();
        let cost = match (saved_money, savings.price_per_gb) {
            (Some(saved), Some(price)) => format!(" ({} at ${price} per GB)", money(saved)),
            _ => String::new(),
        };
        format!(
            "The cache saved {} of downloads{cost}{waiting}: it served {served} and downloaded {downloaded}",
            signed_size(saved_bytes),
        )
    };

    let by_name = by.name().to_uppercase();
    let mut head = vec![by_name.as_str(), "PULLS", "SERVED", "DOWNLOADED", "SAVED", "WAITING"];
    if savings.price_per_gb.is_some() {
        head.push("MONEY");
    }

    let lines = savings.parts.iter().map(|part| {
        let saved = &part.saved;
        let mut line = vec![
            owner(&part.owner, by, names),
            count(saved.pulls),
            size(saved.served_bytes),
            size(saved.downloaded_bytes),
            signed_size(saved.saved_bytes),
            saved.saved_seconds.map_or_else(|| UNKNOWN.to_owned(), duration),
        ];
        line.extend(saved.saved_money.map(money));
        line
    });
    report_text(&sentence, &savings.span, &aligned(&head, lines))
}

pub(crate) fn pull_limit(limit: &PullLimitUse, names: &Names) -> String {
    let columns: [NamedColumn<ManifestDownloads>; 4] = [
        ("MANIFESTS", |account, _| cell(account.manifest_downloads)),
        ("UPSTREAM", |account, names| upstream(account.upstream_id, names)),
        (GROUP, |account, names| account.group_id.map_or_else(|| UNKNOWN.to_owned(), |id| names.group(id))),
        ("WHO", |account, _| cell(account.account())),
    ];

    let sentence = match limit.accounts.first() {
        None => "No manifests were downloaded for the registries that this token can see".to_owned(),
        Some(most) => {
            let of_upstream = limit.accounts.iter().filter(|account| account.upstream_id == most.upstream_id);
            let total = of_upstream.map(|account| account.manifest_downloads).fold(0, u64::saturating_add);
            format!(
                "{} caused {} of {} from upstream `{}`",
                cell(most.account()),
                most.manifest_downloads,
                counted(total, "manifest download"),
                upstream(most.upstream_id, names)
            )
        }
    };
    report_text(&sentence, &limit.span, &rows(&names.columns(&columns), &limit.accounts))
}

/// Assembles a report: the summary `sentence`, completed with "between FROM and TO UTC", and then `table`, unless the
/// table has no rows.
fn report_text(sentence: &str, span: &TrafficSpan, table: &str) -> String {
    let mut text = format!("{sentence} between {} and {} UTC.\n", minute(&span.from), minute(&span.to));
    if table.lines().nth(1).is_some() {
        text.push_str(&format!("\n{table}"));
    }
    if !span.is_complete {
        text.push_str(
            "\nThere is too much traffic to report, so the oldest is omitted. Select a shorter period or a single \
             registry.\n",
        );
    }
    text
}

fn owner(owner: &TrafficOwner, by: TrafficGrouping, names: &Names) -> String {
    let name = match by {
        TrafficGrouping::Group => owner.group_id.map(|id| names.group(id)),
        TrafficGrouping::Registry => owner.registry_id.map(|id| names.registry(id)),
        TrafficGrouping::Upstream => owner.upstream_id.map(|id| names.upstream(id)),
    };
    name.unwrap_or_else(|| UNKNOWN.to_owned())
}

fn upstream(id: Option<u64>, names: &Names) -> String {
    id.map_or_else(|| UNKNOWN.to_owned(), |id| names.upstream(id))
}

fn minute(at: &Time) -> String {
    time(at).chars().take("2026-11-27 08:00".len()).collect()
}

fn signed_size(bytes: i64) -> String {
    format!("{}{}", if bytes < 0 { "-" } else { "" }, size(bytes.unsigned_abs()))
}

fn money(dollars: f64) -> String {
    match dollars {
        ..=-0.005 => format!("-${:.2}", -dollars),
        ..=0.0 => "$0".to_owned(),
        ..0.01 => "< $0.01".to_owned(),
        _ => format!("${dollars:.2}"),
    }
}

fn duration(seconds: f64) -> String {
    match seconds.abs() {
        ..60.0 => format!("{seconds:.1} s"),
        60.0..3600.0 => format!("{:.1} min", seconds / 60.0),
        _ => format!("{:.1} h", seconds / 3600.0),
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn span() -> TrafficSpan {
        TrafficSpan { from: Timestamp(0).into(), to: Timestamp(3_600_000).into(), is_complete: true }
    }

    #[test]
    fn savings_name_the_waiting_time_only_if_it_is_known() {
        let text = |total| {
            let savings = Savings { span: span(), price_per_gb: Some(0.05), total, parts: Vec::new() };
            let text = super::savings(&savings, TrafficGrouping::Upstream, &Names::default());
            text.strip_suffix(" between 1970-01-01 00:00 and 1970-01-01 01:00 UTC.\n").unwrap().to_owned()
        };
        let saved = Saved {
            served_bytes: 3 << 30,
            downloaded_bytes: 1 << 30,
            saved_bytes: 2 << 30,
            saved_money: Some(0.107),
            ..Saved::default()
        };

        assert_eq!(
            text(saved),
            "The cache saved 2.15 GB of downloads ($0.11 at $0.05 per GB): it served 3.22 GB and downloaded 1.07 GB"
        );
        assert!(text(Saved { saved_seconds: Some(90.0), ..saved }).contains("per GB) and 1.5 min of waiting: "));
        assert!(text(Saved { saved_bytes: -1, ..saved }).starts_with("The cache has saved nothing yet"));
        assert_eq!(text(Saved::default()), "Nothing was served or downloaded");
    }

    #[test]
    fn the_largest_user_of_a_pull_limit_is_compared_with_its_upstream() {
        let account = |upstream, who: Option<&str>, manifest_downloads| ManifestDownloads {
            upstream_id: Some(upstream),
            group_id: who.and(Some(1)),
            who: who.map(str::to_owned),
            manifest_downloads,
        };
        let accounts = vec![account(1, Some("token:ci"), 70), account(2, Some("anonymous"), 50), account(1, None, 30)];
        let text = pull_limit(&PullLimitUse { span: span(), accounts }, &Names::default());
        assert!(
            text.starts_with("token:ci caused 70 of 100 manifest downloads from upstream `1` between 1970"),
            "{text}"
        );
        assert!(text.ends_with("other groups\n"), "{text}");
    }
}
