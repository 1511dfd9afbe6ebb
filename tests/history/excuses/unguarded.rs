//! The table of excuses.

super::row::define_excuses! {
    Example {
        waives: "Replace this row.",
        manual: "A record that was not acknowledged may or may not appear",
    }
}
