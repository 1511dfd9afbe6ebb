//! The encodings of the notifications about leaders and ISRs.

use bytes::Bytes;
use corelog_base::{GatheredBytes, NodeId};

use super::archive::WireType;
use super::traits::{NotificationCodec, wrong_codec};
use super::v1::{IsrUpdateV1, LeaderAnnouncementV1};
use crate::remote::frame::{Frame, FrameError};
use crate::remote::header::RawHeader;

/// The codec of announcements of leaders.
pub(in crate::remote) struct LeadersCodec;

impl NotificationCodec for LeadersCodec {
    fn encode_notification(header: RawHeader, frame: &Frame) -> GatheredBytes {
        let Frame::Leaders(leaders) = frame else { wrong_codec() };

        let leaders: Vec<_> = leaders.iter().map(LeaderAnnouncementV1::from).collect();
        header.encode_with([leaders.to_archive()])
    }

    fn decode_notification(body: Bytes) -> Result<Frame, FrameError> {
        let leaders = Vec::<LeaderAnnouncementV1>::from_archive(&body)?;
        Ok(Frame::Leaders(leaders.iter().map(Into::into).collect()))
    }
}

/// The codec of announcements of out-of-sync replicas.
pub(in crate::remote) struct IsrCodec;

impl NotificationCodec for IsrCodec {
    fn encode_notification(header: RawHeader, frame: &Frame) -> GatheredBytes {
        let Frame::Isr(updates) = frame else { wrong_codec() };

        let updates: Vec<_> = updates.iter().map(IsrUpdateV1::from).collect();
        header.encode_with([updates.to_archive()])
    }

    fn decode_notification(body: Bytes) -> Result<Frame, FrameError> {
        let updates = Vec::<IsrUpdateV1>::from_archive(&body)?;
        Ok(Frame::Isr(updates.into_iter().map(Into::into).collect()))
    }
}

/// The codec of [`Frame::ElectPreferred`]. The body is an archived node id.
pub(in crate::remote) struct ElectPreferredCodec;

impl NotificationCodec for ElectPreferredCodec {
    fn encode_notification(header: RawHeader, frame: &Frame) -> GatheredBytes {
        let Frame::ElectPreferred(node) = frame else { wrong_codec() };
        header.encode_with([node.0.to_archive()])
    }

    fn decode_notification(body: Bytes) -> Result<Frame, FrameError> {
        Ok(Frame::ElectPreferred(NodeId(i32::from_archive(&body)?)))
    }
}
