-- Generates the help from the table in commands.lua.

local arguments = require('picodata.cli.arguments')

local help = {}

local INDENT, WIDTH = 38, 120

local ADDRESS = [[
ADDRESS is [USER@]HOST:PORT; by default PICODATA_ADDRESS, or admin at 127.0.0.1:3301. The password is taken from
--password-file FILE, PICODATA_PASSWORD, PICODATA_PASSWORD_FILE or ~/.picodata_logins, or asked for on a terminal.
A cluster with TLS needs its CA, from --tls-ca FILE or PICODATA_TLS_CA.]]

local FOOTER = [[
--format table|csv|json chooses how a command prints its result; --csv and --json are short forms.
`picodata help COMMAND` describes the options of a command, with examples.]]

-- Formats a term with its description in a second column.
local function entry(term, description)
    local lines, line = {}, term
    if #term >= INDENT - 1 then lines, line = {term}, '' end
    line = line .. (' '):rep(INDENT - 1 - #line)
    for word in description:gmatch('%S+') do
        if #line + 1 + #word > WIDTH then
            table.insert(lines, line)
            line = (' '):rep(INDENT - 1)
        end
        line = line .. ' ' .. word
    end
    table.insert(lines, line)
    return table.concat(lines, '\n')
end

local function heading(command)
    -- A long synopsis is broken between its parts.
    local lines = {''}
    for part in arguments.synopsis(command):gsub(' %[', '\n['):gmatch('[^\n]+') do
        if #lines[#lines] + 1 + #part > WIDTH then table.insert(lines, '       ') end
        lines[#lines] = lines[#lines] == '' and part or lines[#lines] .. ' ' .. part
    end
    return entry(table.concat(lines, '\n'), command.summary)
end

--- Returns the synopsis and the summary of each command.
function help.overview(commands)
    local lines = {}
    for _, command in ipairs(commands) do
        if not command.is_hidden then table.insert(lines, heading(command)) end
    end
    return table.concat({table.concat(lines, '\n'), ADDRESS, FOOTER}, '\n\n')
end

--- Returns the description of each command, with its flags and examples.
function help.details(commands)
    local sections, connects = {}, false
    for i, command in ipairs(commands) do
        local lines = {heading(command)}
        for _, flag in ipairs(arguments.flags_of(command)) do
            if flag.help then table.insert(lines, entry('    ' .. arguments.flag_text(flag), flag.help)) end
        end
        table.insert(lines, '  Examples:')
        for _, example in ipairs(command.examples) do table.insert(lines, '    ' .. example) end
        sections[i], connects = table.concat(lines, '\n'), connects or command.connects
    end
    if connects then table.insert(sections, ADDRESS) end
    return table.concat(sections, '\n\n')
end

return help
