//! How callers prove their names. Who exists, and may do what, is no configuration: it is in the state.

use std::time::Duration;

/// etcd's cost of a hash: 2^10 rounds.
pub const BCRYPT_COST: u32 = 10;
/// etcd's life of a token, of both kinds.
pub const TOKEN_TTL: Duration = Duration::from_secs(300);

/// How callers prove their names.
#[derive(Clone, Debug)]
pub struct AuthConfig {
    /// What a login gives.
    pub tokens: Tokens,
    /// A simple token lives so long after its last use, a signed one after the login.
    pub token_ttl: Duration,
    /// Of new passwords' hashes.
    pub bcrypt_cost: u32,
    /// Who has no token is the user that the common name of its certificate says.
    pub by_certificate: bool,
}

/// `--auth-token`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tokens {
    /// Nobody logs in.
    None,
    /// Random ones, which members remember.
    Simple,
    /// Signed ones.
    Jwt(JwtKeys),
}

/// What tokens are signed with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JwtKeys {
    /// Such as `RS256`.
    pub method: String,
    /// The file; without one, tokens are verified and none is given.
    pub private: Option<String>,
    /// The file; it follows from the private one.
    pub public: Option<String>,
}

impl Default for AuthConfig {
    fn default() -> Self {
        AuthConfig { tokens: Tokens::Simple, token_ttl: TOKEN_TTL, bcrypt_cost: BCRYPT_COST, by_certificate: false }
    }
}
