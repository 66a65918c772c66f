//! Protobuf conversions for the marks of gateways.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::pb::meta::v1 as pb;
use crate::records::marks::{FormerRegion, Gap, LogPosition, Marks, MarksHistory, MarksView, Period, RecordMarks};
use crate::records::statistics::StatisticsRow;

field_by_field! {
    Marks {
        gateway, region, run, sequence, started_at, ended_at, counted, uploaded, is_settled, position, partly_counted,
        uncounted, reported_at
    }
    LogPosition { file, offset }
    Period { from, to }
    RecordMarks { marks, adopts, rows in reported_rows }
    Gap { records, cause, gateway, region, from, to }
    MarksHistory { gaps, regions, restored_at, forgotten_until }
    FormerRegion { region, until }
    MarksView { runs, history, sessions, lost_gateways }
}

required_field!(Marks => pb::Marks);
required_field!(MarksHistory => pb::MarksHistory);

/// Converts the counts of a report in the same way as those of `RecordStatistics`.
mod reported_rows {
    use super::{DecodeError, StatisticsRow, WireField, pb};

    pub(super) fn to_wire<Rows: WireField<pb::RecordStatistics>>(rows: &Rows) -> Option<pb::RecordStatistics> {
        Some(rows.to_wire()).filter(|wire| !wire.rows.is_empty())
    }

    pub(super) fn from_wire(
        wire: Option<pb::RecordStatistics>,
        message: &'static str,
        field: &'static str,
    ) -> Result<Vec<StatisticsRow>, DecodeError> {
        WireField::<pb::RecordStatistics>::from_wire(wire.unwrap_or_default(), message, field)
    }
}
