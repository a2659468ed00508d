//! The signals that stop the process.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that shut down the server.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Starts to listen, which replaces the default action of both signals.
    pub fn new() -> std::io::Result<Signals> {
        Ok(Signals { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> SignalKind {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => SignalKind::terminate(),
            _ = self.interrupt.recv() => SignalKind::interrupt(),
        }
    }
}

/// Go's name for the signal, which etcd logs.
pub fn name_of(signal: SignalKind) -> &'static str {
    if signal == SignalKind::interrupt() { "interrupt" } else { "terminated" }
}
