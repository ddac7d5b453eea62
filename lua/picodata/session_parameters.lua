-- Handles the SET statements in scripts written for PostgreSQL, such as the output of pg_dump.
--
-- The server has no session parameters. So a SET is accepted only if picodata always behaves that way, or if no result
-- depends on it. The caller applies the timeouts. Every other SET is rejected.

local script = require('picodata.script')

local session_parameters = {}

--- A longer statement cannot be a SET of a known parameter, so it is not normalized.
local STATEMENT_BYTES_MAX = 1000
local ANY = {}
local OFF, ON = {'off', 'false', 'no', '0'}, {'on', 'true', 'yes', '1'}

-- The values that are accepted for each parameter, besides DEFAULT.
local ACCEPTED = {
    client_encoding = {'utf8', 'utf-8', 'unicode'},
    standard_conforming_strings = ON,
    -- pg_dump empties the path and qualifies every name; those names resolve the same way here.
    search_path = {'public', '', 'public,pg_catalog', 'pg_catalog,public', '$user,public'},
    timezone = {'utc', 'etc/utc', 'gmt'},
    datestyle = {'iso', 'iso,mdy'},
    default_tablespace = {''},
    default_table_access_method = {'heap'},
    default_with_oids = OFF,
    -- This sets no limit; picodata's own limits are reported as errors.
    transaction_timeout = {'0'},
    -- No result depends on these: there are no notices, XML values or row policies.
    client_min_messages = ANY,
    escape_string_warning = ANY,
    application_name = ANY,
    xmloption = ANY,
    row_security = ANY,
    -- Bodies are always checked; the only possible difference is that an invalid body is rejected.
    check_function_bodies = ANY,
}

local TIMEOUTS = {statement_timeout = true, lock_timeout = true, idle_in_transaction_session_timeout = true}
local SECONDS_IN = {[''] = 0.001, ms = 0.001, s = 1, min = 60, h = 3600, d = 86400}

local function refuse(message, ...)
    error(message:format(...), 0)
end

-- Returns the name and the value that a statement sets, in lower case and without quotes.
local function assignment(text)
    local name, value = text:gsub('pg_catalog%.', ''):match("^select set_config ?%( ?'([%w_.]+)' ?,(.*), ?false ?%)$")
    -- The last parenthesis must close the first, or the query has other items.
    if name and not text:gsub("'[^']*'", ''):find('^[^(]*%b()$') then return nil end
    local rest = text:match('^set session (.*)$') or text:match('^set (.*)$')
    if rest then
        rest = rest:gsub('^time zone ', 'timezone = '):gsub('^names ', 'client_encoding = ')
        name, value = rest:gsub('^([%w_.]+) to ', '%1 = '):match('^([%w_.]+) ?=(.*)$')
    end
    return name, value and (value:gsub('[ \'"]', ''))
end

local function timeout(name, value)
    local number, unit = (value == 'default' and '0' or value):match('^(%d+)(%a*)$')
    if not SECONDS_IN[unit] then refuse("SET %s takes milliseconds, or a time such as '30s'", name) end
    return {name = name, seconds = tonumber(number) > 0 and number * SECONDS_IN[unit] or nil}
end

--- Returns `{name=}` for an accepted SET, with `seconds` for a nonzero timeout, and nil for any other statement.
--- Raises for an unsupported SET.
function session_parameters.read(statement)
    if #statement > STATEMENT_BYTES_MAX or not statement:find('^[Ss][Ee]') then return nil end
    local name, value = assignment(script.normalize(statement):lower())
    if not name then return nil end
    if TIMEOUTS[name] then return timeout(name, value) end
    local accepted = ACCEPTED[name]
    if not accepted then
        refuse('SET %s is not supported; remove it, or change a setting of the cluster with `picodata set`', name)
    end
    if accepted == ANY or value == 'default' then return {name = name} end
    for _, known in ipairs(accepted) do
        if value == known then return {name = name} end
    end
    refuse("SET %s to '%s' is not supported: here it is always '%s'", name, value, accepted[1])
end

return session_parameters
