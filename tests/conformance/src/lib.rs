//! Every client on every runtime, held to the same faults on real Redis servers: in
//! `tests/conformance`.
