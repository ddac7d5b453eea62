-- Tarantool's own grants on functions, where this module has to read them itself. Runs with the rights of `admin`.

local bit = require('bit')

local grants = {}

local ADMIN_ID, PUBLIC_ROLE_ID = 1, 2
local EXECUTE_RIGHT = 4
--- As `model::access` has them.
local ROLE_ID_FIRST, ROLE_ID_STEP = 100000, 1000

--- Whether a user is one of the cluster, by its number: see `ROLE_ID_STEP`.
function grants.is_of_cluster(user_id)
    return user_id >= ROLE_ID_FIRST and user_id % ROLE_ID_STEP == 0
end

--- Whether a user may call a function, by grants of its own or of its roles other than `ignored_role_id`.
function grants.may_call(user_id, name, ignored_role_id)
    local func = box.space._func.index.name:get(name)
    local seen = {}
    local function has_grant(grantee)
        if seen[grantee] or grantee == ignored_role_id then
            return false
        end
        seen[grantee] = true
        for _, right in box.space._priv:pairs(grantee) do
            local is_about_it = right.object_type == 'universe'
                or right.object_type == 'function' and (right.object_id == func.id or right.object_id == '')
            if is_about_it and bit.band(right.privilege, EXECUTE_RIGHT) ~= 0
                or right.object_type == 'role' and has_grant(right.object_id) then
                return true
            end
        end
        return false
    end
    return func ~= nil and has_grant(user_id)
end

--- Raises unless the connection's user may reach a function of a role. Tarantool grants these to `public`, and the
--- catalog judges the users of the cluster. A user that was made by hand acts as `admin`, so it needs its own grant.
function grants.check_caller(name)
    local user_id = box.session.uid()
    if user_id == ADMIN_ID or grants.is_of_cluster(user_id) or grants.may_call(user_id, name, PUBLIC_ROLE_ID) then
        return
    end
    local reason = "Execute access to function '%s' is denied for user '%s'"
    box.error({code = box.error.ACCESS_DENIED, reason = reason:format(name, box.session.user())})
end

return grants
