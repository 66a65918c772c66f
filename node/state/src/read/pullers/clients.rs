//! Lists the accounts that have pulled digests of a repository, for notices and hazards.

use std::collections::BTreeSet;

use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::records::notices::{ClientsPage, ClientsQuery, ImageClient};
use roadstead_proto::records::statistics::PullerRow;

use crate::records::bound;
use crate::rows::{Rows, RowsError};
use crate::table::{PULLERS, PULLS};

/// The number of rows that one page examines.
const PAGE: usize = 5000;

/// The first byte of a cursor names its table. The legacy table is read first, so that no row is missed while the
/// migration moves it to the other.
const IN_LEGACY: u8 = 0;
const IN_PULLS: u8 = 1;

pub(crate) fn clients(rows: &dyn Rows, query: &ClientsQuery) -> Result<ClientsPage, RowsError> {
    let repository = (query.group, &query.repository);
    let (table, after) = query.after.as_deref().and_then(<[u8]>::split_first).unwrap_or((&IN_LEGACY, &[]));
    let (legacy, after) = match *table {
        IN_LEGACY => (PULLERS.scan(rows, repository, Some(after), PAGE)?, None),
        _ => (Vec::new(), Some(after)),
    };

    let mut pullers = Vec::new();
    for row in &legacy {
        pullers.push(PullerRow { key: row.key()?, counts: row.value()? });
    }

    let next = if let Some(last) = legacy.last() {
        Some([&[IN_LEGACY], last.key_bytes()].concat())
    } else {
        let batch = PULLS.scan(rows, repository, after, PAGE)?;
        for row in &batch {
            let key = row.key()?;
            pullers.extend(row.value()?.variants.into_iter().map(|variant| variant.into_row(&key)));
        }
        batch.get(PAGE - 1).map(|last| [&[IN_PULLS], last.key_bytes()].concat())
    };

    let mut distinct = BTreeSet::new();
    for PullerRow { key, counts } in pullers {
        if key.is_refusal() || counts.last_pulled_at.unwrap_or_default() < query.from {
            continue;
        }

        let account = if key.account.starts_with(ANONYMOUS) { ANONYMOUS.to_owned() } else { key.account };
        distinct.insert(ImageClient { upstream: key.upstream, digest: key.digest, tag: key.tag, account });
    }

    let dropped_at = bound::count(rows, Some(query.group))?.dropped_at;
    Ok(ClientsPage { clients: distinct.into_iter().collect(), dropped_at, next })
}
