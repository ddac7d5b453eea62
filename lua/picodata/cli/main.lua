-- The entry point of the CLI: finds the command in the table of commands.lua, runs it, and reports its errors.
--
-- The exit status is 0 on success, 1 on failure, 2 for an invalid command line, 3 for an unhealthy cluster or role,
-- and 4 for an import that has rejected rows.

local arguments = require('picodata.cli.arguments')
local client = require('picodata.cli.client')
local COMMANDS = require('picodata.cli.commands')
local help = require('picodata.cli.help')
local login = require('picodata.cli.login')
local output = require('picodata.cli.output')
local progress = require('picodata.cli.progress')
local terminal = require('picodata.cli.terminal')
local tls = require('picodata.cli.tls')

local cli = {}

local HELP_WORDS = {help = true, ['--help'] = true, ['-h'] = true}

local function fail(message, status)
    progress.clear()
    io.stderr:write('picodata: ' .. message .. '\n')
    return status
end

-- Returns the commands whose names begin with these words.
local function commands_with_prefix(words)
    local prefix, found = table.concat(words, ' ') .. ' ', {}
    for _, command in ipairs(COMMANDS) do
        if (command.name .. ' '):startswith(prefix) and not command.is_hidden then table.insert(found, command) end
    end
    return found
end

local function print_help(topic)
    local commands = commands_with_prefix(topic)
    print(#commands > 0 and help.details(commands) or help.overview(COMMANDS))
    return 0
end

-- Handles words that name no command: either a request for help or a usage error.
local function handle_unknown_command(words)
    if HELP_WORDS[words[1]] then return print_help({unpack(words, 2)}) end
    local group = commands_with_prefix({words[1]})
    if #group > 0 and HELP_WORDS[words[2]] then return print_help({words[1]}) end
    io.stderr:write(help.overview(#group > 0 and group or COMMANDS) .. '\n')
    if #words == 0 then return 2 end
    if #group > 0 and #words == 1 then return fail(words[1] .. ' needs one of the subcommands above', 2) end
    local name = table.concat(words, ' ', 1, math.min(#words, #group > 0 and 2 or 1))
    return fail(('"%s" is not a command'):format((name:gsub('%S*@', ''))), 2)
end

local function run(words, program)
    local command, rest = arguments.find_command(COMMANDS, words)
    if not command then return handle_unknown_command(words) end
    local parsed = arguments.parse(command, rest)
    if not parsed then return print_help({unpack(words, 1, #words - #rest)}) end
    parsed.program = program
    if command.connects then
        terminal.restore_default_signals()
        login.use_password_file(parsed.password_file)
        client.use_tls(tls.files(tls.CLUSTER, parsed))
    end
    return command.run(parsed)
end

--- Runs a command line of `program`. Returns the exit status, or nil if the process keeps running as an instance.
function cli.main(words, program)
    io.stdout:setvbuf('line')
    local ok, result = pcall(run, {unpack(words)}, program)
    if ok then return result end
    if type(result) == 'table' and result.usage then return fail(result.usage, 2) end
    if result == output.PIPE_CLOSED then return 1 end
    if result == terminal.INTERRUPTED then return terminal.INTERRUPTED_STATUS end
    if type(result) == 'cdata' then return fail(('error %d: %s'):format(result.code, result.message), 1) end
    return fail(tostring(result), 1)
end

return cli
