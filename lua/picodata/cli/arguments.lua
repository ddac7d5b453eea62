-- Parses a command line against the table in commands.lua.

local fio = require('fio')
local json = require('json')
local tls = require('picodata.cli.tls')
local units = require('picodata.cli.units')

local arguments = {}

local FORMATS = {'table', 'csv', 'json'}

local PASSWORD_FILE = {'--password-file', value = 'FILE', help = 'read the password from the first line of this file'}

local function parse_count(text)
    return text:find('^%d+$') and #text <= 15 and tonumber(text) or nil
end

-- The values of `type` in commands.lua.
local TYPES = {
    size = {parse = units.parse_size, expected = 'a size, such as 512M or 1G'},
    duration = {parse = units.parse_duration, expected = 'a number of seconds, or a time such as 500ms, 5m or 2h'},
    count = {parse = parse_count, expected = 'a whole number'},
}

--- Raises a usage error, for which the program exits with status 2.
function arguments.usage_error(message, ...)
    error({usage = message:format(...)})
end

-- Quotes a word for a message, hiding the password of an address and the value of NAME=VALUE.
local function quoted(word)
    return '"' .. word:gsub('^.*@', ''):gsub('=.*', '=...') .. '"'
end

local function is_flag(word)
    return word:find('^%-[%-%a]') ~= nil
end

--- Whether a word is an address. Names contain neither a colon nor an @; JSON and paths may contain both. In an address
--- only the password can contain a slash.
function arguments.is_address(word)
    local is_path = word:find('^%.*/') or not word:find('@') and word:find('^[^:]*/') or fio.path.is_dir(word)
    return word:find('[:@]') and not word:find('^[[{"].*[]}"]$') and not is_path
end

local function is_script(word)
    return word:lower():endswith('.sql') and (word:find('/') or fio.path.exists(word))
end

-- The field of the parsed command line that holds a flag: `dry_run` for `--dry-run`.
local function field_of(flag)
    return flag.field or (flag[1]:gsub('^%-+', ''):gsub('%-', '_'))
end

--- Returns all flags of a command: its own, and those that commands have in common.
function arguments.flags_of(command)
    local flags, formats = {unpack(command.flags or {})}, command.formats or FORMATS
    if #formats > 0 then
        local help = ('how the result is printed; %s by default'):format(formats[1])
        table.insert(flags, {'--format', value = table.concat(formats, '|'), choices = formats, help = help})
    end
    for _, format in ipairs(formats) do
        if format == 'csv' or format == 'json' then table.insert(flags, {'--' .. format}) end
    end
    for _, flag in ipairs(command.connects and {PASSWORD_FILE, unpack(tls.flags(tls.CLUSTER))} or {}) do
        table.insert(flags, flag)
    end
    return flags
end

-- Checks the text of a flag or an argument against its `choices` or `type`, and returns its value.
local function typed_value(definition, text)
    local kind = TYPES[definition.type]
    if kind then
        return kind.parse(text)
            or arguments.usage_error('%s takes %s, not %s', definition[1], kind.expected, quoted(text))
    end
    if not definition.choices then return text end
    for _, choice in ipairs(definition.choices) do
        if choice == text then return text end
    end
    arguments.usage_error('%s is not one of %s', quoted(text), table.concat(definition.choices, ', '))
end

local function choose_format(command, parsed)
    for _, format in ipairs({'csv', 'json'}) do
        if parsed[format] and (parsed.format or format) ~= format then
            arguments.usage_error('%s prints either %s or %s', command.name, parsed.format, format)
        end
        parsed.format, parsed[format] = parsed[format] and format or parsed.format, nil
    end
    parsed.is_format_given = parsed.format ~= nil
    parsed.format = parsed.format or (command.formats or FORMATS)[1]
end

local function find_flag(command, name)
    local names = {}
    for i, flag in ipairs(arguments.flags_of(command)) do
        if flag[1] == name then return flag end
        names[i] = flag[1]
    end
    local known = #names > 0 and 'it takes ' .. table.concat(names, ', ') or 'it takes none'
    arguments.usage_error('%s has no option %s; %s', command.name, (name:gsub('^.*@', '')), known)
end

-- Whether the word after a flag is another flag, and not its value. SQL may be just a comment, such as `--note`.
local function is_next_flag(command, flag, word)
    if not flag.takes_sql then return word:find('^%-%-[%w-]+$') ~= nil end
    for _, other in ipairs(arguments.flags_of(command)) do
        if other[1] == word then return true end
    end
    return word == '--help'
end

-- Reads the flag at a position, with its value. Returns the position of the next word.
local function read_flag(command, words, at, parsed)
    local name, value = words[at]:match('^(%-%-[^=]+)=(.*)$')
    local flag = find_flag(command, name or words[at])
    local field = field_of(flag)
    if not flag.value then
        if value then arguments.usage_error('%s takes no value', flag[1]) end
        parsed[field] = true
        return at + 1
    end
    if not value then
        at = at + 1
        value = words[at]
    end
    if not value or is_next_flag(command, flag, value) then
        arguments.usage_error('%s needs %s', flag[1], flag.value)
    end
    value = typed_value(flag, value)
    if flag.repeats then
        parsed[field] = parsed[field] or {}
        table.insert(parsed[field], value)
    elseif parsed[field] then
        arguments.usage_error('%s is given twice', flag[1])
    else
        parsed[field] = value
    end
    return at + 1
