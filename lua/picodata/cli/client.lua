-- Connections from the CLI to a running instance.

local clock = require('clock')
local codes = require('picodata.codes')
local login = require('picodata.cli.login')
local tls = require('picodata.cli.tls')

local client = {}

client.DATABASE_FLAG = {'--database', value = 'NAME', help = 'the database; by default the main one'}

local CONNECT_TIMEOUT_S = 5
--- A firewall may drop an idle connection without telling either end, so after this time it is checked before use.
local IDLE_S_MAX = 60

-- The result of `tls.files`.
local tls_files

local function is_login_refused(reason)
    return reason:find('credentials') or reason:find('Incorrect password') or reason:find("^User '.*' is not found")
end

-- Returns the hint for a failed connection. The password can be at fault only if the instance sent its greeting.
local function hint(connection, address, reason)
    if reason:find('(hint: ', 1, true) then
        return ''
    elseif not connection.peer_uuid and not reason:find('credentials') and not reason:find('[Uu]ser') then
        return '; check the address, and that the instance runs'
    elseif not address.password then
        return '; no password was given: set PICODATA_PASSWORD, or use --password-file'
    end
    return reason:find('credentials') and '; check the user and the password' or ''
end

--- Makes all further connections use TLS with these files, or plain text for nil.
function client.use_tls(files)
    tls_files = files
end

--- Connects to the result of `login.find`. Returns the connection; or nil, a message that names the address, and
--- whether the instance refused the user or the password, or TLS is set up wrongly.
function client.try_connect(address)
    local options = {user = address.user, password = address.password, connect_timeout = CONNECT_TIMEOUT_S}
    local connection, failure, is_final = tls.connect(address.host, address.port, options, tls_files)
    if not connection then
        return nil, ('no connection to %s:%s: %s'):format(address.host, address.port, failure), is_final
    end
    if connection:is_connected() then return connection end
    local reason = tostring(connection.error or 'no answer')
    local advice = hint(connection, address, reason)
    connection:close()
    local message = ('no connection to %s:%s: %s%s'):format(address.host, address.port, reason, advice)
    return nil, message, is_login_refused(reason) ~= nil
end

--- Connects to an address, or to the default one. On failure raises an error that names the address.
function client.connect(text)
    local connection, message = client.try_connect(login.find(text))
    return connection or error(message, 0)
end

--- Returns a function(text, params) that runs SQL in a database, which is nil for the main one.
function client.sql_in(connection, database)
    return function(text, params)
        return connection:call('picodata.sql', {text, params or {}, {database = database}})
    end
end

--- Returns the cluster status as the instance sees it. Without a leader the status is stale, so the field `silent` then
--- lists the instances that do not respond now. `options` are those of `connection:call`.
function client.status(connection, options)
    local status = connection:call('picodata.status', {}, options)
    if status.leader == nil then
        local is_responding = {}
        for _, instance in ipairs(connection:call('picodata.queries', {}, options).instances) do
            is_responding[instance.name] = not instance.error
        end
        status.silent = {}
        for _, instance in ipairs(status.instances) do
            if instance.state ~= 'Expelled' and not is_responding[instance.name] then
                table.insert(status.silent, instance.name)
            end
        end
    end
    return status
end

-- The error of a statement whose connection is lost. The console reads its fields.
local ConnectionLost = {
    __tostring = function(failure)
        if not failure.was_sent then return 'the connection is lost; the statement was not sent' end
        return 'the connection was lost while the statement ran; it may have taken effect, and is not repeated'
    end,
}

local function raise_connection_lost(was_sent)
    error(setmetatable({is_connection_lost = true, was_sent = was_sent}, ConnectionLost))
end

-- Cancels the statement of another connection, which `session_id` identifies in `picodata.queries`.
local function cancel_statement(connection, session_id, handle)
    local name = connection:call('picodata.status').name
    for _, query in ipairs(connection:call('picodata.queries').queries) do
        if query.instance == name and query.session == session_id then
            return connection:call('picodata.cancel', {query.id})
        end
    end
    -- Without a console session, a short statement is not listed, even while it waits for a lock.
    if handle and connection:call('picodata.cancel', {handle}) then return true end
    error('the statement cannot be cancelled', 0)
end

--- Returns the options that the console needs to run statements on the instance at an address.
function client.session(address)
    local connection, session_id, used_at
    -- The transaction of the running statement, if it has one.
    local handle
    local function connect()
        local opened = client.connect(address)
        connection, session_id, used_at = opened, opened:call('picodata.queries').session, clock.monotonic()
    end
    local function call(name, ...)
        if not connection:is_connected() then raise_connection_lost(false) end
        local ok, result = pcall(connection.call, connection, name, {...})
        used_at = clock.monotonic()
        if ok then return result end
        local is_network_error = type(result) ~= 'cdata' or not codes.is_own(result.code or 0)
        if is_network_error and not connection:is_connected() then raise_connection_lost(true) end
        error(result, 0)
    end
    local function execute(text, params, options)
        handle = options and options.transaction
        return call('picodata.sql', text, params, options)
    end
    local function reconnect()
        local is_recent = clock.monotonic() - used_at < IDLE_S_MAX
        if connection:is_connected() and (is_recent or connection:ping({timeout = CONNECT_TIMEOUT_S})) then
            return false
        end
        connection:close()
        connect()
        return true
    end
    connect()
    return {
        execute = execute,
        execute_in_session = function(text, options) return call('picodata.console_sql', text, options) end,
        status = function() return client.status(connection) end,
        cancel = function() return cancel_statement(client.connect(address), session_id, handle) end,
        reconnect = reconnect,
    }
end

return client
