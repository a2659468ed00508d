//! Authentication settings. Users, roles and permissions are not configuration; they are part of the replicated state.

use std::time::Duration;

/// etcd's default bcrypt cost: 2^10 rounds.
pub const BCRYPT_COST: u32 = 10;
/// etcd's default TTL for both simple tokens and JWTs.
pub const TOKEN_TTL: Duration = Duration::from_secs(300);

/// How clients authenticate.
#[derive(Clone, Debug)]
pub struct AuthConfig {
    /// The type of token that a login returns.
    pub tokens: Tokens,
    /// A simple token expires this long after its last use, and a JWT this long after the login.
    pub token_ttl: Duration,
    /// The bcrypt cost for hashing new passwords.
    pub bcrypt_cost: u32,
    /// Whether a request without a token runs as the user named by the common name of the client's certificate.
    pub by_certificate: bool,
}

/// `--auth-token`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tokens {
    /// No tokens are issued.
    None,
    /// Random tokens that the members keep in memory.
    Simple,
    /// Signed JSON Web Tokens.
    Jwt(JwtKeys),
}

/// The signing method and keys for JWTs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JwtKeys {
    /// The signing method, such as `RS256`.
    pub method: String,
    /// Path to the private key. Without it, tokens are verified but not issued.
    pub private: Option<String>,
    /// Path to the public key. Without it, the key is derived from the private key.
    pub public: Option<String>,
}

impl Default for AuthConfig {
    fn default() -> Self {
        AuthConfig { tokens: Tokens::Simple, token_ttl: TOKEN_TTL, bcrypt_cost: BCRYPT_COST, by_certificate: false }
    }
}
