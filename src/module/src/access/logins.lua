-- Keeps Tarantool's users and their grants in line with the catalog. The functions here take the same arguments:
--
-- users       {{id, name, hash}, ...}. A user with an empty hash cannot log in, and is kept while there is a free slot.
-- functions   the names of the functions that each user is granted.
-- of_roles    the names of the functions that application roles export.
-- natives     the C functions that tasks use.
-- is_shared   whether `of_roles` are granted once, to the role `public`. Otherwise they are among `functions`.
--
-- Tarantool reloads all of a user's grants whenever one changes, so granting each function to each user is quadratic.

local compat = require('picodata.compat.loader')
local grants = require('picodata.grants')

jit.off(true, true)

local logins = {}

local SERVICE_USER, REPLICATION_USER = 'pico_service', 'pico_replication'
local ADMIN_ID, PUBLIC_ROLE_ID = 1, 2
local EXECUTE_RIGHT, SESSION_AND_USAGE_RIGHTS = 4, 24
--- The most users and roles that Tarantool supports.
local USERS_MAX = 32
--- The number of grants changed in one transaction. Other fibers run between transactions.
local SLICE_GRANTS = 100

local function in_slices(items, change)
    for first = 1, #items, SLICE_GRANTS do
        box.atomic(function()
            for at = first, math.min(first + SLICE_GRANTS - 1, #items) do
                change(items[at])
            end
        end)
    end
end

local function delete_grant(key)
    box.space._priv:delete(key)
end

--- Returns the grants that a user needs in Tarantool: our functions, the privilege to connect, and the role `public`.
--- The role comes last, because each later grant would reload the role's grants.
local function rights_of(user_id, functions)
    local rights = {}
    for _, name in ipairs(functions) do
        local func = box.space._func.index.name:get(name)
        if func ~= nil then
            table.insert(rights, {user_id, 'function', func.id, EXECUTE_RIGHT})
        end
    end
    table.insert(rights, {user_id, 'universe', 0, SESSION_AND_USAGE_RIGHTS})
    table.insert(rights, {user_id, 'role', PUBLIC_ROLE_ID, EXECUTE_RIGHT})
    return rights
end

--- Returns the grants that a cluster user lacks in Tarantool, and the keys of those that it should not have.
local function compare_rights(user_id, functions)
    local lacking, surplus, wanted = {}, {}, {}
    if user_id == ADMIN_ID then
        return lacking, surplus
    end
    for _, right in ipairs(rights_of(user_id, functions)) do
        local known = box.space._priv:get({unpack(right, 1, 3)})
        wanted[right[2] .. right[3]] = true
        if known == nil or known.privilege ~= right[4] then
            table.insert(lacking, right)
        end
    end
    for _, right in box.space._priv:pairs(user_id) do
        if not wanted[right.object_type .. right.object_id] then
            table.insert(surplus, {user_id, right.object_type, right.object_id})
        end
    end
    return lacking, surplus
end

local function delete_user(user_id)
    local keys = {{user_id, 'role', PUBLIC_ROLE_ID}}
    for _, right in box.space._priv:pairs(user_id) do
        table.insert(keys, {user_id, right.object_type, right.object_id})
    end
    in_slices(keys, delete_grant)
    box.space._user:delete(user_id)
end

--- Removes a manually created user whose name a cluster user needs. Its objects and grants pass to `admin`.
local function adopt(user)
    local users = box.space._user
    for _, name in ipairs({'_space', '_sequence'}) do
        for _, object in ipairs(box.space[name].index.owner:select(user.id)) do
            box.space[name]:update(object[1], {{'=', 'owner', ADMIN_ID}})
        end
    end
    for _, right in ipairs(box.space._priv.index.owner:select(user.id)) do
        box.space._priv:update({right.grantee, right.object_type, right.object_id}, {{'=', 'grantor', ADMIN_ID}})
    end
    for _, right in ipairs(box.space._priv:select(user.id)) do
        box.space._priv:delete({user.id, right.object_type, right.object_id})
    end
    if not pcall(users.delete, users, user.id) then
        -- It owns functions, whose owner cannot be changed, so rename and lock it instead.
        local nothing = setmetatable({}, {__serialize = 'map'})
        users:update(user.id, {{'=', 'name', user.name .. ' ' .. user.id}, {'=', 'auth', nothing}})
    end
end

local function is_ours(user)
    return user.type == 'user' and grants.is_of_cluster(user.id)
end

local function is_same(known, name, hash)
    return known.name == name and (known.auth['chap-sha1'] or '') == hash
end

local function write_login(id, name, hash)
    local space = box.space._user
    local auth = setmetatable({['chap-sha1'] = hash ~= '' and hash or nil}, {__serialize = 'map'})
    local other = space.index.name:get(name)
    if other ~= nil and other.id ~= id then
        if is_ours(other) then
            -- That user was renamed, and gets its new name when its turn comes.
            space:update(other.id, {{'=', 'name', name .. ' ' .. other.id}})
        else
            adopt(other)
        end
    end
    local known = space:get(id)
    if known == nil then
        -- Tarantool 3 has more fields for each user.
        local is_longer = #space:format() > 5
        space:insert(is_longer and {id, ADMIN_ID, name, 'user', auth, {}, 0} or {id, ADMIN_ID, name, 'user', auth})
    elseif not is_same(known, name, hash) then
        space:update(id, {{'=', 'name', name}, {'=', 'auth', auth}})
    end
end

local function write_user(id, name, hash, functions)
    box.atomic(write_login, id, name, hash)
    local lacking, surplus = compare_rights(id, functions)
    in_slices(surplus, delete_grant)
    in_slices(lacking, function(right) box.space._priv:replace({ADMIN_ID, unpack(right)}) end)
end

--- Returns the body of a stub: a stored function through which clients call a role's function by its name.
local function role_stub_of(name, is_shared)
    local check = is_shared and ("require('picodata.grants').check_caller(%q) "):format(name) or ''
    return ("function(...) %sreturn require('picodata.facade').role.call(%q, {...}) end"):format(check, name)
end

--- Returns the body of the stub of a function that the option `compat` provides.
local function compat_stub_of(name)
    return ("function(...) return require('picodata.compat.loader').call(%q, ...) end"):format(name)
end

local function stub_of(name, is_shared)
    return compat.functions[name] and compat_stub_of(name) or role_stub_of(name, is_shared)
end

--- Drops a function and returns the grants that it had.
local function drop_function(func)
    local rights = box.space._priv.index.object:select({'function', func.id})
    for _, right in ipairs(rights) do
        delete_grant({right.grantee, 'function', func.id})
    end
    box.space._func:delete(func.id)
    return rights
end

--- Creates a stub, replacing `old` if given. Manually created users keep their grants on the old stub.
local function write_stub(name, is_shared, old)
    local rights = old and drop_function(old) or {}
    box.schema.func.create(name, {body = stub_of(name, is_shared), setuid = true})
    local id = box.space._func.index.name:get(name).id
    for _, right in ipairs(rights) do
        if not grants.is_of_cluster(right.grantee) then
            box.space._priv:replace({right.grantor, right.grantee, 'function', id, right.privilege})
        end
    end
    if is_shared then
        box.space._priv:replace({ADMIN_ID, PUBLIC_ROLE_ID, 'function', id, EXECUTE_RIGHT})
    end
end

local function is_public(func)
    return box.space._priv:get({PUBLIC_ROLE_ID, 'function', func.id}) ~= nil
end

--- Creates the stubs of the functions of roles and of `compat`, and drops obsolete ones, in one transaction each.
local function set_functions(of_roles, natives, is_shared)
    local lacking = {}
    for _, name in ipairs(of_roles) do
        lacking[name] = true
    end
    for name in pairs(is_shared and compat.functions or {}) do
        lacking[name] = true
    end
    for _, func in ipairs(box.space._func:select()) do
        local name = func.name
        local is_stub = func.body == role_stub_of(name, true) or func.body == role_stub_of(name, false)
            or func.body == compat_stub_of(name)
        if is_stub and lacking[name] then
            lacking[name] = nil
            if func.body ~= stub_of(name, is_shared) or is_shared and not is_public(func) then
                box.atomic(write_stub, name, is_shared, func)
            end
        elseif is_stub or lacking[name] then
            -- A manually created function of this name must go too: all users are about to be granted access to it.
            box.atomic(drop_function, func)
        end
    end
    for name in pairs(lacking) do
        box.atomic(write_stub, name, is_shared)
    end
    for _, name in ipairs(natives) do
        box.schema.func.create(name, {language = 'C', if_not_exists = true})
    end
    if is_shared then
        box.schema.func.create('box.info', {if_not_exists = true})
    end
end

--- Returns the ids of the users to keep. Users without a password are dropped first when Tarantool runs out of slots.
local function kept_of(users)
    -- Admin always takes a slot, whether or not it is among the users.
    local kept, free_slots = {}, USERS_MAX - 1
    for _, user in box.space._user:pairs() do
        free_slots = free_slots - ((is_ours(user) or user.id == ADMIN_ID) and 0 or 1)
    end
    for _, user in ipairs(users) do
        if user[3] ~= '' then
            kept[user[1]], free_slots = true, free_slots - (user[1] == ADMIN_ID and 0 or 1)
        end
    end
    for _, user in ipairs(users) do
        if user[3] == '' and free_slots > 0 then
            kept[user[1]], free_slots = true, free_slots - 1
        end
    end
    return kept
end

--- Makes Tarantool's users match the catalog. Manually created users are kept. A failure for one user does not stop the
--- others.
function logins.set_users(users, functions, of_roles, natives, is_shared)
    local failure = select(2, pcall(set_functions, of_roles, natives, is_shared))
    local function try(user, change, ...)
        local is_done, reason = pcall(change, ...)
        if not is_done then
            failure = failure or ('"%s": %s'):format(user, tostring(reason))
        end
    end
    local kept = kept_of(users)
    for _, user in ipairs(box.space._user:select()) do
        if is_ours(user) and not kept[user.id] then
            try(user.name, delete_user, user.id)
        end
    end
    for _, user in ipairs(users) do
        if kept[user[1]] then
            try(user[2], write_user, user[1], user[2], user[3], functions)
        end
    end
    if failure ~= nil then
        error(failure, 0)
    end
end

--- Returns the names of manually created users.
function logins.made_by_hand()
    local names = {}
    for _, user in box.space._user:pairs() do
        if user.type == 'user' and not is_ours(user) and user.id > ADMIN_ID and user.name ~= SERVICE_USER
            and user.name ~= REPLICATION_USER then
            table.insert(names, user.name)
        end
    end
    return names
end

local function has_functions(names)
    for _, name in ipairs(names) do
        if box.space._func.index.name:get(name) == nil then
            return false
        end
    end
    return true
end

--- Whether exactly these cluster users exist and match the catalog. Users may be missing if Tarantool has no free slot.
function logins.has_users(users, _, of_roles, natives, is_shared)
    if not has_functions(of_roles) or not has_functions(natives) then
        return false
    end
    local is_full, kept = box.space._user:count() >= USERS_MAX, kept_of(users)
    local granted = is_shared and {} or of_roles
    for _, user in ipairs(users) do
        local known = box.space._user:get(user[1])
        if known == nil and not is_full or known ~= nil
            and (not is_same(known, user[2], user[3]) or #compare_rights(user[1], granted) > 0) then
            return false
        end
    end
    for _, user in box.space._user:pairs() do
        if is_ours(user) and not kept[user.id] then
            return false
        end
    end
    return true
end

--- Returns {a description of the current state, {a difference from the catalog, ...}}. Neither includes any hash.
function logins.inspect(users, functions, of_roles, _, is_shared)
    local present, differs, wanted = {}, {}, {}
    local function note(is_right, text, ...)
        table.insert(is_right and present or differs, text:format(...))
    end
    for _, name in ipairs(functions) do
        local is_there = box.space._func.index.name:get(name) ~= nil
        note(is_there, is_there and 'function %s' or 'function %s is missing', name)
    end
    for _, name in ipairs(is_shared and of_roles or {}) do
        local func = box.space._func.index.name:get(name)
        local is_there = func ~= nil and is_public(func)
        note(is_there, is_there and 'function %s' or 'function %s is missing, or not granted', name)
    end
    for _, user in ipairs(users) do
        local id, name, hash = unpack(user)
        local known = box.space._user:get(id)
        wanted[id] = true
        if known == nil then
            note(false, 'user %s is missing', name)
        elseif not is_same(known, name, hash) then
            note(false, 'user %s has another name or password', name)
        -- A user without a password does not exist on replicasets that were created after it lost the password.
        elseif hash ~= '' then
            local lacking, surplus = compare_rights(id, functions)
            local is_right = #lacking + #surplus == 0
            note(is_right, is_right and 'user %s' or 'user %s has other grants in Tarantool', name)
        end
    end
    for _, user in box.space._user:pairs() do
        if is_ours(user) and not wanted[user.id] then
            note(false, 'user %s is not in the catalog', user.name)
        end
    end
    return {table.concat(present, '\n') .. table.concat(differs, '\n'), differs}
end

return logins
