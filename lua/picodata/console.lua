-- The SQL console: reads statements that may span lines, runs them, prints tables and times.
--
-- In comes a session: how to execute a statement, how to ask for the status. It knows nothing of where the statements
-- run: `picodata.console()` gives it the functions of the own process, the command line those of a connection.

local clock = require('clock')
local fio = require('fio')
local password = require('picodata.password')
local script = require('picodata.script')
local terminal = require('picodata.terminal')

local console = {}

local CELL_CHARS_MAX = 60
local ROWS_SHOWN_MAX = 1000
-- The exit status that shells give a program which Ctrl-C has ended.
local INTERRUPTED_STATUS = 130

local HELP = [[
End a statement with a semicolon; it may span lines.
  \d          tables            \d NAME     columns and indexes of a table
  \s          status            \timing     switch times on and off
  \i FILE     run a file        \password [USER]   set a password, unseen
  \q          leave (or Ctrl-D)
Ctrl-C drops what is typed, and ends the statement that runs.]]

local TABLES = [[
    SELECT t.name, t.distribution, t.engine, count(*)
    FROM _pico_table t JOIN _pico_column c ON c.table_name = t.name
    GROUP BY t.name, t.distribution, t.engine ORDER BY t.name]]
local COLUMNS = "SELECT name, type, is_nullable FROM _pico_column WHERE table_name = '%s' ORDER BY position"
local INDEXES = [[
    SELECT name, columns, is_unique, is_primary FROM _pico_index WHERE table_name = '%s'
    ORDER BY is_primary DESC, name]]

-- Tables --------------------------------------------------------------------------------------------------------------

local function utf8_length(text)
    local _, continuation = text:gsub('[\128-\191]', '')
    return #text - continuation
end

local function utf8_cut(text, chars_max)
    if utf8_length(text) <= chars_max then return text end
    local cut, chars = 1, 0
    while chars < chars_max - 1 do
        cut = cut + #text:sub(cut):match('^[%z\1-\127\194-\244]?[\128-\191]*')
        chars = chars + 1
    end
    return text:sub(1, cut - 1) .. '…'
end

local function show(value)
    if value == nil then return 'NULL' end
    if type(value) == 'table' then return require('json').encode(value) end
    if type(value) == 'number' and value % 1 ~= 0 then return ('%.10g'):format(value) end
    return (tostring(value):gsub('[UL]?LL$', ''):gsub('%c', ' '))
end

local function is_number(value)
    return type(value) == 'number' or type(value) == 'cdata' and value ~= nil and tonumber(tostring(value)) ~= nil
end