end

-- Refuses a flag that would have no effect, as `needs` and `excludes` in commands.lua define it.
local function check_combinations(command, parsed)
    local is_given = {}
    for _, flag in ipairs(command.flags or {}) do is_given[flag[1]] = parsed[field_of(flag)] ~= nil end
    for _, flag in ipairs(command.flags or {}) do
        if is_given[flag[1]] then
            if flag.needs and not is_given[flag.needs] then
                arguments.usage_error('%s needs %s', flag[1], flag.needs)
            end
            for _, name in ipairs(flag.excludes or {}) do
                if is_given[name] then arguments.usage_error('%s cannot be combined with %s', flag[1], name) end
            end
        end
    end
end

-- Removes the address from the positional words and returns it.
local function take_address(command, words)
    local slots = command.arguments or {}
    if slots[1] and slots[1].is_address and #words == 1 then return nil end
    for at = #words, 1, -1 do
        if arguments.is_address(words[at]) then return table.remove(words, at) end
    end
    local last, slot = words[#words], slots[#words]
    local is_port = last and last:find('^%d%d?%d?%d?%d?$') and (not slot or slot.is_never_numeric)
    local is_host = #words > #slots and command.takes_host_alone and not is_script(last)
    if is_port or is_host then return table.remove(words) end
end

local function assign_arguments(command, words, parsed)
    local slots = command.arguments or {}
    if #words > #slots then
        local last = slots[#slots]
        local hint = last and last.is_list and 'separate names with commas, without spaces'
            or command.reads_script and is_script(words[#slots + 1]) and 'give a script as standard input: < FILE'
            or 'usage: ' .. arguments.synopsis(command)
        arguments.usage_error('%s does not take %s; %s', command.name, quoted(words[#slots + 1]), hint)
    end
    for at, slot in ipairs(slots) do
        if not words[at] and slot.needed then arguments.usage_error('%s needs %s', command.name, slot.needed) end
        parsed[slot.field] = words[at] and (slot.is_list and words[at]:split(',') or typed_value(slot, words[at]))
    end
end

--- Returns the command that the first words name, and the remaining words.
function arguments.find_command(commands, words)
    local found, length = nil, 0
    for _, command in ipairs(commands) do
        for _, name in ipairs({command.name, command.alias}) do
            local count = #name:split(' ')
            if count > length and count <= #words and table.concat(words, ' ', 1, count) == name then
                found, length = command, count
            end
        end
    end
    return found, {unpack(words, length + 1)}
end

--- Parses the words after the command name into a table of arguments and flags by field, with `address`, and with
--- NAME=VALUE words in `assignments` by name, and in `assignment_words` in order. Returns nil for `--help`. Raises a
--- usage error for a word that the command does not accept.
function arguments.parse(command, words)
    local parsed, positional, at, takes_flags = {assignments = {}, assignment_words = {}}, {}, 1, true
    while words[at] do
        local word = words[at]
        local name, value = word:match('^([%w_.-]+)=(.*)$')
        if takes_flags and (word == '--help' or word == '-h') then
            return nil
        elseif takes_flags and word ~= '--' and is_flag(word) then
            at = read_flag(command, words, at, parsed)
        else
            if takes_flags and word == '--' then
                takes_flags = false
            elseif name and command.takes_assignments then
                parsed.assignments[name] = value
                table.insert(parsed.assignment_words, word)
            else
                table.insert(positional, word)
            end
            at = at + 1
        end
    end
    parsed.address = command.connects and take_address(command, positional) or nil
    choose_format(command, parsed)
    check_combinations(command, parsed)
    assign_arguments(command, positional, parsed)
    return parsed
end

--- Returns the arguments of a call that were written as a JSON array; none for nil, and for `{}` as in Lua.
function arguments.json_array(text)
    if text == nil or text:find('^%s*{%s*}%s*$') then text = '[]' end
    local is_json, values = pcall(json.decode, text)
    if not is_json or not text:find('^%s*%[') then
        error([[the arguments must be a JSON array, such as '["Ann", 17]']], 0)
    end
    return values
end

--- Returns a flag as the help shows it.
function arguments.flag_text(flag)
    return flag[1] .. (flag.value and ' ' .. flag.value or '')
end

--- Returns the one-line usage of a command.
function arguments.synopsis(command)
    local parts = {'picodata', command.name}
    for _, slot in ipairs(command.arguments or {}) do
        table.insert(parts, slot.needed and slot[1] or '[' .. slot[1] .. ']')
    end
    if command.takes_assignments then table.insert(parts, ('[NAME=%s ...]'):format(command.value or 'VALUE')) end
    if command.connects then table.insert(parts, '[ADDRESS]') end
    for _, flag in ipairs(command.flags or {}) do table.insert(parts, '[' .. arguments.flag_text(flag) .. ']') end
    return table.concat(parts, ' ')
end

return arguments
