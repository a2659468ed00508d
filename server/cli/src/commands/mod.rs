//! The subcommands: `util`, `top`, `grpc-proxy` and `gateway`. Under the name `etcdutl`, the program runs `util`.

mod proxies;
mod util;

use std::env::args_os;
use std::process::ExitCode;

/// Runs the subcommand that the command line names. Returns `None` if it names none.
pub fn run() -> Option<ExitCode> {
    if crate::process::program() == "etcdutl" {
        return Some(util::main("etcdutl", args_os()));
    }
    match args_os().nth(1)?.to_str()? {
        "util" => Some(util::main("evenkeel util", args_os().skip(1))),
        "top" => Some(util::main("evenkeel", args_os())),
        "grpc-proxy" | "gateway" => Some(proxies::main(args_os())),
        _ => None,
    }
}
