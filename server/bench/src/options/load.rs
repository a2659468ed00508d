//! The options of the `load` command.

use std::time::Duration;

use tonic::transport::Endpoint;

use super::numbers::{positive, seconds};

#[derive(clap::Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("length").required(true).multiple(true))]
pub struct Options {
    /// The client URLs of the members
    #[arg(long, required = true, action = clap::ArgAction::Set, value_delimiter = ',', value_parser = url)]
    pub endpoints: Vec<String>,
    /// Stop after this many requests
    #[arg(long, alias = "calls", group = "length")]
    pub requests: Option<u64>,
    /// Stop after this time
    #[arg(long = "seconds", value_name = "SECONDS", group = "length", value_parser = seconds)]
    pub duration: Option<Duration>,
    /// The number of concurrent clients
    #[arg(long, default_value_t = 64, value_parser = positive())]
    pub clients: usize,
    /// The number of connections that the clients share
    #[arg(long, default_value_t = 16, value_parser = positive())]
    pub connections: usize,
    /// The number of distinct keys
    #[arg(long, default_value_t = 10_000, value_parser = positive())]
    pub keys: usize,
    /// The size of each value
    #[arg(long, default_value_t = 256)]
    pub value_bytes: usize,
    /// The percentage of requests that are gets
    #[arg(long, alias = "reads", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=100))]
    pub read_percent: u64,
    /// The maximum number of requests per second, for all clients together
    #[arg(long, value_parser = rate)]
    pub rate: Option<f64>,
    /// Fail if a request fails or takes longer than this
    #[arg(long, alias = "worst", value_name = "MILLISECONDS")]
    pub max_latency: Option<u64>,
    /// Fail if a request fails or more than this many leaders are seen
    #[arg(long, alias = "leaders", value_name = "COUNT")]
    pub max_leaders: Option<usize>,
}

fn rate(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|rate| 0.001 <= *rate).ok_or("expected a positive number of requests per second")
}

fn url(endpoint: &str) -> Result<String, tonic::transport::Error> {
    let url = if endpoint.contains("://") { endpoint.to_owned() } else { format!("http://{endpoint}") };
    Endpoint::from_shared(url.clone()).map(|_| url)
}
