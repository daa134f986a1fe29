//! Property tests for a loop that embeds the core. `docs/guides/embedding.md` tells users to copy them, so each stands alone.

mod pairs;
mod partitions;
