-- Runs after Tarantool has checked a password: delays the responses after repeated wrong passwords, checks the login
-- against the catalog, and records it in the audit.

local users = ...
local fiber = require('fiber')
local grants = require('picodata.grants')

jit.off(true, true)

local authentication = {}

--- Returns a table of failed logins by user and address: their count and the time of the last. It has two generations;
--- the older one is dropped when the newer is full.
local function new_failures()
    return {newer = {}, older = {}, count = 0}
end

--- Unknown names are delayed as users are, or the delay would reveal which names exist. They are counted in a table of
--- their own, so that they cannot push out the failures of users.
local failures_of_users, failures_of_unknown = new_failures(), new_failures()
--- No user has a name of this length.
local NAME_BYTES_KEPT = 256
local FAILURES_FREE, FAILURES_MAX, FAILURE_S, DELAY_S_MAX = 5, 10000, 600, 30
--- An instance must get the refusal of a wrong secret before its handshake times out, or it would retry forever. A
--- longer delay would not slow down guessing, because the right secret is answered at once.
local INSTANCE_DELAY_S_MAX = 0.5

local function recent_failures(failures, key)
    local failure = failures.newer[key] or failures.older[key]
    return failure ~= nil and fiber.clock() - failure.at <= FAILURE_S and failure.count or 0
end

--- Returns the delay of the next login response: 1 s from the sixth wrong password on, doubling each time. Nobody is
--- locked out.
local function delay_of(failures, key, delay_s_max)
    local count = recent_failures(failures, key)
    return count < FAILURES_FREE and 0 or math.min(2 ^ (count - FAILURES_FREE), delay_s_max)
end

local function count_login(failures, key, is_known)
    if is_known then
        failures.newer[key], failures.older[key] = nil, nil
        return
    end
    local failure = {count = recent_failures(failures, key) + 1, at = fiber.clock()}
    if failures.newer[key] == nil then
        if failures.count >= FAILURES_MAX then
            failures.newer, failures.older, failures.count = {}, failures.newer, 0
        end
        failures.count = failures.count + 1
    end
    failures.newer[key] = failure
end

--- The number of delayed responses, by user and address, and in total. Each holds one of Tarantool's message slots.
local delayed, delayed_count = {}, 0
local DELAYED_OF_ONE_MAX, DELAYED_MAX = 32, 1000
local TOO_MANY_DELAYED = 'too many log-ins are waiting after wrong passwords: try again later'

local function sleep_in_slot(key, delay)
    delayed[key], delayed_count = (delayed[key] or 0) + 1, delayed_count + 1
    local is_over, failure = pcall(fiber.sleep, delay)
    delayed[key], delayed_count = delayed[key] > 1 and delayed[key] - 1 or nil, delayed_count - 1
    if not is_over then
        error(failure)
    end
end

--- Counts a login, and sleeps if wrong passwords preceded it. Returns the delay, or nil if too many logins wait.
local function throttle(name, exists, is_known, peer, delay_s_max)
    local failures = exists and failures_of_users or failures_of_unknown
    local key = name:sub(1, NAME_BYTES_KEPT) .. ' ' .. peer:gsub(':%d+$', '')
    local delay = delay_of(failures, key, delay_s_max)
    -- This applies to any password, so that an immediate response reveals nothing about it.
    if delay > 0 and (delayed_count >= DELAYED_MAX or (delayed[key] or 0) >= DELAYED_OF_ONE_MAX) then
        return nil
    end
    count_login(failures, key, is_known)
    if delay > 0 then
        sleep_in_slot(key, delay)
    end
    return delay
end

local function is_instance_user(name)
    return name == users.SERVICE or name == users.REPLICATION
end

