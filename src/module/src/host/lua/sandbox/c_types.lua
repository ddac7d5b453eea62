-- `ffi.cdef`, `ffi.metatype` and `ffi.gc` of a sandbox. LuaJIT keeps C types for the life of the process and accepts
-- each only once, but every load of a role repeats its declarations and metatypes.
local core = require('picodata.core')
local ffi = require('ffi')
local log = require('log')

jit.off(true, true)

local c_types = {}

local HINT = 'a C type cannot change while its process lives: give it a new name'
--- Without these metamethods the operation is an error, so they are always forwarded.
local OPERATORS = {'__add', '__sub', '__mul', '__div', '__mod', '__pow', '__unm', '__lt', '__le', '__len', '__concat',
    '__call', '__pairs', '__ipairs', '__index', '__newindex'}
--- These replace a default behaviour, so they are forwarded only once a metatable has them.
local DEFAULTS = {
    __new = ffi.new,
    __gc = function() end,
    __eq = rawequal,
    __tostring = function(object) return ('cdata<%s>: %p'):format(tostring(ffi.typeof(object)):sub(7, -2), object) end,
}

--- The existing declarations, by their normalized text.
local declared = {}
--- The owners of typedefs and constants, by name. LuaJIT silently ignores a second declaration of those.
local owners = {}
local probe_count = 0

