-- JSON paths into fields, such as `data.tags[1]` or `[6]["a b"]`, which conditions and update operations may use.

jit.off(true, true)

local paths = {}

--- Returns the first step of a path and the rest; nothing if it is malformed.
local function split(path)
    local number, rest = path:match('^%[(%d+)%](.*)$')
    if number ~= nil then return tonumber(number), rest end
    local name, after_quote = select(2, path:match('^%[(["\'])(.-)%1%](.*)$'))
    if name ~= nil then return name, after_quote end
    return path:match('^%.?([^.[]+)(.*)$')
end

--- Returns the position of the field at which a path begins, and the rest of the path; nil if there is no such field.
function paths.resolve(space, path)
    if space.fieldno_of[path] ~= nil then return space.fieldno_of[path], '' end
    local first, rest = split(path)
    local fieldno = space.fields[first] and first or space.fieldno_of[first]
    return fieldno, rest
end

--- Returns the value at a path within a value; nil if there is none.
function paths.follow(value, path)
    while path ~= '' do
        local step
        step, path = split(path)
        if step == nil or type(value) ~= 'table' then return nil end
        value = value[step]
    end
    return value
end

return paths
