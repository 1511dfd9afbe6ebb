//! The reply that a request to each kind of coordinator gets.

use corelog_base::typed_requests;

use crate::api::groups::{GroupReply, GroupRequest};
use crate::api::shares::{ShareStateReply, ShareStateRequest};
use crate::api::transactions::{TxnReply, TxnRequest};
use crate::{CoordinatorReply, CoordinatorRequest};

typed_requests! {
    CoordinatorRequest => CoordinatorReply;

    pub Group(request: GroupRequest) => Group(GroupReply);
    pub Share(request: ShareStateRequest) => Share(ShareStateReply);
    pub Transaction(request: TxnRequest) => Transaction(TxnReply);
}
