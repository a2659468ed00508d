//! Password handling. A new password is hashed before it is proposed, and a correct password is exchanged for a token.
//!
//! An unknown user, a user without a password and a wrong password all get the same response after the same time. Only
//! the logs distinguish them.
//!
//! A new password of fewer than 8 characters causes a warning.

use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_auth::{Caller, NoLeases, Operation, Proof};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;
use tonic::Status;

use super::{AuthService, jwt};
use crate::config::auth::Tokens;
use crate::env::secrets::Password;
use crate::error::RequestError;
use crate::state::auth::sessions::fingerprint;

/// bcrypt ignores any bytes beyond this length.
const PASSWORD_BYTES_MAX: usize = 72;
/// A shorter password is accepted with a warning.
const PASSWORD_CHARS_MIN: usize = 8;
/// The maximum number of tries for a login whose password changes concurrently.
const ROUNDS_MAX: usize = 3;
/// User names from unauthenticated clients are truncated to this length in the logs and for the rate limits.
const LOGGED_NAME_BYTES: usize = 128;

impl AuthService {
    /// Replaces the password in a request, if there is one, with its hash.
    pub(super) async fn hide_password(&self, request: &mut pb::InternalRaftRequest) -> Result<(), RequestError> {
        let is_new_user = request.auth_user_add.is_some();
        let (user, password, hashed, wanted) =
            match (&mut request.auth_user_add, &mut request.auth_user_change_password) {
                (Some(add), _) => (
                    &add.name,
                    &mut add.password,
                    &mut add.hashed_password,
                    !add.options.is_some_and(|it| it.no_password),
                ),
                (_, Some(new)) => (&new.name, &mut new.password, &mut new.hashed_password, true),
                _ => return Ok(()),
            };
        let password = Password::new(std::mem::take(password));
        if !wanted {
            hashed.clear();
        } else if PASSWORD_BYTES_MAX < password.len() {
            return Err(RequestError::PasswordTooLong);
        } else if !password.is_empty() {
            if password.chars().count() < PASSWORD_CHARS_MIN {
                tracing::warn!(user, "a new password has fewer than {PASSWORD_CHARS_MIN} characters");
            }
            *hashed = BASE64_STANDARD.encode(self.context.env.secrets.hash(password).await);
        } else if hashed.is_empty() && is_new_user {
            // The user is meant for a certificate. Unlike one with `no_password`, it can be given a password later.
            let secrets = &self.context.env.secrets;
            *hashed = BASE64_STANDARD.encode(secrets.hash(Password::new(format!("{:032x}", secrets.random()))).await);
        } else if hashed.is_empty() {
            return Err(RequestError::PasswordEmpty);
        }
        Ok(())
    }

    pub(super) async fn log_in(
        &self,
        request: pb::AuthenticateRequest,
        from: Option<IpAddr>,
    ) -> Result<pb::AuthenticateResponse, Status> {
        let name = request.name;
        let password = Password::new(request.password);
        for _ in 0..ROUNDS_MAX {
            let checked_at = self.check_password(&name, &password, from).await?;
            match self.token(&name, checked_at).await {
                Err(RequestError::InvalidAuthToken) => {}
                token => return Ok(pb::AuthenticateResponse { token: token?, header: self.header() }),
            }
        }
        Err(RequestError::AuthOldRevision.into())
    }

    /// Verifies the password, and returns the auth revision at which it was valid.
    async fn check_password(&self, name: &str, password: &Password, from: Option<IpAddr>) -> Result<u64, RequestError> {
        let users = self.current().await?;
        if !users.is_enabled() {
            return Err(RequestError::AuthNotEnabled);
        }
        let hash = users.user(name).map(|user| user.hash.clone().unwrap_or_default());
        let reason = match &hash {
            Ok(hash) if hash.is_empty() => "the user has no password",
            Ok(_) => "invalid password",
            Err(_) => "there is no such user",
        };
        if self.attempt(name, password, hash.unwrap_or_default(), from, reason).await? {
            return Ok(users.revision());
        }
        Err(RequestError::AuthFailed)
    }

    /// Returns whether the password matches the hash. This continues if the caller cancels, so that every guess counts.
    async fn attempt(
        &self,
        name: &str,
        password: &Password,
        hash: Vec<u8>,
        from: Option<IpAddr>,
        reason: &'static str,
    ) -> Result<bool, RequestError> {
        let context = self.context.clone();
        let attempts = self.attempts.clone();
        let digest = attempts.digest(password, &hash);
        mutant!(context.config.mutants, OldPasswordRemembered => let digest = attempts.digest(password, name.as_bytes()));
        // The task outlives the call's share of the memory budget, so it keeps only what it needs.
        let user = name[..name.floor_char_boundary(LOGGED_NAME_BYTES)].to_owned();
        let password = Password::new(password[..password.ceil_char_boundary(PASSWORD_BYTES_MAX + 1)].to_owned());
        let attempt = tokio::spawn(async move {
            let matches = async { context.env.secrets.matches(password.clone(), hash).await && !password.is_empty() };
            let matches = tokio::select! {
                biased;
                () = context.lifecycle.stopped() => return Err(RequestError::Stopped),
                matches = attempts.attempt(&user, digest, from, || context.now(), matches) => matches?,
            };
            if !matches {
                let remote_addr = from.map(tracing::field::display);
                tracing::warn!(user, remote_addr, reason, "invalid authentication was requested");
                context.metrics.logins_failed.inc();
            }
            Ok(matches)
        });
        attempt.await.unwrap_or(Err(RequestError::Stopped))
    }

    /// Issues a token. Fails with `InvalidAuthToken` if the password has changed since it was verified.
    async fn token(&self, name: &str, checked_at: u64) -> Result<String, RequestError> {
        let config = &self.context.config.auth;
        let env = &self.context.env;
        let caller = Caller::User(name.into(), Proof::Login(checked_at));
        match &config.tokens {
            Tokens::None => Err(RequestError::AuthFailed),
            Tokens::Simple => {
                let token = format!("{:032x}", env.secrets.random());
                let token_sha256 = fingerprint(token.as_bytes()).to_vec().into();
                let login = Some(Box::new(pb::Login { token_sha256, given_at_seconds: env.clock.wall().as_secs() }));
                self.consensus
                    .submit(
                        &self.consensus.prepare(&caller, pb::InternalRaftRequest { login, ..Default::default() }),
                        None,
                    )
                    .await?;
                Ok(token)
            }
            Tokens::Jwt(keys) => {
                let users = self.current().await?;
                if !users.is_enabled() {
                    return Err(RequestError::AuthNotEnabled);
                }
                users.authorise(&caller, &Operation::Named, &NoLeases)?;
                let end = env.clock.wall().saturating_add(config.token_ttl);
                jwt::sign(&*env.secrets, &keys.method, name, users.revision(), end).ok_or(RequestError::VerifyOnly)
            }
        }
    }
}
