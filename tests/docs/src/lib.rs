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
        GettingStarted: "docs/getting-started.md",
        Sharing: "docs/sharing.md",
        Tasks: "docs/tasks.md",
        Placement: "docs/placement.md",
        Pairs: "docs/pairs.md",
        Routing: "docs/routing.md",
        State: "docs/state.md",
        Forwarding: "docs/forwarding.md",
        Testing: "docs/testing.md",
        Embedding: "docs/embedding.md",
        Upgrading: "docs/upgrading.md",
        Deploying: "docs/deploying.md",
        Guarantees: "docs/guarantees.md",
        Redis: "docs/redis.md",
        Postgres: "docs/postgres.md",
        Monitoring: "docs/monitoring.md",
        Alternatives: "docs/alternatives.md",
        Protocol: "docs/protocol.md",
        CommandLine: "docs/command-line.md",
        Layouts: "docs/internals/layouts.md",
        Conformance: "docs/internals/conformance.md",
        Verification: "docs/internals/verification.md",
        Performance: "docs/internals/performance.md",
        CrateReadme: "crates/n-and-i/README.md",
        ContractReadme: "crates/n-and-i-contract/README.md",
    }
}
