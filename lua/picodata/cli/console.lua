-- The SQL console: reads statements that may span lines, runs them, prints tables and times.
--
-- The caller supplies the functions that execute a statement and fetch the status, so the console does not depend on
-- where statements run: `picodata.console()` passes local functions, and the CLI passes calls over a connection.

local clock = require('clock')
local console_session = require('picodata.cli.console_session')
local console_transaction = require('picodata.cli.console_transaction')
local fio = require('fio')
local line_editor = require('picodata.cli.line_editor')
local output = require('picodata.cli.output')
local password = require('picodata.cli.password')
local script = require('picodata.script')
local session_parameters = require('picodata.session_parameters')
local sql_completion = require('picodata.cli.sql_completion')
local status = require('picodata.cli.status')
local terminal = require('picodata.cli.terminal')

local console = {}

local HELP = [[
End a statement with a semicolon; it may span lines.
  \d          tables            \d NAME     columns and indexes of a table
  \s          status            \timing     turn timing on or off
  \i FILE     run a file        \password [USER]   set a password without showing it
  \l          databases         \c NAME     use another database
  \q          quit (or Ctrl-D)
Tab completes keywords and names. Ctrl-C clears the input, or cancels the running statement.
The prompt shows * within a transaction, and ! when it has failed and needs ROLLBACK.]]

local DATABASES = 'SELECT datname, pg_get_userbyid(datdba) FROM pg_catalog.pg_database ORDER BY 1'
local TABLES = [[
    SELECT t.name, t.distribution, t.engine, count(*)
    FROM _pico_table t JOIN _pico_column c ON c.table_name = t.name
    GROUP BY t.name, t.distribution, t.engine ORDER BY t.name]]
local COLUMNS = "SELECT name, type, is_nullable FROM _pico_column WHERE table_name = '%s' ORDER BY position"
local INDEXES = [[
    SELECT name, columns, is_unique, is_primary FROM _pico_index WHERE table_name = '%s'
    ORDER BY is_primary DESC, name]]

-- Returns an error in the form that a console session gives it. One of `picodata.sql` has its position only in its
-- message, counted from the statement, which begins at `start` if it is in a script.
local function fields_of(err, start)
    if type(err) == 'table' and err.message then return err end
    if type(err) ~= 'cdata' then return {message = tostring(err)} end
    local message, count = err.message:gsub(' at line (%d+), column (%d+)', function(line, column)
        if line == '1' then column = column + (start.column or 0) end
        return (' at line %d, column %d'):format(line + start.line - 1, column)
    end, start and 1 or 0)
    return {code = err.code, message = message, is_located = count > 0}
end

-- Prints an error with its position in the script. `source` is the file name, empty for a script without one, and nil
-- for interactive input.
local function print_error(failure, item, source)
    local err, position = fields_of(failure, source and item), ''
    local code = err.code and (' %d'):format(err.code) or ''
    if source then
        position = (source ~= '' and ' in ' .. source or '') .. (err.is_located and '' or ' at line ' .. item.line)
    end
    io.stderr:write(('ERROR%s%s: %s\n'):format(code, position, err.message))
end

-- One console session. `failed` is set after any error, and `finished` when the user quits.
local Session = {}
Session.__index = Session

local function new_session(options)
    local session = setmetatable({options = options, settings = {}, database = options.database}, Session)
    function session.execute_text(text, params, opts)
        return session:request(options.execute, text, params or {}, session:in_database(opts))
    end
    local function use_handles()
        session.transaction = console_transaction.new(session.execute_text, options.dry_run)
        return session.transaction
    end
    local function send(text, opts)
        return session:request(options.execute_in_session, text, session:in_database(opts))
    end
    local has_session = options.execute_in_session and not options.dry_run
    session.transaction = has_session and console_session.new(send, use_handles) or use_handles()
    if options.cancel then terminal.on_interrupt(function() session:interrupt() end) end
    return session
end