local function without_comments(text)
    local parts, position = {}, 1
    while true do
        local at = text:find('/[/*]', position)
        table.insert(parts, text:sub(position, at and at - 1))
        if at == nil then
            return table.concat(parts, ' ')
        elseif text:sub(at, at + 1) == '//' then
            position = text:find('\n', at, true) or #text + 1
        else
            position = (text:find('*/', at + 2, true) or #text) + 2
        end
    end
end

--- Splits C source without comments into declarations and `#` lines.
local function split(text)
    local pieces, start, position, depth = {}, 1, 1, 0
    while true do
        local at = text:find('[;{}#]', position)
        if at == nil then
            table.insert(pieces, text:sub(start))
            return pieces
        end
        local char = text:sub(at, at)
        depth = depth + (char == '{' and 1 or char == '}' and -1 or 0)
        at = char == '#' and (text:find('\n', at, true) or #text) or at
        if depth == 0 and (char == ';' or char == '#') then
            table.insert(pieces, text:sub(start, at))
            start = at + 1
        end
        position = at + 1
    end
end

local function normalized(declaration)
    return (declaration:gsub('%s+', ' '):gsub(' ?([^%w_ ]) ?', '%1'):gsub('^ ', ''):gsub('[ ;]+$', ''))
end

--- The names that a normalized typedef or constant declares.
local function declared_names(text)
    local names = {}
    if text:find('^typedef%A') or text:find('^static const%A[^(]*=') then
        text = text:gsub('%b{}', ' '):gsub('%b[]', ''):gsub('__attribute__%b()', ' '):gsub('%(%*+([%w_]+)%)', ' %1')
        for declarator in text:gsub('%b()', ''):gmatch('[^,]+') do
            names[#names + 1] = declarator:gsub('=.*', ''):match('([%a_][%w_]*)%s*$')
        end
    end
    return names
end

--- Whether a typedef that another role has spelled differently has the same size.
local function has_same_size(declaration, name)
    probe_count = probe_count + 1
    local probe = 'picodata_probe_' .. probe_count
    local is_compared, is_same = pcall(function()
        ffi.cdef((declaration:gsub('%f[%w_]' .. name .. '%f[^%w_]', probe)))
        return declaration:find('typedef') and ffi.sizeof(probe) == ffi.sizeof(name) or ffi.C[probe] == ffi.C[name]
    end)
    return is_compared and is_same
end

--- Makes one declaration, unless it was made before. Returns the reason if it is refused.
local function declare(owner, pragmas, declaration, parameters)
    local text = normalized(declaration)
    local id = normalized(pragmas) .. text
    for _, parameter in ipairs(parameters) do
        id = id .. ' ' .. tostring(parameter)
    end
    if text == '' or declared[id] then
        return nil
    end
    local names = #parameters == 0 and declared_names(text) or {}
    for _, name in ipairs(names) do
        if owners[name] == owner or owners[name] and not has_same_size(pragmas .. declaration, name) then
            return ("'%s' was declared differently by %s (hint: %s)"):format(name, owners[name], HINT)
        end
    end
    local is_declared, failure = pcall(ffi.cdef, pragmas .. declaration, unpack(parameters))
    if not is_declared then
        return failure:find('attempt to redefine', 1, true) and ('%s (hint: %s)'):format(failure, HINT) or failure
    end
    declared[id] = true
    for _, name in ipairs(names) do
        owners[name] = owners[name] or owner
    end
end

local function cdef(owner, text, ...)
    -- `#pragma pack` holds only within one call of `ffi.cdef`, so the lines in force precede each declaration.
    local pragmas, parameters, used = {}, {...}, 0
    for _, piece in ipairs(split(without_comments(text))) do
        if piece:find('^%s*#%s*pragma%s+pack%s*%(%s*pop') then
            repeat until (table.remove(pragmas) or 'push'):find('push')
        elseif piece:find('^%s*#%s*pragma') then
            table.insert(pragmas, piece .. '\n')
        else
            local _, count = piece:gsub('%$', '')
            local failure = declare(owner, table.concat(pragmas), piece, {unpack(parameters, used + 1, used + count)})
            if failure ~= nil then
                return failure
            end
            used = used + count
        end
    end
end

--- Runs a finalizer and logs its error, which would otherwise crash the process.
local function finalize(owner, finalizer, object)
    local has_returned, failure = pcall(finalizer, object)
    if not has_returned then
        log.error('%s: a finalizer failed: %s', owner, tostring(failure))
    end
end

--- By the id of a C type: {forwarder = its real metatable, {key, owner, metatable}, ...}, the oldest sandbox first.
local metatypes = {}

--- Returns the running program's registration for a type, or else the oldest.
local function registration_of(metatype)
    if #metatype > 1 then
        local _, key = core.group()
        for _, registration in ipairs(metatype) do
            if registration.key == key then
                return registration
            end
        end
    end
    return metatype[1] or metatype.last
end

local function forwarding(metatype, event)
    return function(object, ...)
        local registration = registration_of(metatype)
        local method = registration and registration.metatable[event] or DEFAULTS[event]
        if event == '__gc' then
            return finalize(registration and registration.owner, method, object)
        elseif type(method) == 'table' and event == '__newindex' then
            local name, value = ...
            method[name] = value
        elseif type(method) == 'table' and event == '__index' and type(method[...]) ~= 'nil' then
            return method[...]
        elseif event == '__index' and type(method) ~= 'function' then
            error(("'%s' has no member named '%s'"):format(metatype.name, tostring((...))), 2)
        elseif method == nil then
            error(("'%s' has no metamethod %s"):format(metatype.name, event), 2)
        else
            return method(object, ...)
        end
    end
end

local function register(instance, c_type, metatable)
    local id = tonumber(c_type)
    local metatype = metatypes[id] or {forwarder = {}, name = tostring(c_type):sub(7, -2)}
    for _, registration in ipairs(metatype) do
        if registration.key == instance.key then
            error('cannot change a protected metatable', 0)
        end
    end
    for _, event in ipairs(OPERATORS) do
        metatype.forwarder[event] = metatype.forwarder[event] or forwarding(metatype, event)
    end
    for event in pairs(DEFAULTS) do
        metatype.forwarder[event] = metatype.forwarder[event] or metatable[event] and forwarding(metatype, event)
    end
    if metatypes[id] == nil then
        ffi.metatype(c_type, metatype.forwarder)
    end
    metatypes[id], metatype.last = metatype, nil
    table.insert(metatype, {key = instance.key, owner = instance.owner, metatable = metatable})
    return c_type
end

--- The members of `ffi` that a sandbox replaces.
function c_types.functions(instance)
    local owner = instance.owner
    return {
        cdef = function(...)
            local failure = cdef(owner, ...)
            if failure ~= nil then
                error(failure, 2)
            end
        end,
        metatype = function(c_type, metatable)
            return register(instance, ffi.typeof(c_type), metatable)
        end,
        gc = function(object, finalizer)
            if type(finalizer) ~= 'function' then
                return ffi.gc(object, finalizer)
            end
            return ffi.gc(object, function(garbage) finalize(owner, finalizer, garbage) end)
        end,
    }
end

--- Removes the metatables of a sandbox. The last one of a type stays if it has a finalizer: its objects still need it.
function c_types.forget(key)
    for _, metatype in pairs(metatypes) do
        for at, registration in ipairs(metatype) do
            if registration.key == key then
                table.remove(metatype, at)
                metatype.last = #metatype == 0 and registration.metatable.__gc and registration or nil
                break
            end
        end
    end
end

return c_types
