//! The partitions protocol, for your own event loop or your own store.
//!
//! A service that calls [`discover`](crate::discover) needs nothing from this module.
//!
//! | to | use |
//! |---|---|
//! | run a worker in your own event loop | [`Worker`]. [Its module](worker) has an example. |
//! | implement a [`LeaseStore`](crate::LeaseStore) | [`Table`], which turns a [`Request`] into an [`Answer`] |
//! | support owner lookups and load balancing in that store | [`Notes`], which turns a [`ViewRequest`] into a [`ViewReply`] |
//!
//! These items come from the crate `n-and-i-core`, which does no I/O.

#[doc(inline)]
pub use n_and_i_core::partitions::{
    Advice, Answer, Command, Diagnostic, Era, Granted, InvalidAnswer, InvalidNote,
    InvalidPartitions, InvalidProposal, InvalidTable, InvalidTerms, Lease, Note, Notes,
    PartitionSet, Phase, Proposal, Reason, Renewed, Request, Says, Seen, Stamped, Table, Terms,
    View, ViewReply, ViewRequest, ViewVersion, Worker, WorkerView, worker,
};
