//! The overview's section on the traffic that the cache has saved: an hourly chart, and totals for today and for 30
//! days.

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use http::header::SET_COOKIE;
use roadstead_api::{Saved, SavingsQuery, Time, TrafficFilter, TrafficPeriod, TrafficQuery, TrafficStep, v1};
use roadstead_proto::time::{DAY, Timestamp};

use crate::browser::PREFERENCE_LIFETIME;
use crate::components::{Chart, Form, Series};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, LocalClock, timestamp};
use crate::visit::Visit;

const HOUR_MS: u64 = 3_600_000;
/// The shortest time that the chart covers. A curve needs more than one point.
const CHART_HOURS_MIN: u64 = 6;
/// The name of the cookie with the visitor's price per GB of traffic and its currency. The server stores neither.
const PRICE: &str = "price";

#[derive(Template)]
#[template(path = "overview/savings.html")]
pub struct SavingsSection {
    chart: Option<Chart>,
    today: Saved,
    month: Saved,
    /// The price and the currency of the estimates.
    price: Fields,
    form: Form,
}

html_safe!(SavingsSection);

impl SavingsSection {
    /// `None` if nothing was pulled in 30 days. `refused` is the form for the price, if that was invalid.
    pub async fn read(visit: &Visit, refused: Option<Form>) -> Result<Option<Self>> {
        let price = match visit.cookie(PRICE).map(|text| Fields::parse(text.as_bytes())) {
            Some(stored) if price_of(&stored).is_ok() => stored,
            _ => Fields::of("currency", "$"),
        };

        let saved_since = async |from: Time| {
            let query = SavingsQuery {
                filter: TrafficFilter::since(from),
                group_by: None,
                price_per_gb: price_of(&price).ok(),
            };
            visit.api.call(v1::SHOW_SAVINGS.fields(&query)).await.map(|savings| savings.total)
        };
        let month_ago = visit.clock.before(30 * DAY);
        let by_hour = TrafficQuery::new(TrafficFilter::since(month_ago.clone()), TrafficStep::Hour);
        // The queries run concurrently. Each one first makes the gateway flush its newest counters to the metadata
        // store, and concurrent queries share one flush.
        let (month, today, traffic) = tokio::try_join!(
            saved_since(month_ago),
            saved_since(visit.clock.midnight(visit.clock.now).into()),
            visit.api.call(v1::SHOW_TRAFFIC.fields(&by_hour)),
        )?;

        if month.pulls == 0 {
            return Ok(None);
        }

        let chart = chart(&traffic.periods, &visit.clock);
        let form = refused.unwrap_or_else(|| Form::new(price.clone()));
        Ok(Some(Self { chart, today, month, price, form }))
    }

    fn money(&self, saved: &Saved) -> Option<String> {
        Some(format::money(saved.saved_money?, self.price.text("currency")))
    }

    fn rows(&self) -> [(&'static str, &Saved); 2] {
        [("Today", &self.today), ("Last 30 days", &self.month)]
    }
}

/// The saved bytes, or 0 if they are negative. That happens if more was downloaded in advance than clients have pulled.
fn saved_bytes(saved: &Saved) -> u64 {
    u64::try_from(saved.saved_bytes).unwrap_or(0)
}

fn price_of(fields: &Fields) -> Result<f64> {
    if fields.text("currency").chars().count() > 3 {
        return Err(PageError::field("currency", "enter at most three characters, such as $ or EUR"));
    }
    let price = fields.parsed("price").filter(|price| (0.0..=1e6).contains(price));
    price.ok_or_else(|| PageError::field("price", "enter a number with a decimal point, such as 0.05"))
}

pub fn set_price(visit: &Visit) -> Result {
    let price = price_of(&visit.form)?;
    let value = Fields::of("price", price).with("currency", visit.form.text("currency")).link("");
    let cookie = visit.set_cookie(PRICE, value.trim_start_matches('?'), PREFERENCE_LIFETIME);
    Ok(([(SET_COOKIE, cookie)], Redirect::to("/ui/")).into_response())
}

/// The hourly chart of served and downloaded bytes. It begins with the first traffic, or earlier if that is very recent.
/// `None` without traffic.
fn chart(periods: &[TrafficPeriod], clock: &LocalClock) -> Option<Chart> {
    let hour_of = |period: &TrafficPeriod| timestamp(&period.start).0 / HOUR_MS;
    let last = hour_of(periods.last()?).max(clock.now.0 / HOUR_MS);
    let first = hour_of(periods.first()?).min(last.saturating_sub(CHART_HOURS_MIN));
    let values = |bytes: fn(&TrafficPeriod) -> u64| {
        let mut values = vec![0.0; (first..=last).count()];
        for period in periods {
            if let Some(value) = values.get_mut(hour_of(period).saturating_sub(first) as usize) {
                *value += bytes(period) as f64;
            }
        }
        values
    };

    let axis = if last - first > 72 { "%-d %b" } else { "%H:%M" };
    let time = |hour| Timestamp(hour * HOUR_MS);
    let sum = |bytes: fn(&TrafficPeriod) -> u64| format::bytes(periods.iter().map(bytes).sum::<u64>());

    Some(Chart {
        title: "Cache savings".to_owned(),
        summary: format!(
            "Bytes per hour since {}: {} served to clients, and {} downloaded from upstreams.",
            clock.format(time(first), "%-d %B"),
            sum(|period| period.served_bytes),
            sum(|period| period.downloaded_bytes),
        ),
        height: 220.0,
        times: (first..=last)
            .map(|hour| (clock.format(time(hour), axis), clock.format(time(hour), "%a %-d %b, %H:%M")))
            .collect(),
        series: vec![
            Series {
                name: "served to clients",
                fill: "f-accent-soft",
                line: "l-accent",
                values: values(|period| period.served_bytes),
            },
            Series {
                name: "downloaded from upstreams",
                fill: "f-dim",
                line: "",
                values: values(|period| period.downloaded_bytes),
            },
        ],
        unit: |bytes| format!("{}/h", format::bytes(bytes as u64).replace(".00", "").replace(".0\u{a0}", "\u{a0}")),
    })
}
