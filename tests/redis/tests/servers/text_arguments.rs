//! Scripts must format numbers themselves: Lua 5.4 passes `35000.0` to a command where Lua 5.1
//! passes `35000`.

use n_and_i_test_support::RedisServer;

const GUARD: &str = "
local function guard(run)
  return function(...)
    for _, argument in ipairs({ ... }) do
      assert(type(argument) == 'string', 'unformatted number in ' .. (...))
    end
    return run(...)
  end
end
local redis = setmetatable({ call = guard(redis.call), pcall = guard(redis.pcall) }, { __index = redis })
";

/// Returns `script`, changed to fail if it passes a number to a command.
pub(crate) fn enforce(script: &str) -> String {
    format!("{GUARD}{script}")
}

#[test]
fn an_instrumented_script_rejects_an_unformatted_number_argument() {
    let script = enforce("return select(2, pcall(redis.pcall, 'PEXPIRE', 'key', 70000 / 2))");
    let error: String = RedisServer::start().command(&["EVAL", &script, "0"]);
    assert!(error.contains("unformatted number in PEXPIRE"), "{error}");
}