-- Adds the session's database to the options of a call.
function Session:in_database(opts)
    if not self.database then return opts end
    opts = table.copy(opts or {})
    opts.database = self.database
    return opts
end

-- At a prompt, replaces a lost connection and returns whether it did. A transaction keeps its connection, so that none
-- of its statements runs outside it. A script stops instead, because nobody would check its last statement.
function Session:reconnect()
    if not self.is_interactive or not self.options.reconnect then return false end
    return not self.transaction:needs_connection() and self.options.reconnect()
end

-- Calls one of the functions in the options, once.
function Session:request(send, ...)
    if self:reconnect() then io.stderr:write('the connection was lost, and is open again\n') end
    return send(...)
end

-- Handles Ctrl-C: cancels the running statement, or clears the input line. Exits if there is neither, or if the
-- statement was already cancelled and is still running. A short statement ends before it can be cancelled, so
-- `is_cancelled` stays set until the next line of the prompt, and no further statement runs.
function Session:interrupt()
    if self.is_running and not self.is_cancelled then
        self.is_cancelled = true
        if self.interrupt_line then io.write('\n') end
        local ok, failure = pcall(self.options.cancel)
        if not ok and self.is_running then io.stderr:write(('%s; press Ctrl-C again to quit\n'):format(failure)) end
    elseif self.interrupt_line and not self.is_running then
        self.interrupt_line()
    else
        os.exit(terminal.INTERRUPTED_STATUS)
    end
end

function Session:fail(err, item, source)
    self.failed = true
    print_error(err, item, source)
    return false
end

function Session:set(parameter)
    self.settings[parameter.name] = parameter.seconds
    if not self.options.format then output.line('SET') end
    return true
end

function Session:execute(item, source)
    local transaction = self.transaction
    local is_accepted, parameter = pcall(session_parameters.read, item.text)
    if not is_accepted then
        transaction:abort()
        return self:fail(parameter, item, source)
    end
    if parameter then
        -- An open transaction is told too, because this overrides its SET LOCAL.
        if parameter.name ~= 'lock_timeout' or not transaction:takes_parameters() then return self:set(parameter) end
        self.settings.lock_timeout = parameter.seconds
    end
    local started = clock.monotonic()
    self.is_running = true
    local ok, result, tag, is_gathered = pcall(transaction.run, transaction, item, self.settings, source ~= nil)
    self.is_running = false
    local took_ms = (clock.monotonic() - started) * 1000
    if not ok then return self:fail(result, transaction.failed_item, source) end
    if not result then return true end
    if not tag or is_gathered or self.options.format then
        output.result(result, self.options.format, self.options.escape_formulas)
    end
    if tag and not self.options.format and terminal.is_terminal(1) then output.line(tag) end
    if self.timing then print(('%.1f ms'):format(took_ms)) end
    return true
end

-- Rolls back a transaction that the input has left open. That is an error of its own only if the input `has_ended`
-- without stopping at another one. Returns whether all statements succeeded, and raises after Ctrl-C.
function Session:close(has_ended)
    if self.transaction.state and has_ended then
        self.failed = true
        io.stderr:write('ERROR: the input ended within a transaction, which was rolled back; end it with COMMIT\n')
    end
    self.transaction:discard()
    if self.is_cancelled then error(terminal.INTERRUPTED, 0) end
    return not self.failed
end

-- Prints the columns of a table or a view, and the indexes of a table.
local function describe(session, name)
    local execute = session.execute_text
    -- Raises if the table does not exist.
    local metadata = execute(('SELECT * FROM %s LIMIT 0'):format(name)).metadata
    local literal = (name:match('^"(.*)"$') or name:lower()):gsub('""', '"'):gsub("'", "''")
    local rows = {}
    for _, column in ipairs(execute(COLUMNS:format(literal)).rows) do
        table.insert(rows, {column[1], column[2], column[3] and '' or 'not null'})
    end
    if #rows == 0 then
        for _, column in ipairs(metadata) do table.insert(rows, {column.name, column.type, ''}) end
    end
    output.rows(rows, {'column', 'type', ''})
    for _, index in ipairs(execute(INDEXES:format(literal)).rows) do
        local index_name, columns, is_unique, is_primary = unpack(index)
        local kind = (is_unique and 'unique index ' or 'index ') .. index_name
        print(('%s (%s)'):format(is_primary and 'primary key' or kind, columns))
    end
