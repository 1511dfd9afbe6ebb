//! Requests whose type names their reply.
//!
//! Requests and replies travel between cores as two enums, and nothing in an enum says which reply
//! answers which request. A table of [`typed_requests!`](crate::typed_requests) says it once. A
//! caller then sends a row's struct, and receives the content of that row's reply.

/// An enum of all the requests that one receiver handles.
pub trait RequestEnum {
    /// The enum of that receiver's replies.
    type ReplyEnum;
}

/// A request that travels as a variant of `E`, and whose reply has a known type.
pub trait TypedRequest<E: RequestEnum> {
    /// The content of the reply to this request.
    type Reply;

    /// Wraps the request for its way to the receiver.
    fn into_enum(self) -> E;

    /// Returns the content of `reply`, or `None` if it answers another kind of request.
    fn try_unpack_reply(reply: E::ReplyEnum) -> Option<Self::Reply>;

    /// Returns the content of the reply to this request.
    ///
    /// # Panics
    /// If `reply` answers another kind of request, which is a bug in the receiver.
    #[inline]
    fn unpack_reply(reply: E::ReplyEnum) -> Self::Reply {
        let Some(content) = Self::try_unpack_reply(reply) else {
            let request = std::any::type_name::<Self>();
            panic!("{request} got the reply to another kind of request");
        };
        content
    }
}

/// A caller that passes on any request sends the enum itself, and receives the whole reply.
impl<E: RequestEnum> TypedRequest<E> for E {
    type Reply = E::ReplyEnum;

    fn into_enum(self) -> E {
        self
    }

    fn try_unpack_reply(reply: E::ReplyEnum) -> Option<Self::Reply> {
        Some(reply)
    }
}

/// Defines one [`TypedRequest`] per row of a table.
///
/// The first line names the two enums. A row has a variant of the first enum, and defines a struct
/// with the same name and fields. After the arrow stands the variant of the reply, or `()` if the
/// caller needs only to know that the request has succeeded.
///
/// ```text
/// typed_requests! {
///     Request => Reply;
///
///     pub Get(key: u8) => Value(u64);
///     pub Put { key: u8, value: u64 } => ();
/// }
/// ```
#[macro_export]
macro_rules! typed_requests {
    (
        $requests:ident => $replies:ident;
        $(
            $(#[$attribute:meta])*
            $visibility:vis $name:ident $fields:tt => $($reply:ident)? ($($content:ty)?);
        )*
    ) => {
        impl $crate::RequestEnum for $requests {
            type ReplyEnum = $replies;
        }

        $(
            $crate::typed_requests!(
                @struct
                #[doc = concat!("The typed form of [`", stringify!($requests), "::", stringify!($name), "`].")]
                $(#[$attribute])*
                $visibility $name $fields
            );

            impl $crate::TypedRequest<$requests> for $name {
                $crate::typed_requests!(@request $requests $name $fields);
                $crate::typed_requests!(@reply $replies $($reply)? ($($content)?));
            }
        )*
    };

    (@struct $(#[$attribute:meta])* $visibility:vis $name:ident {}) => {
        $(#[$attribute])*
        $visibility struct $name;
    };
    (@struct $(#[$attribute:meta])* $visibility:vis $name:ident ($($field:ident: $type:ty),+)) => {
        $(#[$attribute])*
        $visibility struct $name($($visibility $type),+);
    };
    (@struct $(#[$attribute:meta])* $visibility:vis $name:ident {$($field:ident: $type:ty),+}) => {
        $(#[$attribute])*
        $visibility struct $name { $($visibility $field: $type),+ }
    };

    (@request $requests:ident $name:ident ($($field:ident: $type:ty),+)) => {
        #[inline]
        fn into_enum(self) -> $requests {
            let Self($($field),+) = self;
            $requests::$name($($field),+)
        }
    };
    (@request $requests:ident $name:ident {$($field:ident: $type:ty),*}) => {
        #[inline]
        fn into_enum(self) -> $requests {
            $requests::$name { $($field: self.$field),* }
        }
    };

    (@reply $replies:ident ()) => {
        type Reply = ();

        fn try_unpack_reply(_: $replies) -> Option<()> {
            Some(())
        }
    };
    (@reply $replies:ident $reply:ident ($content:ty)) => {
        type Reply = $content;

        #[inline]
        fn try_unpack_reply(reply: $replies) -> Option<$content> {
            match reply {
                $replies::$reply(content) => Some(content),
                _ => None,
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(PartialEq, Debug)]
    enum Request {
        Get(u8),
        Put { key: u8, value: u64 },
        Count,
    }

    enum Reply {
        Value(u64),
        Count(usize),
    }

    typed_requests! {
        Request => Reply;

        Get(key: u8) => Value(u64);
        Put { key: u8, value: u64 } => ();
        Count {} => Count(usize);
    }

    #[test]
    fn each_row_wraps_its_request_and_unpacks_its_reply() {
        assert_eq!(Get(1).into_enum(), Request::Get(1));
        assert_eq!(Get::unpack_reply(Reply::Value(7)), 7);

        let put = Put { key: 1, value: 7 };
        assert_eq!(put.into_enum(), Request::Put { key: 1, value: 7 });

        assert_eq!(Count.into_enum(), Request::Count);
        assert_eq!(Count::unpack_reply(Reply::Count(2)), 2);
    }

    #[test]
    #[should_panic(expected = "Get got the reply to another kind of request")]
    fn the_wrong_reply_names_its_request() {
        Get::unpack_reply(Reply::Count(2));
    }
}
