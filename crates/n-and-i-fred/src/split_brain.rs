//! With sentinels, keeps workers from taking tasks from a primary without `min-replicas-to-write`.
//!
//! After `SENTINEL FAILOVER`, the former primary accepts writes for about ten more seconds, unless
//! that setting stops it as soon as its replicas have left. fred stays connected meanwhile, so a
//! running worker could own the same tasks as one that starts on the new primary. The scripts make
//! the new primary wait for the former one, but only if the ACL allows `SET` and `PUBSUB NUMSUB`.
//!
//! `n-and-i-redis` compares the sentinels' epochs instead. We cannot do so, because fred does not
//! reveal in which epoch it has chosen its primary.

use n_and_i::RegistrationError;
use n_and_i::scripts::Answer;

/// A script that reports whether the server is a primary without the setting. Redis shows the line
/// `min_slaves_good_slaves` only while `min-replicas-to-write` and `min-replicas-max-lag` are both
/// above 0. A replica and a denied `INFO` pass, because the request's own script reports those. The
/// script's last argument is the call's echo.
pub(crate) const CHECK: &str = "
local info = redis.pcall('INFO', 'replication')
local is_primary = type(info) == 'string' and string.find(info, 'role:master', 1, true)
if is_primary and not string.find(info, 'min_slaves_good_slaves:', 1, true) then
  return ARGV[#ARGV] .. ' unsafe'
end
return ARGV[#ARGV] .. ' safe'";

const UNSAFE: &str = "with sentinels, fred needs min-replicas-to-write on the primary, or a planned \
    failover can give tasks two owners. Run two replicas with the settings in \
    docs/operations/redis-failover.md, or use RedisRegistry::connect of n-and-i-redis with a \
    redis+sentinel:// URL";

/// Reads the answer to [`CHECK`]. Returns `None` if the request may be sent. Any other answer, such
/// as the error `LOADING`, stands in for the answer to the request.
pub(crate) fn objection(answer: Answer) -> Result<Option<Answer>, RegistrationError> {
    match answer {
        Answer::Text(text) if text == "safe" => Ok(None),
        Answer::Text(text) if text == "unsafe" => {
            Err(RegistrationError::Configuration(UNSAFE.into()))
        }
        other => Ok(Some(other)),
    }
}