end

-- Sets a password without sending it: the instance receives only the verifier.
local function set_password(session, user)
    if session.options.dry_run then error('\\password has no dry run', 0) end
    if session.transaction.state then error('\\password cannot be part of a transaction', 0) end
    if not terminal.is_terminal(0) then error('\\password needs a terminal; use ALTER USER in scripts', 0) end
    local first, second = terminal.read_secret('New password: '), terminal.read_secret('Once more: ')
    if first ~= second then error('the passwords do not match; nothing was changed', 0) end
    if first == '' then error('the password is empty; nothing was changed', 0) end
    local name = user ~= '' and user or 'CURRENT_USER'
    session.execute_text(("ALTER USER %s PASSWORD '%s'"):format(name, password.verifier(first)))
    print('the password is set')
end

-- A file that cannot be read fails the transaction, which COMMIT would otherwise commit without its statements.
local function run_file(session, name)
    local is_read, text = pcall(script.read_file, name, script.decode_sql)
    if is_read then return session:run_text(text, name) end
    session.transaction:abort()
    error(text, 0)
end

-- A script ends if this fails, even with --force, because its statements would run in the wrong database.
local function use_database(session, word)
    session.finished = not session.is_interactive
    if session.transaction.state then error('\\c cannot be part of a transaction', 0) end
    if word == '' then error('\\c needs the name of a database; \\l lists them', 0) end
    local name = (word:match('^"(.*)"$') or word):gsub('""', '"')
    session:request(session.options.execute, 'SELECT 1', {}, {database = name})
    session.database, session.finished = name, false
end

local COMMANDS = {
    ['\\c'] = use_database,
    ['\\l'] = function(session) output.rows(session.execute_text(DATABASES).rows, {'database', 'owner'}) end,
    ['\\q'] = function(session) session.finished = true end,
    ['\\?'] = function() print(HELP) end,
    ['\\s'] = function(session) status.print(session:request(session.options.status)) end,
    ['\\timing'] = function(session)
        session.timing = not session.timing
        print('timing is ' .. (session.timing and 'on' or 'off'))
    end,
    ['\\d'] = function(session, name)
        if name ~= '' then return describe(session, name) end
        output.rows(session.execute_text(TABLES).rows, {'table', 'distribution', 'engine', 'columns'})
    end,
    ['\\password'] = set_password,
    ['\\i'] = run_file,
}
COMMANDS['\\h'], COMMANDS['\\dt'], COMMANDS['\\connect'] = COMMANDS['\\?'], COMMANDS['\\d'], use_database
-- pg_dump encloses its output in these two commands, so that an object name cannot inject another command.
COMMANDS['\\restrict'] = function(session, key) session.restricted_by = key end
COMMANDS['\\unrestrict'] = function(session, key)
    if key ~= session.restricted_by then error('\\unrestrict needs the key of \\restrict', 0) end
    session.restricted_by = nil
end

function Session:command(item, source)
    local name, argument = item.command:match('^(\\%S*)%s*(.-)%s*;?%s*$')
    local command = COMMANDS[name]
    if not command or self.restricted_by and name ~= '\\unrestrict' then
        -- It may have been meant to write, as psql's \copy does.
        self.transaction:abort()
        local reason = command and 'allowed between \\restrict and \\unrestrict' or 'a command; \\? lists them'
        return self:fail(('%s is not %s'):format(name, reason), item, source)
    end
    local ok, result = pcall(command, self, argument)
    if not ok then return self:fail(result, item, source) end
    return result ~= false
