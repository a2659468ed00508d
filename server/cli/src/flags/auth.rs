//! Parses the authentication flags: `--auth-token`, `--auth-token-ttl` and `--bcrypt-cost`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::values::Values;
use super::{ConfigError, go};
use evenkeel_server::config::auth::{AuthConfig, BCRYPT_COST, JwtKeys, TOKEN_TTL, Tokens};

const BCRYPT_COSTS: RangeInclusive<u32> = 4..=31;

pub(super) fn config(values: &Values, warnings: &mut Vec<String>) -> Result<AuthConfig, ConfigError> {
    let wrong = |why: String| {
        ConfigError::config(format!(
            "invalid auth options: {why}; --auth-token must be simple, or jwt,sign-method=RS256,priv-key=FILE"
        ))
    };
    let mut parts = values.text("auth-token").split(',').map(str::trim);
    let kind = parts.next().unwrap_or_default();
    let mut options = BTreeMap::new();
    for part in parts {
        let (name, value) = part.split_once('=').ok_or_else(|| wrong(format!("{part:?} is not NAME=VALUE")))?;
        if options.insert(name, value).is_some() {
            return Err(wrong(format!("{name} is given twice")));
        }
    }
    let mut take = |name| options.remove(name).filter(|value| !value.is_empty()).map(str::to_owned);
    let (tokens, ttl) = match kind {
        "" => (Tokens::None, None),
        "simple" => (Tokens::Simple, Some(Duration::from_secs(values.unsigned("auth-token-ttl")))),
        "jwt" => {
            let keys = JwtKeys {
                method: take("sign-method").unwrap_or_default(),
                private: take("priv-key"),
                public: take("pub-key"),
            };
            let ttl = take("ttl").map(|text| {
                go::duration(&text).ok_or_else(|| wrong(format!("ttl={text} is not a duration such as 10m")))
            });
            (Tokens::Jwt(keys), ttl.transpose()?)
        }
        other => return Err(wrong(format!("unknown token type {other:?}"))),
    };
    warnings
        .extend(options.keys().map(|name| format!("the option {name} of --auth-token is unknown and has no effect")));
    let cost = u32::try_from(values.unsigned("bcrypt-cost")).ok().filter(|cost| BCRYPT_COSTS.contains(cost));
    if cost.is_none() {
        warnings.push(format!(
            "use default bcrypt cost instead of the invalid given cost: --bcrypt-cost must be in {BCRYPT_COSTS:?}"
        ));
    }
    Ok(AuthConfig {
        tokens,
        token_ttl: ttl.filter(|ttl| !ttl.is_zero()).unwrap_or(TOKEN_TTL),
        bcrypt_cost: cost.unwrap_or(BCRYPT_COST),
        by_certificate: values.is_true("client-cert-auth"),
    })
}
