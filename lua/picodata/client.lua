-- Connections from the CLI to a running instance.

local net_box = require('net.box')

local client = {}

local CONNECT_TIMEOUT_S = 5
local DEFAULT_HOST, DEFAULT_PORT = '127.0.0.1', '3301'

--- Parses an address into `{host=, port=, user=, password=}`. The error for an invalid address omits the password.
function client.address(text)
    local userinfo, host_port = text:match('^(.*)@([^@]*)$')
    host_port = host_port or text
    local user, password = (userinfo or 'admin'):match('^([^:]*):?(.*)$')
    if password == '' then password = os.getenv('PICODATA_PASSWORD') end
    local host, port = host_port:match('^()(%d+)$')
    if host then host = '' else host, port = host_port:match('^%[([%x:.]+)%]:?(%d*)$') end
    if not host then host, port = host_port:match('^([^:]*):?(%d*)$') end
    if not host then error(('"%s" is not an address; write HOST:PORT'):format(host_port), 0) end
    return {
        host = host ~= '' and host or DEFAULT_HOST, port = port ~= '' and port or DEFAULT_PORT,
        user = user, password = password,
    }
end

-- Returns the hint for a failed connection. The password can be at fault only if the instance sent its greeting.
local function hint(connection, address, reason)
    if not connection.peer_uuid and not reason:find('credentials') and not reason:find('[Uu]ser') then
        return '; check the address, and that the instance runs'
    elseif not address.password then
        return '; no password was given: write USER:PASSWORD@HOST:PORT, or set PICODATA_PASSWORD'
    end
    return reason:find('credentials') and '; check the user and the password' or ''
end

--- Connects to an instance. On failure raises an error that names the address.
function client.connect(text)
    local address = client.address(text or '')
    local options = {user = address.user, password = address.password, connect_timeout = CONNECT_TIMEOUT_S}
    local connection = net_box.connect(address.host, address.port, options)
    if not connection:is_connected() then
        local reason = tostring(connection.error or 'no answer')
        local advice = hint(connection, address, reason)
        error(('no connection to %s:%s: %s%s'):format(address.host, address.port, reason, advice), 0)
    end
    return connection
end

--- Returns the cluster status as the instance sees it. Without a leader the status is stale, so the field `silent` then
--- lists the instances that do not respond now.
function client.status(connection)
    local status = connection:call('picodata.status')
    if status.leader == nil then
        local is_responding = {}
        for _, instance in ipairs(connection:call('picodata.queries').instances) do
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

--- Returns the options that the console needs to run statements on the instance at an address.
function client.session(address)
    local connection = client.connect(address)
    -- The session id, which identifies this connection's statements in `picodata.queries`.
    local session_id = connection:call('picodata.queries').session
    -- The transaction of the running statement, if it has one.
    local handle
    local function execute(text, params, options)
        handle = options and options.transaction
        return connection:call('picodata.sql', {text, params, options})
    end
    local function cancel()
        local other = client.connect(address)
        local name = other:call('picodata.status').name
        for _, query in ipairs(other:call('picodata.queries').queries) do
            if query.instance == name and query.session == session_id then
                return other:call('picodata.cancel', {query.id})
            end
        end
        -- A short statement is not listed, even while it waits for a lock.
        if handle and other:call('picodata.cancel', {handle}) then return true end
        error('the statement cannot be cancelled', 0)
    end
    return {
        execute = execute,
        status = function() return client.status(connection) end,
        cancel = cancel,
    }
end

return client