end

-- Runs a script that arrives in chunks, stopping at the first error unless `force` is set. Returns false if it stopped
-- on an error or on Ctrl-C.
function Session:run_script(parts, source)
    for item in script.reader(true):all(parts) do
        local ok
        if item.command then ok = self:command(item, source) else ok = self:execute(item, source) end
        if ok and self.is_cancelled then ok = self:fail('interrupted after this statement had run', item, source) end
        if not ok and (not self.options.force or self.is_cancelled) then return false end
        if self.finished then break end
    end
    return true
end

function Session:run_text(text, source)
    return self:run_script(function()
        local part = text
        text = nil
        return part
    end, source)
end

--- Runs strings of complete statements in order. Returns whether all statements succeeded.
function console.run_texts(texts, options)
    local session = new_session(options)
    local has_ended
    for _, text in ipairs(texts) do
        has_ended = session:run_text(script.decode_sql(text), text:find('\n') and '' or nil)
        if not has_ended or session.finished then break end
    end
    return session:close(has_ended)
end

-- Plain words that are accepted as commands, as in other SQL prompts.
local COMMAND_ALIASES = {exit = '\\q', quit = '\\q', help = '\\?'}

function Session:complete(before, after)
    local function execute(text, params, opts)
        self:reconnect()
        return self.options.execute(text, params, self:in_database(opts))
    end
    return sql_completion.complete(before, after, execute, COMMANDS)
end

local function run_terminal(session)
    local history = fio.pathjoin(os.getenv('HOME') or '.', '.picodata_history')
    local next_line, interrupt = line_editor.open(history, function(...) return session:complete(...) end)
    session.interrupt_line, session.is_interactive = interrupt, true
    print('SQL ends with ;  commands: \\?  leave: \\q')
    local reader = script.reader(true)
    while not session.finished do
        local is_gathering = session.transaction.state == 'gathering'
        local prompt = ('%s%s> '):format(session.database or 'picodata', session.transaction:mark())
        local line = next_line((is_gathering or reader:has_partial_statement()) and '      -> ' or prompt)
        if line == nil then break end
        if line == line_editor.INTERRUPTED then
            reader:clear()
            if is_gathering then session.transaction:discard() end
        else
            local word = not reader:has_partial_statement() and COMMAND_ALIASES[line:match('^%s*(%a*)%s*;?%s*$')]
            reader:add((word or line) .. '\n')
        end
        for item in function() return reader:next() end do
            if item.command then session:command(item) else session:execute(item) end
            if session.finished or session.is_cancelled then break end
        end
        if session.is_cancelled then reader:clear() end
        session.is_cancelled = false
    end
end

--- Reads and runs statements until the input ends. Returns whether all of them succeeded; always true on a terminal,
--- where the user has seen the errors.
--
-- options.execute    function(text, params, opts) -> the result of picodata.sql, or raises
-- options.execute_in_session  function(text, opts) -> the result of picodata.console_sql, or raises; optional
-- options.status     function() -> the result of picodata.status
-- options.cancel     function() that cancels the running statement; optional, enables Ctrl-C handling
-- options.reconnect  function() -> whether it replaced a lost connection, or raises; optional
-- options.database   the database in which the session begins; nil for the main one
-- options.force      whether a script continues after an error
-- options.dry_run    whether statements are only explained
-- options.format     the output format, with options.escape_formulas: see output.result
function console.run(options)
    local session = new_session(options)
    if terminal.is_terminal(0) then
        session.timing = true
        run_terminal(session)
        if session.transaction.state then print('the open transaction is rolled back') end
        session:close(false)
        return true
    end
    if terminal.is_file(0) then
        -- Read the whole file first, so that nothing runs if part of it cannot be decoded.
        return session:close(session:run_text(script.decode_sql(io.stdin:read('*a')), ''))
    end
    return session:close(session:run_script(script.parts(terminal.read), ''))
end

return console
