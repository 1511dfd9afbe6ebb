//! Searches and sorts a list, and cuts one page out of it.

use serde_json::{Value, json};

use super::refusal::Refusal;

/// Rows in one page.
const ROWS_MAX: usize = 50;
/// Rows of a list that has no pages.
pub(super) const UNPAGED_MAX: usize = 1_000;
const NAME: &str = "name";

/// What a viewer wants of a list.
#[derive(Default)]
pub(crate) struct Listing {
    /// A name must contain each of these words, in any case.
    pub(crate) search: String,
    /// `name`, or the key of a figure. None is the first figure.
    pub(crate) sort: Option<String>,
    /// None is `ascending` for names, and `descending` for figures.
    pub(crate) order: Option<String>,
    pub(crate) first: usize,
}

/// Its key, and its value in a row if that is known.
pub(super) type Figure<T> = (&'static str, fn(&T) -> Option<i128>);

impl Listing {
    /// Unknown figures come last in both orders. Equal ones go by name, so that rows stay in place.
    pub(super) fn page<T>(
        &self,
        mut rows: Vec<T>,
        name: fn(&T) -> &str,
        figures: &[Figure<T>],
        shown: impl Fn(&T) -> Value,
    ) -> Result<Value, Refusal> {
        let keys: Vec<&str> = figures.iter().map(|(key, _)| *key).chain([NAME]).collect();
        let sort = self.sort.as_deref().unwrap_or(keys[0]);
        if !keys.contains(&sort) {
            return Err(Refusal::Invalid(format!(
                "sort must be one of {}",
                keys.join(", ")
            )));
        }
        let (order, sign) = match (self.order.as_deref(), sort) {
            (Some("ascending"), _) | (None, NAME) => ("ascending", 1),
            (Some("descending") | None, _) => ("descending", -1),
            _ => {
                return Err(Refusal::Invalid(
                    "order must be ascending or descending".to_owned(),
                ));
            }
        };
        let total = rows.len();
        let search = self.search.to_lowercase();
        rows.retain(|row| {
            let name = name(row).to_lowercase();
            search.split_whitespace().all(|word| name.contains(word))
        });
        rows.sort_by(|a, b| name(a).cmp(name(b)));
        match figures.iter().find(|(key, _)| *key == sort) {
            Some((_, figure)) => {
                rows.sort_by_key(|row| figure(row).map_or(i128::MAX, |value| sign * value))
            }
            None if sign < 0 => rows.reverse(),
            None => {}
        }
        let page: Vec<Value> = rows
            .iter()
            .skip(self.first)
            .take(ROWS_MAX)
            .map(shown)
            .collect();
        Ok(json!({
            "total": total,
            "matching": rows.len(),
            "first": self.first,
            "per_page": ROWS_MAX,
            "sort": sort,
            "order": order,
            "rows": page,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of the first topic is unknown.
    fn page(search: &str, sort: &str, order: Option<&str>, first: usize) -> Result<Value, Refusal> {
        let rows = (0..10_000).map(|n| (format!("Topic-{n:04}"), (n > 0).then_some(n / 2)));
        let rows: Vec<(String, Option<i128>)> = rows.collect();
        let listing = Listing {
            search: search.into(),
            sort: Some(sort.into()),
            order: order.map(str::to_owned),
            first,
        };
        listing.page(
            rows,
            |row| &row.0,
            &[("size", |row| row.1)],
            |row| json!(row.0),
        )
    }

    #[test]
    fn all_of_ten_thousand_rows_are_searched_and_sorted() {
        for (search, sort, order, first, matching, top) in [
            ("", "size", None, 0, 10_000, "Topic-9998"),
            ("", "size", None, 9_999, 10_000, "Topic-0000"),
            ("", "size", Some("ascending"), 0, 10_000, "Topic-0001"),
            ("", "name", None, 50, 10_000, "Topic-0050"),
            (
                "-77 tOPIC",
                "name",
                Some("descending"),
                0,
                100,
                "Topic-7799",
            ),
        ] {
            let page = page(search, sort, order, first).unwrap();
            assert_eq!(page["matching"], matching);
            assert_eq!(page["rows"][0], top);
            assert!(page["rows"][ROWS_MAX].is_null());
        }
        assert!(
            page("", "age", None, 0)
                .unwrap_err()
                .why()
                .ends_with("size, name")
        );
        assert!(page("", "size", Some("up"), 0).is_err());
    }
}