--- Called after a password from the address `peer` was checked. Raises if the catalog rejects the login.
local function on_login(name, is_known, peer)
    local core = require('picodata.core')
    local is_instance = is_instance_user(name)
    -- Instances are never delayed by others' failures from the same address: the cluster would lose its connections.
    if is_known and is_instance then
        core.note_login(name, peer, 'yes')
        return
    end
    local function refuse(reason)
        core.note_login(name, peer, 'no')
        error(reason, 0)
    end
    local function find()
        return box.space._user.index.name:get(name)
    end
    local user = box.session.su('admin', find)
    local delay = throttle(name, user ~= nil, is_known, peer, is_instance and INSTANCE_DELAY_S_MAX or DELAY_S_MAX)
    if delay == nil then
        refuse(TOO_MANY_DELAYED)
    elseif delay > 0 then
        local now = box.session.su('admin', find)
        -- Tarantool continues with the user that it found before the delay.
        local is_same = now == nil and user == nil or now ~= nil and user ~= nil and now.id == user.id
            and now.auth['chap-sha1'] == user.auth['chap-sha1']
        if not is_same then
            refuse('the user was changed meanwhile: log in again')
        end
    end
    if is_known then
        local is_accepted, reason = pcall(core.check_login, name, user.auth['chap-sha1'] or '')
        if not is_accepted then
            refuse(reason)
        end
    end
    core.note_login(name, peer, is_known and 'yes' or 'no')
end

--- Installs the trigger for logins.
function authentication.install()
    local core = require('picodata.core')
    box.session.on_auth(function(user, is_known)
        local peer = box.session.peer() or ''
        if is_instance_user(user) then
            local is_allowed, reason = pcall(core.check_instance_connection, box.session.fd())
            if not is_allowed then
                core.note_login(user, peer, 'no')
                error(reason, 0)
            end
        end
        on_login(user, is_known, peer)
        if is_known and user == users.REPLICATION then
            core.follower_connected(box.session.fd())
        end
    end)
end

--- Makes `box.session.peer` return the real address of a connection that the gateway relays.
function authentication.resolve_relayed_peers()
    local core, peer = require('picodata.core'), box.session.peer
    rawset(box.session, 'peer', function(...)
        local socket = peer(...)
        local address = socket and core.relayed_address(box.session.fd(...))
        return address ~= '' and address or socket
    end)
end

--- Logs in an instance whose connection the module serves itself, by the secret that it has proved, which is empty if
--- it has proved none. Returns {the id of its user}, or {} to refuse it.
function authentication.log_in_instance(secret, peer)
    local is_known = secret ~= '' and users.accepts(secret)
    local is_accepted = pcall(on_login, users.SERVICE, is_known, peer)
    return is_accepted and is_known and {box.space._user.index.name:get(users.SERVICE).id} or {}
end

--- Logs in a client of another protocol than IPROTO, by the hash of its password. Returns {id=} or {refusal=}.
--- Manually created users are refused: only Tarantool enforces their grants.
function authentication.log_in(name, hash, peer)
    local user = box.space._user.index.name:get(name)
    local is_known = user ~= nil and (user.id == users.ADMIN_ID or grants.is_of_cluster(user.id))
        and user.auth['chap-sha1'] == hash
    local is_accepted, reason = pcall(on_login, name, is_known, peer)
    if is_accepted and is_known then
        return {id = user.id}
    end
    return {refusal = is_accepted and 'the user name or the password is wrong' or tostring(reason)}
end

--- Counts and delays a login that was checked against the catalog alone. Returns {}, or {reason} to refuse it.
function authentication.throttle(name, exists, is_known, peer)
    return throttle(name, exists, is_known, peer, DELAY_S_MAX) and {} or {TOO_MANY_DELAYED}
end

--- Returns the user and address of the running fiber's connection; nothing for other fibers.
function authentication.client()
    local address = box.session.peer()
    return address and {box.session.user(), address} or {}
end

--- Returns the address of a connection's client; nothing if it is closed.
function authentication.peer(session_id)
    local exists, address = pcall(box.session.peer, session_id)
    return exists and {address} or {}
end

return authentication
