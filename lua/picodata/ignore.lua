-- Matches the patterns of `.roleignore`, which excludes files in a role's folder from a deploy. The syntax is that of
-- `.gitignore`.

local ffi = require('ffi')

ffi.cdef [[ int fnmatch(const char *pattern, const char *name, int flags); ]]

local ignore = {}

-- Whether the pattern components from index `at` match the path components from index `name_at`.
local function matches(parts, at, names, name_at)
    if parts[at] == '**' then
        -- A trailing `**` matches at least one component.
        for rest = name_at + (at == #parts and 1 or 0), #names + 1 do
            if matches(parts, at + 1, names, rest) then return true end
        end
        return false
    end
    if not parts[at] or not names[name_at] then return parts[at] == names[name_at] end
    return ffi.C.fnmatch(parts[at], names[name_at], 0) == 0 and matches(parts, at + 1, names, name_at + 1)
end

local function parse_rule(line)
    local negation, pattern, slash = line:match('^(!?)(.-)(/?)$')
    -- A pattern without a slash matches a name at any depth.
    local parts = (pattern:find('/') and pattern:gsub('^/', '') or '**/' .. pattern):split('/')
    return {parts = parts, keeps = negation ~= '', is_for_folders = slash ~= ''}
end

--- Returns a function(relative_path, is_folder) that is true if the last matching line excludes the path.
function ignore.read(text)
    local rules = {}
    for line in text:gmatch('[^\r\n]+') do
        line = line:strip()
        if line ~= '' and not line:startswith('#') then table.insert(rules, parse_rule(line)) end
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
