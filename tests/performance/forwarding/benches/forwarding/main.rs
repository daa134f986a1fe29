//! Measures the forwarding layer with h2load, beside nginx as a plain reverse proxy.
//!
//! Every server has one thread. All cases take turns in several rounds, and each ratio is the
//! median of the rounds, so that a change in the machine's speed affects both of its sides.
//!
//! h2load keeps 64 small GET requests under way. The layer and nginx forward to the same axum
//! server, nginx with upstream keepalive. With HTTP/2 callers, nginx forwards by HTTP/1.1, and the
//! layer by HTTP/2. The CPU times are those of the server that h2load calls, which is the one that
//! forwards. Over HTTP/1.1, the layer and nginx spend the same time in the kernel, and most of the
//! layer's other time is spread over hyper, Tokio and the allocator.
//!
//! The rates of the seven rounds differ by a factor of about two, so trust the CPU times more.
//!
//! Most of what `codegen-units = 1` saves comes from the 64 KB that hyper reserves for up to 1,000
//! headers in each response: with that setting, the compiler does not fill this memory.

mod load;
mod servers;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use load::{H2load, Protocol, Sample};
use servers::{Nginx, Replicas, Server};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ROUNDS: usize = 7;
const WARM_UP: Duration = Duration::from_millis(200);
const RUN: Duration = Duration::from_millis(600);

/// Servers that do the same job. The first is the baseline.
struct Comparison<'a> {
    title: &'static str,
    protocol: Protocol,
    servers: Vec<&'a Server>,
}

fn main() -> ExitCode {
    // `cargo test --all-targets` runs this program too, without the flag.
    if !std::env::args().any(|argument| argument == "--bench") {
        return ExitCode::SUCCESS;
    }
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let h2load = H2load::find()?;
    let replicas = Replicas::start()?;
    let nginx = Nginx::start(&replicas.owner)?;
    let comparisons = [
        Comparison {
            title: "local, HTTP/1.1",
            protocol: Protocol::Http1,
            servers: vec![&replicas.without_layer, &replicas.owner],
        },
        Comparison {
            title: "forwarded, HTTP/1.1",
            protocol: Protocol::Http1,
            servers: vec![&nginx.http1, &replicas.hyper_front, &replicas.axum_front],
        },
        Comparison {
            title: "forwarded, HTTP/2",
            protocol: Protocol::Http2,
            servers: vec![&nginx.http2, &replicas.hyper_front, &replicas.axum_front],
        },
    ];
    let filter = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    for comparison in comparisons {
        if filter.as_ref().is_none_or(|filter| comparison.title.contains(filter)) {
            comparison.print(&comparison.measure(&h2load)?);
        }
    }
    Ok(())
}

impl Comparison<'_> {
    /// Returns a sample of each server for each round.
    fn measure(&self, h2load: &H2load) -> Result<Vec<Vec<Sample>>> {
        let round = |duration| -> Result<Vec<Sample>> {
            self.servers.iter().map(|server| h2load.run(server, self.protocol, duration)).collect()
        };
        round(WARM_UP)?;
        (0..ROUNDS).map(|_| round(RUN)).collect()
    }

    fn print(&self, rounds: &[Vec<Sample>]) {
        println!("\n{:<24} requests/s  ratio (range)       CPU/request  ratio", self.title);
        for (index, server) in self.servers.iter().enumerate() {
            let rate = Spread::of(rounds, |round| round[index].rate).median;
            let rate_ratio = Spread::of(rounds, |round| round[index].rate / round[0].rate);
            let cpu = Spread::of(rounds, |round| round[index].cpu_micros).median;
            let cpu_ratio =
                Spread::of(rounds, |round| round[index].cpu_micros / round[0].cpu_micros).median;
            let Spread { lowest, median, highest } = rate_ratio;
            println!(
                "  {:<22} {rate:>10.0}  {median:.2} ({lowest:.2} to {highest:.2}) {cpu:>8.1} µs  {cpu_ratio:.2}",
                server.name
            );
        }
    }
}

struct Spread {
    lowest: f64,
    median: f64,
    highest: f64,
}

impl Spread {
    fn of(rounds: &[Vec<Sample>], figure: impl Fn(&Vec<Sample>) -> f64) -> Self {
        let mut figures: Vec<_> = rounds.iter().map(figure).collect();
        figures.sort_by(f64::total_cmp);
        Self { lowest: figures[0], median: figures[ROUNDS / 2], highest: figures[ROUNDS - 1] }
    }
}

/// Returns the path of a program, or says how to install it.
fn find_program(name: &str, debian_package: &str) -> Result<std::path::PathBuf> {
    // Debian keeps nginx outside the `PATH` of ordinary users.
    let found = which::which(name).or_else(|_| which::which_in(name, Some("/usr/sbin"), "/"));
    let remedy = format!("{name} is missing. On Debian, run: apt-get install {debian_package}");
    Ok(found.map_err(|_| remedy)?)
}
