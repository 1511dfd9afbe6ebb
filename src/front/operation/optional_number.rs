//! The optional numbers of requests. Both protocols send a negative value for a missing one.

/// Returns a request's epoch, offset, id or duration, or `None` if it is negative.
pub(crate) fn non_negative<T: PartialOrd + From<i8>>(value: T) -> Option<T> {
    if value < T::from(0) {
        return None;
    }
    Some(value)
}
