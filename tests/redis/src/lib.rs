//! An empty library: the tests are in `tests/`. Some of them run the programs in `src/bin`.
