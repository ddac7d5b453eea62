-- The listening sockets of `socket.tcp_server`. A socket belongs to the role, not to one of its versions, so that an
-- upgrade or a restart refuses no connection:
--
--   version 1 starts     binds the port, and is its only server
--   version 2 starts     becomes the second server of the same socket; version 1 still gets the connections
--   version 1 retires    version 2 gets new connections, and those of version 1 run to completion
--   the role is dropped  `release` finds no server, and closes the socket
--
-- A listener is {socket, address, servers, changed}; a server is {owner, key, group, serve, handler}.
local internal = ...
local core = require('picodata.core')
local errno = require('errno')
local fiber = require('fiber')
local tcp_server = require('socket').tcp_server

jit.off(true, true)

local listeners = {}

--- The sets of listeners, by owner.
local owned = {}
--- The owners that are being stopped, and may be started again at once.
local held = {}

--- Removes the servers that were closed, or whose group was.
local function prune(listener)
    for at = #listener.servers, 1, -1 do
        local server = listener.servers[at]
        if server.is_closed or core.group_state(server.group) == 'closed' then
            table.remove(listener.servers, at)
        end
    end
    return listener.servers
end

--- The oldest server that is not retiring, or else the oldest.
local function choose(listener)
    for _, server in ipairs(prune(listener)) do
        if core.group_state(server.group) == 'open' then
            return server
        end
    end
    return listener.servers[1]
end

local function dispatch(listener, ...)
    local server = choose(listener)
    while server == nil and listener.socket ~= nil do
        listener.changed:wait()
        server = choose(listener)
    end
    if server ~= nil then
        server.serve(server.handler, ...)
    end
end

local close_unused = internal.uninterrupted(function(owner)
    for listener in pairs(owned[owner] or {}) do
        if #prune(listener) == 0 then
            local socket = listener.socket
            owned[owner][listener], listener.socket = nil, nil
            -- The socket's own `close` would yield to remove the file.
            if listener.address.family == 'AF_UNIX' then
                os.remove(listener.address.port)
            end
            getmetatable(socket).__index.close(socket)
            listener.changed:broadcast()
        end
    end
end)

--- Returns the listener at this address that a server can share. A sandbox that listens twice fails, as a process
--- would.
local function find(server, name)
    for listener in pairs(owned[server.owner] or {}) do
        if listener.name == name then
            for _, other in ipairs(prune(listener)) do
                if other.key == server.key then
                    return nil
                end
            end
            return listener
        end
    end
end

--- Tarantool keeps the options for the life of the socket, so they must not refer to the sandbox afterwards.
local function bind(host, port, given, timeout)
    local listener, prepare = {servers = {}, changed = fiber.cond()}, given.prepare
    local options = {name = given.name, handler = function(...) dispatch(listener, ...) end}
    options.prepare = prepare and function(socket) return prepare(socket) end
    listener.socket, listener.address = tcp_server(host, port, options, timeout)
    prepare = nil
    return listener
end

--- `socket.tcp_server` for a server that has no handler yet.
function listeners.listen(server, host, port, given, timeout)
    local options = type(given) == 'table' and given or {handler = given}
    if type(options.handler) ~= 'function' then
        return tcp_server(host, port, given, timeout)
    end
    server.handler = options.handler
    -- Port 0 asks for a new port each time.
    local name = tonumber(port) ~= 0 and ('%s:%s'):format(host, port) or nil
    local listener = name and find(server, name)
    if listener == nil then
        -- An unused listener that is still held may have the same port under another name.
        close_unused(server.owner)
        listener = bind(host, port, options, timeout)
        if listener.socket == nil then
            -- Later versions of Tarantool return the reason in place of the address; 2.6 only sets errno.
            return nil, ('cannot listen on %s:%s: %s'):format(host, port, listener.address or errno.strerror())
        end
        owned[server.owner] = owned[server.owner] or {}
        owned[server.owner][listener], listener.name = true, name
    end
    table.insert(listener.servers, server)
    listener.changed:broadcast()

    local function close()
        server.is_closed = true
        if not held[server.owner] then
            close_unused(server.owner)
        end
        return true
    end
    local metatable = table.copy(getmetatable(listener.socket))
    metatable.__index = listener.socket
    return setmetatable({close = close}, metatable), listener.address
end

function listeners.hold(owner)
    held[owner] = true
end

function listeners.release(owner)
    held[owner] = nil
    close_unused(owner)
    if owned[owner] ~= nil and next(owned[owner]) == nil then
        owned[owner] = nil
    end
end

return listeners
