//! Formats API responses as tables, in the style of kubectl.

use comfy_table::{ContentArrangement, Table, presets};
use sidecar_util::http::SignerStatus;
use sidecar_util::{RAO_PER_TAO, Score, Tao};

/// Shown for missing values.
pub(super) const NONE: &str = "-";

pub(super) fn table(heads: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    align(Table::new().set_header(heads.to_vec()).add_rows(rows))
}

/// Formats names and values as a list with one pair per line, and aligns the values.
pub(super) fn list(rows: &[(&str, String)]) -> String {
    align(Table::new().add_rows(rows.iter().map(|(name, value)| [*name, value.as_str()])))
}

fn align(table: &mut Table) -> String {
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    for column in table.column_iter_mut() {
        column.set_padding((0, 3));
    }
    table.trim_fmt() + "\n"
}

/// Returns the serialised name of a unit enum variant.
pub(super) fn word<T: serde::Serialize>(value: T) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        _ => NONE.to_owned(),
    }
}

pub(super) fn or_none<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

pub(super) fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

pub(super) fn share(score: Score) -> String {
    format!("{:.4}", score.as_f64())
}

/// Formats an amount of TAO or alpha. A fractional amount is rounded to 4 of its 9 decimals.
pub(super) fn amount(tao: Tao) -> String {
    if tao.rao.is_multiple_of(RAO_PER_TAO) { tao.to_string() } else { format!("{:.4}", tao.as_f64()) }
}

pub(super) fn state_of(signer: &SignerStatus) -> String {
    word(signer.state) + &signer.detail.as_ref().map_or_default(|detail| format!(": {detail}"))
}
