//! The reply that each request of a client to a transaction coordinator gets.

use corelog_base::typed_requests;

use super::producer::ProducerIdAndEpoch;
use super::transactions::{
    AddPartitionsParams, DescribeTxnParams, EndTxnParams, InitProducerParams, ListTxnsFilter,
    TxnDescription, TxnOverview, TxnReply, TxnRequest, VerifyPartitionsParams,
};
use crate::Result;

typed_requests! {
    TxnRequest => TxnReply;

    pub InitProducer(params: InitProducerParams) => Producer(ProducerIdAndEpoch);
    pub AddPartitions(params: AddPartitionsParams) => ();
    pub Verify(params: VerifyPartitionsParams) => Partitions(Vec<Result<()>>);
    pub End(params: EndTxnParams) => Producer(ProducerIdAndEpoch);
    pub List(filter: ListTxnsFilter) => Listed(Vec<TxnOverview>);
    pub Describe(params: DescribeTxnParams) => Described(TxnDescription);
}