--- The result of a statement as text: a table, or a line.
function console.format(answer)
    if answer.warnings then return 'warning: ' .. table.concat(answer.warnings, '\nwarning: ') end
    if answer.row_count then return ('%d %s'):format(answer.row_count, answer.row_count == 1 and 'row' or 'rows') end
    local metadata, rows = answer.metadata or {}, answer.rows or {}
    local widths, right, cells = {}, {}, {}
    for i, column in ipairs(metadata) do
        widths[i], right[i] = utf8_length(column.name), true
    end
    for r = 1, math.min(#rows, ROWS_SHOWN_MAX) do
        cells[r] = {}
        for i in ipairs(metadata) do
            local value = rows[r][i]
            local is_cut = #metadata > 1 and not metadata[i].is_whole
            local text = is_cut and utf8_cut(show(value), CELL_CHARS_MAX) or show(value)
            cells[r][i] = text
            widths[i] = math.max(widths[i], utf8_length(text))
            if value ~= nil and not is_number(value) then right[i] = false end
        end
    end
    local function line(texts)
        local padded = {}
        for i, text in ipairs(texts) do
            local space = (' '):rep(widths[i] - utf8_length(text))
            padded[i] = right[i] and space .. text or text .. space
        end
        return (' ' .. table.concat(padded, ' | ')):gsub('%s+$', '')
    end
    local names, rules = {}, {}
    for i, column in ipairs(metadata) do
        names[i], rules[i] = column.name, ('-'):rep(widths[i] + 2)
    end
    local out = {(line(names)), table.concat(rules, '+')}
    for _, row in ipairs(cells) do table.insert(out, (line(row))) end
    local hidden = #rows > #cells and (', the first %d shown'):format(#cells) or ''
    table.insert(out, ('(%d %s%s)'):format(#rows, #rows == 1 and 'row' or 'rows', hidden))
    return table.concat(out, '\n')
end

-- The session ---------------------------------------------------------------------------------------------------------

-- Says what went wrong, and where in a script: `source` is the name of its file, or empty; nil for what was typed. The
-- server counts lines from the beginning of the statement.
local function print_error(err, item, source)
    local text = type(err) == 'cdata' and err.message or tostring(err)
    local code = type(err) == 'cdata' and err.code and (' %d'):format(err.code) or ''
    local place = ''
    if source then
        local count
        text, count = text:gsub(' at line (%d+), column (%d+)', function(line, column)
            if line == '1' then column = column + item.column end
            return (' at line %d, column %d'):format(line + item.line - 1, column)
        end, 1)
        place = (source ~= '' and ' in ' .. source or '') .. (count == 0 and (' at line %d'):format(item.line) or '')
    end
    io.stderr:write(('ERROR%s%s: %s\n'):format(code, place, text))
end

function console.print_rows(rows, columns)
    local metadata = {}
    for i, name in ipairs(columns) do metadata[i] = {name = name, is_whole = name == 'why'} end
    print(console.format({metadata = metadata, rows = rows}))
end

local MIB, GIB = 2 ^ 20, 2 ^ 30

local function share(part, whole)
    part, whole = tonumber(part), tonumber(whole)
    if not part or not whole or whole == 0 then return '-' end
    if whole >= 2 * GIB then return ('%.1f of %.1f GiB'):format(part / GIB, whole / GIB) end
    return (whole < 10 * MIB and '%.1f of %.1f MiB' or '%.0f of %.0f MiB'):format(part / MIB, whole / MIB)
end

local function duration(seconds)
    if seconds == nil then return '-' end
    if seconds < 120 then return ('%d s'):format(seconds) end
    return seconds < 7200 and ('%.0f min'):format(seconds / 60) or ('%.0f h'):format(seconds / 3600)
end

local function print_status(status)
    print(('cluster %s, leader %s, catalog version %s'):format(status.cluster,
        status.leader ~= nil and status.leader or '-',
        status.catalog_version))
    if status.leader == nil then
        print('There is no leader: no majority of the voters answers. What stands here is what was known last.')
    end
    if status.silent and #status.silent > 0 then
        print('No answer now from ' .. table.concat(status.silent, ', '))
    end
    for _, i in ipairs(status.instances) do
        if i.raft_error ~= nil then
            local entries = i.log_behind or 0
            local how = entries > 0 and ("does not follow the cluster's log, %s entries behind"):format(entries)
            print(('%s %s: %s'):format(i.name, how or 'is blocked', i.raft_error))
        end
    end
    for _, what in ipairs(status.differs or {}) do
        print('The schema differs on ' .. what)
    end
    local rows = {}
    for _, i in ipairs(status.instances) do
        local state = i.state .. (i.leaving and ', leaving' or '')
        table.insert(rows, {i.name, state, i.master and 'master' or 'replica', i.replicaset, i.tier, i.address})
    end
    console.print_rows(rows, {'instance', 'state', 'role', 'replicaset', 'tier', 'address'})
    rows = {}
    for _, r in ipairs(status.replicasets) do
        local in_sync = table.concat(r.in_sync or {}, ' ')
        table.insert(rows, {r.name, r.master, in_sync, share(r.memory_used, r.memory), r.buckets})
    end
    console.print_rows(rows, {'replicaset', 'master', 'in_sync', 'memory', 'buckets'})
    rows = {}
    for _, w in ipairs(status.work or {}) do
        table.insert(rows, {w.name, share(w.bytes_done, w.bytes_total), duration(w.ends_in_s), w.why})
    end
    if #rows > 0 then console.print_rows(rows, {'work', 'done', 'ends in', 'why'}) end
    rows = {}
    for _, m in ipairs(status.moves or {}) do
        local buckets = ('%d-%d'):format(m.first_bucket, m.last_bucket)
        table.insert(rows, {m.id, m.from, m.to, buckets, m.phase, m.trouble ~= nil and m.trouble or ''})
    end
    if #rows > 0 then console.print_rows(rows, {'move', 'from', 'to', 'buckets', 'phase', 'trouble'}) end
end
console.print_status = print_status

-- One conversation: `failed` once anything went wrong, `finished` when it is to end.
local Session = {}
Session.__index = Session

local function new_session(options)
    local session = setmetatable({options = options}, Session)
    if options.cancel then terminal.on_interrupt(function() session:interrupt() end) end
    return session
end

-- Ctrl-C ends the running statement, or drops what is typed. The process ends where there is neither, and when a
-- statement goes on all the same.
function Session:interrupt()
    if self.is_running and not self.is_cancelled then
        self.is_cancelled = true
        if self.interrupt_line then io.write('\n') end
        local ok, failure = pcall(self.options.cancel)
        if not ok then io.stderr:write(('%s; Ctrl-C leaves\n'):format(failure)) end
    elseif self.interrupt_line and not self.is_running then
        self.interrupt_line()
    else
        os.exit(INTERRUPTED_STATUS)
    end
end

function Session:fail(err, item, source)
    self.failed = true
    print_error(err, item, source)
    return false
end

function Session:execute(item, source)
    local started = clock.monotonic()
    self.is_running, self.is_cancelled = true, false
    local ok, answer = pcall(self.options.execute, item.text)
    self.is_running = false
    local took_ms = (clock.monotonic() - started) * 1000
    if not ok then return self:fail(answer, item, source) end
    print(console.format(answer))
    if self.timing then print(('%.1f ms'):format(took_ms)) end
    return true
end

-- The columns of a table or a view, and the indexes of a table.
local function describe(session, name)
    local execute = session.options.execute
    -- Says so where there is no such table.
    local metadata = execute(('SELECT * FROM %s LIMIT 0'):format(name)).metadata
    local plain = (name:match('^"(.*)"$') or name:lower()):gsub('""', '"'):gsub("'", "''")
    local rows = {}
    for _, column in ipairs(execute(COLUMNS:format(plain)).rows) do
        table.insert(rows, {column[1], column[2], column[3] and '' or 'not null'})
    end
    if #rows == 0 then
        for _, column in ipairs(metadata) do table.insert(rows, {column.name, column.type, ''}) end
    end
    console.print_rows(rows, {'column', 'type', ''})
    for _, index in ipairs(execute(INDEXES:format(plain)).rows) do
        local index_name, columns, is_unique, is_primary = unpack(index)
        local kind = (is_unique and 'unique index ' or 'index ') .. index_name
        print(('%s (%s)'):format(is_primary and 'primary key' or kind, columns))
    end
end

-- Sets a password without sending it: the instance gets what it keeps in its place.
local function set_password(session, user)
    if not terminal.is_terminal(0) then error('\\password asks at a terminal; scripts use ALTER USER', 0) end
    local first, second = terminal.read_secret('New password: '), terminal.read_secret('Once more: ')
    if first ~= second then error('the two differ; nothing was changed', 0) end
    if first == '' then error('nothing was typed; nothing was changed', 0) end
    local name = user ~= '' and user or 'CURRENT_USER'
    session.options.execute(("ALTER USER %s PASSWORD '%s'"):format(name, password.verifier(first)))
    print('the password is set')
end

local COMMANDS = {
    ['\\q'] = function(session) session.finished = true end,
    ['\\?'] = function() print(HELP) end,
    ['\\s'] = function(session) console.print_status(session.options.status()) end,
    ['\\timing'] = function(session)
        session.timing = not session.timing
        print('timing is ' .. (session.timing and 'on' or 'off'))
    end,
    ['\\d'] = function(session, name)
        if name ~= '' then return describe(session, name) end
        console.print_rows(session.options.execute(TABLES).rows, {'table', 'distribution', 'engine', 'columns'})
    end,
    ['\\password'] = set_password,
    ['\\i'] = function(session, name)
        local file, reason = io.open(name, 'rb')
        if not file then error(reason, 0) end
        local text = file:read('*a')
        file:close()
        local is_text, decoded = pcall(script.decode, text)
        if not is_text then error(('%s: %s'):format(name, decoded), 0) end
        return session:run_text(decoded, name)
    end,
}
COMMANDS['\\h'], COMMANDS['\\dt'] = COMMANDS['\\?'], COMMANDS['\\d']

function Session:command(item, source)
    local name, argument = item.command:match('^(\\%S*)%s*(.-)%s*;?%s*$')
    local command = COMMANDS[name]
    if not command then return self:fail(name .. ' is not a command; \\? lists them', item, source) end
    local ok, answer = pcall(command, self, argument)
    if not ok then return self:fail(answer, item, source) end
    return answer ~= false
end

-- Runs a script that comes in parts, up to the first error if `force` is not set. Returns whether it came to its end.
function Session:run_script(parts, source)
    for item in script.reader():all(parts) do
        local ok
        if item.command then ok = self:command(item, source) else ok = self:execute(item, source) end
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

--- Runs text that holds whole statements. Returns whether all of them succeeded.
function console.run_text(text, options)
    local session = new_session(options)
    session:run_text(script.decode(text), text:find('\n') and '' or nil)
    return not session.failed
end

-- What is typed instead of a statement, as in other prompts.
local WORDS = {exit = '\\q', quit = '\\q', help = '\\?'}

local function run_terminal(session)
    local history = fio.pathjoin(os.getenv('HOME') or '.', '.picodata_history')
    local next_line, interrupt = terminal.lines(history)
    session.interrupt_line = interrupt
    print('SQL ends with ;  commands: \\?  leave: \\q')
    local reader = script.reader()
    while not session.finished do
        local line = next_line(reader:is_within() and '      -> ' or 'picodata> ')
        if line == nil then break end
        if line == terminal.INTERRUPTED then
            reader:clear()
        else
            local word = not reader:is_within() and WORDS[line:match('^%s*(%a*)%s*;?%s*$')]
            reader:add((word or line) .. '\n')
        end
        for item in function() return reader:next() end do
            if item.command then session:command(item) else session:execute(item) end
            if session.finished then break end
        end
    end
end

--- Reads and runs statements until the input ends. Returns whether all of them succeeded; true at a terminal, where
-- failures were seen.
--
-- options.execute  function(text) -> the result of picodata.sql, or raises
-- options.status   function() -> the result of picodata.status
-- options.cancel   function() that ends the running statement, where Ctrl-C is to do that
-- options.force    whether a script goes on after an error
function console.run(options)
    local session = new_session(options)
    if terminal.is_terminal(0) then
        session.timing = true
        run_terminal(session)
        return true
    end
    if terminal.is_file(0) then
        -- Read as a whole, so that nothing of it runs when its end can not be read.
        session:run_text(script.decode(io.stdin:read('*a')), '')
    else
        session:run_script(script.parts(terminal.read), '')
    end
    return not session.failed
end

return console
