-- The patterns of `.roleignore`, which says what in a role's folder is not deployed. They are those of `.gitignore`.

local ffi = require('ffi')

ffi.cdef [[ int fnmatch(const char *pattern, const char *name, int flags); ]]

local ignore = {}

-- Whether the parts of a pattern from one position on match the parts of a path from another.
local function matches(parts, at, names, name_at)
    if parts[at] == '**' then
        -- At the end of a pattern it stands for at least one name.
        for rest = name_at + (at == #parts and 1 or 0), #names + 1 do
            if matches(parts, at + 1, names, rest) then return true end
        end
        return false
    end
    if not parts[at] or not names[name_at] then return parts[at] == names[name_at] end
    return ffi.C.fnmatch(parts[at], names[name_at], 0) == 0 and matches(parts, at + 1, names, name_at + 1)
end

local function rule_of(line)
    local negation, pattern, slash = line:match('^(!?)(.-)(/?)$')
    -- A pattern without a slash matches a name at any depth.
    local parts = (pattern:find('/') and pattern:gsub('^/', '') or '**/' .. pattern):split('/')
    return {parts = parts, keeps = negation ~= '', is_for_folders = slash ~= ''}
end

--- Returns a function of a relative path, and of whether it is a folder: true if the last matching line excludes it.
function ignore.read(text)
    local rules = {}
    for line in text:gmatch('[^\r\n]+') do
        line = line:strip()
        if line ~= '' and not line:startswith('#') then table.insert(rules, rule_of(line)) end
    end
    return function(path, is_folder)
        local names = path:split('/')
        for at = #rules, 1, -1 do
            local rule = rules[at]
            if (is_folder or not rule.is_for_folders) and matches(rule.parts, 1, names, 1) then
                return not rule.keeps
            end
        end
        return false
    end
end

return ignore
