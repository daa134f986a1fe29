//! An empty library. The tests in `tests/conformance` run every Redis client on every runtime
//! against the same faults, on real servers.
