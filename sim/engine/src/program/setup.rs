//! Prepares a real cluster for its program, and waits until that program is ready.
#![allow(clippy::disallowed_methods, reason = "starts real processes")]

use std::process::Command;
use std::time::Duration;

use evenkeel_client::{Client, Permission};

use super::Programs;
use crate::cluster::Cluster;
use crate::cluster::connection::ROOT;
use crate::cluster::process::child::run;

/// How long the setup command may take, and how long a program may take to become ready.
const TIMEOUT: Duration = Duration::from_secs(600);
const READY_INTERVAL: Duration = Duration::from_millis(200);
const NOTICE_INTERVAL: Duration = Duration::from_secs(15);

impl Programs {
    /// Runs a command whose connections meet no fault and are not recorded.
    async fn shell(&self, name: &str, line: &str) -> Result<(), String> {
        let cluster = &self.cluster;
        let mut command = Command::new("sh");
        let endpoints = Vec::from_iter(cluster.numbers().map(|number| cluster.plain_url(number))).join(",");
        let variables =
            [("ETCD_ENDPOINTS", endpoints), ("EVENKEEL_RUN_DIR", self.run_directory().display().to_string())];
        command.args(["-c", &super::processes::expand(line, &variables)]).envs(variables);
        let outcome = run(command, &cluster.directory().join(format!("{name}-command.log")), TIMEOUT).await;
        outcome.map_err(|why| format!("the command of --{name} {why}"))
    }

    /// The directory in which the programs of this run can keep files.
    pub(super) fn run_directory(&self) -> std::path::PathBuf {
        self.cluster.directory().join("files")
    }

    pub(super) async fn set_up(&self) -> Result<(), String> {
        if let Some(line) = &self.spec.setup {
            self.shell("setup", line).await?;
        }
        if !self.spec.users.is_empty() {
            self.add_users().await.map_err(|error| format!("the users could not be added: {error}"))?;
        }
        Ok(())
    }

    async fn add_users(&self) -> evenkeel_client::Result<()> {
        let client =
            Client::connect([self.cluster.client_url(1)], Some(self.cluster.client_options(Some(ROOT)))).await?;
        let users = self.spec.users.iter().map(|(name, password)| (name.as_str(), password.as_str()));
        let root = users.clone().all(|(name, _)| name != ROOT).then_some((ROOT, ROOT));
        for (name, password) in users.chain(root) {
            client.user_add(name, password, None).await?;
            client.role_add(name).await?;
            client.role_grant_permission(name, Permission::read_write("").with_all_keys()).await?;
            client.user_grant_role(name, name).await?;
        }
        client.auth_enable().await.map(drop)
    }

    /// Repeats the readiness command until it succeeds. Returns false if the run cannot continue.
    pub async fn become_ready(&self) -> bool {
        let (Some(line), deadline) = (&self.spec.ready, self.run_log.now() + TIMEOUT) else { return true };
        let mut notice = self.run_log.now() + NOTICE_INTERVAL;
        while let Err(why) = self.shell("ready", line).await {
            if notice < self.run_log.now() {
                notice = self.run_log.now() + NOTICE_INTERVAL;
                eprintln!("Still waiting, because {}", evenkeel_check::program::inert(&why));
            }
            // The shell's status for a command that does not exist.
            if self.is_over() || deadline < self.run_log.now() || why.contains("exit status: 127") {
                self.give_up(format!("the program never became ready: {why}"));
                return false;
            }
            self.run_log.time().sleep(READY_INTERVAL).await;
        }
        true
    }
}
