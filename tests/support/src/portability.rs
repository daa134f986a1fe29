//! Makes a script fail on Redis if it relies on something that other servers do differently:
//!
//! - Lua 5.4 passes `35000.0` to a command where Lua 5.1 passes `35000`.
//! - In gopher-lua, arithmetic reads `'010'` as octal, the iterator of `gmatch` needs its state, and
//!   `find` cannot start past the end.
//! - Dragonfly's `TIME` returns numbers.
//!
//! The checks miss a padded number as a right operand or as a function's argument, and method calls
//! such as `text:gmatch()`.

use std::collections::BTreeMap;
use std::sync::Mutex;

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
local string = setmetatable({
  gmatch = function(...)
    return function(state) return assert(state, 'no state')() end, string.gmatch(...)
  end,
  find = function(text, pattern, start, is_plain)
    assert((start or 1) <= #text + 1, 'past the end')
    return string.find(text, pattern, start, is_plain)
  end,
}, { __index = string })
local DECIMAL = setmetatable({}, { __mul = function(operand)
  assert(type(operand) ~= 'string' or not operand:find('^0+[1-9]'), 'leading zero')
  return operand
end })
local function as_numbers(time)
  return { time[1] + 0, time[2] + 0 }
end
";

/// Returns `script` with these checks.
pub fn enforce(script: &str) -> String {
    // Searches ask for the same script in each step, and adding the checks costs more than running it.
    static CACHE: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    let mut cache = CACHE.lock().unwrap();
    cache.entry(script.to_owned()).or_insert_with(|| add_checks(script)).clone()
}

fn add_checks(script: &str) -> String {
    let mut script = script.to_owned();
    // The script of `inspect` runs its commands through `ask`.
    for time in ["call('TIME')", "ask('TIME')"] {
        script = script.replace(time, &format!("as_numbers({time})"));
    }
    let lines: Vec<_> = script.lines().map(check_left_operands).collect();
    format!("{GUARD}{}", lines.join("\n"))
}

/// Turns `a + b` into `a * DECIMAL + b`, because Lua 5.1 has no hook for converting a string.
fn check_left_operands(line: &str) -> String {
    let mut parts: Vec<_> = line.split('\'').map(str::to_owned).collect();
    for unquoted in parts.iter_mut().step_by(2) {
        for operator in [" * ", " / ", " % ", " + ", " - "] {
            *unquoted = unquoted.replace(operator, &format!(" * DECIMAL{operator}"));
        }
    }
    parts.join("'")
}

#[test]
fn an_instrumented_script_rejects_what_is_not_portable() {
    let server = crate::RedisServer::start();
    for (expression, expected) in [
        ("redis.pcall('PEXPIRE', 'key', 70000 / 2)", "unformatted number in PEXPIRE"),
        ("'010' + 0", "leading zero"),
        ("string.gmatch('a', 'a')()", "no state"),
        ("string.find('', 'a', 2, true)", "past the end"),
        ("#call('TIME')[1]", "length"),
    ] {
        let script = enforce(&format!("local call = redis.call return {expression}"));
        let error = server.try_command::<String>(&["EVAL", &script, "0"]).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
