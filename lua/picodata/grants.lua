-- Checks Tarantool's own grants on functions, in the cases where picodata must read them itself. Runs as `admin`.

local bit = require('bit')

local grants = {}

local ADMIN_ID, PUBLIC_ROLE_ID = 1, 2
local EXECUTE_RIGHT = 4
--- Must match the constants in `model::access`.
local ROLE_ID_FIRST, ROLE_ID_STEP = 100000, 1000

--- Whether a user id belongs to a cluster user rather than a local Tarantool user: see `ROLE_ID_STEP`.
function grants.is_of_cluster(user_id)
    return user_id >= ROLE_ID_FIRST and user_id % ROLE_ID_STEP == 0
end

--- Whether a user may call a function, through a direct grant or through a role other than `ignored_role_id`.
function grants.may_call(user_id, name, ignored_role_id)
    local func = box.space._func.index.name:get(name)
    local seen = {}
    local function has_grant(grantee)
        if seen[grantee] or grantee == ignored_role_id then
            return false
        end
        seen[grantee] = true
        for _, grant in box.space._priv:pairs(grantee) do
            local covers_function = grant.object_type == 'universe'
                or grant.object_type == 'function' and (grant.object_id == func.id or grant.object_id == '')
            if covers_function and bit.band(grant.privilege, EXECUTE_RIGHT) ~= 0
                or grant.object_type == 'role' and has_grant(grant.object_id) then
                return true
            end
        end
        return false
    end
    return func ~= nil and has_grant(user_id)
end

--- Raises unless the session's user may call a role function. Tarantool grants these functions to `public`, and the
--- catalog authorizes cluster users. A user created directly in Tarantool acts as `admin`, so it needs its own grant.
function grants.check_caller(name)
    local user_id = box.session.uid()
    if user_id == ADMIN_ID or grants.is_of_cluster(user_id) or grants.may_call(user_id, name, PUBLIC_ROLE_ID) then
        return
    end
    local reason = "Execute access to function '%s' is denied for user '%s'"
    box.error({code = box.error.ACCESS_DENIED, reason = reason:format(name, box.session.user())})
end

return grants
