//! The macro that turns the table in `calls.rs` into code.

/// Defines the enum `Call` with one variant per row, and the functions that read the columns.
///
/// Each function is one `match` over the rows, so the compiler checks that the table is complete.
macro_rules! define_calls {
    (
        notifications {$(
            $(#[$notification_doc:meta])*
            $notification:ident {
                kind: $notification_kind:literal,
                codec: $notification_codec:ty,
                frame: $frame:pat,
            }
        )*}

        requests {$(
            $(#[$doc:meta])*
            $call:ident {
                kind: $kind:literal,
                codec: $codec:ty,
                request: $request:pat $(if $guard:expr)?,
                $(
                    response: $response:pat
                        $(=> { kind: $response_kind:literal, codec: $response_codec:ty })?,
                )+
            }
        )*}
    ) => {
        use bytes::Bytes;
        use corelog_base::GatheredBytes;

        use super::codecs::{NotificationCodec, RequestCodec, ResponseCodec};
        use super::frame::FrameError;
        use super::header::{RawHeader, RequestHeader, ResponseHeader};

        /// A type of request or notification between brokers: one row of the table of calls.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Call {
            $($(#[$notification_doc])* $notification,)*
            $($(#[$doc])* $call,)*
        }

        /// Every kind of frame that can be decoded. A kind appears once per row that defines it.
        #[cfg(test)]
        pub(super) const KINDS: &[u8] =
            &[$($notification_kind,)* $($kind, $($($response_kind,)?)+)*];

        impl Call {
            /// Returns the kind in the header of the request or notification.
            pub(super) fn kind(self) -> u8 {
                match self {
                    $(Self::$notification => $notification_kind,)*
                    $(Self::$call => $kind,)*
                }
            }

            /// Returns whether `response` is a valid response to this call.
            pub(crate) fn expects(self, response: &PeerResponse) -> bool {
                match self {
                    $(Self::$notification => false,)*
                    $(Self::$call => matches!(response, $($response)|+),)*
                }
            }
        }

        impl PeerRequest {
            /// Returns the row of the table that applies to this request.
            pub(crate) fn call(&self) -> Call {
                match self {
                    $($request $(if $guard)? => Call::$call,)*
                }
            }
        }

        impl Frame {
            /// Encodes the frame with its header. The records in a Raft message are not copied.
            pub(crate) fn encode(&self) -> GatheredBytes {
                match self {
                    $($frame => {
                        let header = RawHeader::notification(Call::$notification.kind());
                        <$notification_codec>::encode_notification(header, self)
                    })*
                    Self::Request { reply_core, slot, request } => match request {
                        $($request $(if $guard)? => {
                            let header = RequestHeader::new($kind, *reply_core, *slot);
                            <$codec>::encode_request(header, request)
                        })*
                    },
                    Self::Response { slot, response } => match response {
                        $($($($response => {
                            let header = ResponseHeader::new($response_kind, *slot);
                            <$response_codec>::encode_response(header, response)
                        })?)+)*
                    },
                }
            }

            /// Decodes a frame with the codec of its kind.
            ///
            /// # Errors
            /// If the version or the kind is unknown, or the frame is malformed.
            #[expect(unreachable_patterns, reason = "several rows share a kind and its codec")]
            pub(crate) fn decode(mut bytes: Bytes) -> Result<Self, FrameError> {
                let header = RawHeader::take_from(&mut bytes)?;
                match header.kind() {
                    $($notification_kind => <$notification_codec>::decode_notification(bytes),)*
                    $($kind => <$codec>::decode_request(header.into(), &bytes),)*
                    $($($($response_kind => {
                        <$response_codec>::decode_response(header.into(), &bytes)
                    })?)+)*
                    _ => Err(FrameError),
                }
            }
        }
    };
}

pub(super) use define_calls;
