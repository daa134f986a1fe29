//! The Rust snippets of the README and the guides, compiled and run as documentation tests.

#[cfg(doctest)]
mod snippets {
    macro_rules! snippets {
        ($($name:ident: $file:literal),+ $(,)?) => {
            $(#[doc = include_str!(concat!("../../../", $file))] struct $name;)+
        };
    }

    snippets! {
        Readme: "README.md",
        GettingStarted: "docs/guides/getting-started.md",
        Sharing: "docs/guides/partitions.md",
        Tasks: "docs/guides/tasks.md",
        Placement: "docs/guides/load-balancing.md",
        Pairs: "docs/guides/pairs.md",
        Routing: "docs/guides/routing.md",
        State: "docs/guides/state.md",
        Forwarding: "docs/guides/forwarding.md",
        Testing: "docs/guides/testing.md",
        Embedding: "docs/guides/embedding.md",
        Upgrading: "docs/operations/upgrading.md",
        Deploying: "docs/operations/deploying.md",
        Guarantees: "docs/reference/guarantees.md",
        Redis: "docs/operations/redis.md",
        Postgres: "docs/operations/postgres.md",
        Monitoring: "docs/operations/monitoring.md",
        Alternatives: "docs/reference/alternatives.md",
        Protocol: "docs/internals/pairs-protocol.md",
        CommandLine: "docs/reference/command-line.md",
        Layouts: "docs/internals/layouts.md",
        Conformance: "docs/internals/conformance.md",
        Verification: "docs/internals/verification.md",
        Performance: "docs/reference/performance.md",
        CrateReadme: "crates/n-and-i/README.md",
        ContractReadme: "crates/n-and-i-contract/README.md",
    }
}
