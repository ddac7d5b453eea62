-- `picodata import`: loads a file into a table. The Rust module parses the file into batches (src/import), and
-- sender.lua sends them. This file creates the table, and keeps the journal and the rejected rows in step with the
-- batches.

local clock = require('clock')
local digest = require('digest')
local fio = require('fio')
local msgpack = require('msgpack')
local arguments = require('picodata.cli.arguments')
local client = require('picodata.cli.client')
local codes = require('picodata.codes')
local files = require('picodata.cli.files')
local Journal = require('picodata.cli.import.journal')
local Rejects = require('picodata.cli.import.rejects')
local Sender = require('picodata.cli.import.sender')
local output = require('picodata.cli.output')
local progress = require('picodata.cli.progress')
local sql_names = require('picodata.cli.sql_names')
local text = require('picodata.cli.text')

local import = {}

local EXIT_REJECTED = 4
local TIMEOUT_S = 60
local BATCH_ROWS_MAX = 100000
local COPY_BYTES = 1024 * 1024
--- The receipts of a batch expire one by one after 7 days. Without some of them its rows could be written twice.
local RESUME_DAYS_MAX = 6
local RESTART_HINT = 'to begin again from the first row, give --restart'

import.FLAGS = {
    client.DATABASE_FLAG,
    {'--create', help = 'create the table, with types that keep all values of the file'},
    {
        '--type', value = 'NAME=TYPE', field = 'types', repeats = true, needs = '--create',
        help = 'the type of a column of the new table, such as zip=text; repeatable',
    },
    {'--primary-key', value = 'NAME,...', needs = '--create', help = 'the primary key of the new table'},
    {'--rejects', value = 'FILE', help = 'where rejected rows go; by default NAME.rejected.csv in the current folder'},
    {'--file-format', value = 'csv|json', choices = {'csv', 'json'}, help = 'CSV or JSON Lines; detected by default'},
    {'--encoding', value = 'NAME', help = 'such as windows-1252; UTF-8 and UTF-16 are detected'},
    {'--delimiter', value = 'CHARACTER|tab', help = 'a comma, a semicolon, a tab and | are detected'},
    {'--quote', value = 'double|none', choices = {'double', 'none'}, help = 'with none, " is an ordinary character'},
    {'--backslash-escapes', help = 'decode \\n, \\t and \\\\, as PostgreSQL and MySQL write them'},
    {'--skip', value = 'LINES', type = 'count', help = 'the number of lines above the header; detected by default'},
    {'--columns', value = 'NAME,...', help = 'the columns of a file that has no header'},
    {'--ignore-extra-columns', help = 'leave out the columns that the table lacks'},
    {'--null', value = 'TEXT', field = 'nulls', repeats = true, help = 'a spelling of NULL, such as NA; repeatable'},
    {'--trim', help = 'remove the spaces around strings'},
    {'--decimal', value = 'point|comma', choices = {'point', 'comma'}, help = 'the decimal mark; detected by default'},
    {'--date-order', value = 'dmy|mdy|ymd', choices = {'dmy', 'mdy', 'ymd'}, help = 'how to read 01/02/2024'},
    {
        '--first-year', value = 'YEAR', type = 'count', needs = '--date-order',
        help = 'a year of two digits is within the hundred years from this one',
    },
    {'--unescape-formulas', help = 'undo the --escape-formulas of an export'},
    {'--overriding-system-value', help = 'accept values for columns that are GENERATED ALWAYS'},
    {'--restart', help = 'begin at the first row instead of resuming; rows that were imported stay'},
    {'--journal', value = 'FILE', help = 'where progress is recorded; by default in ~/.local/state/picodata'},
    {'--batch-rows', value = 'COUNT', type = 'count', help = 'the most rows in one request; 8192 by default'},
    {'--timeout', value = 'TIME', type = 'duration', help = 'how long a batch is tried; 60 seconds by default'},
}

-- Returns a pair of a name and a type for each --type.
local function given_types(args)
    local types = {}
    for i, word in ipairs(args.types or {}) do
        types[i] = {word:match('^(.+)=%s*([%a_"][^;]-)%s*$')}
        if #types[i] == 0 then arguments.usage_error('--type takes a column and its type, such as zip=text') end
    end
    return types
end

local function check_arguments(args)
    given_types(args)
    if args.first_year and (args.first_year < 1 or args.first_year > 9900) then
        arguments.usage_error('--first-year takes a year, such as 1950')
    end
    if args.batch_rows and (args.batch_rows < 1 or args.batch_rows > BATCH_ROWS_MAX) then
        arguments.usage_error('--batch-rows takes a number from 1 to %d', BATCH_ROWS_MAX)
    end
    for _, flag in ipairs({'rejects', 'journal'}) do
        if args[flag] and files.is_same(args[flag], args.file) then
            arguments.usage_error('--%s names the file that is imported', flag)
        end
    end
    if args.rejects and args.journal and fio.abspath(args.rejects) == fio.abspath(args.journal) then
        arguments.usage_error('--rejects and --journal name the same file')
    end
end

-- The input -----------------------------------------------------------------------------------------------------------

-- Copies a pipe to a file without a name, because the input is read several times. Returns the file and a checksum.
local function spool(path)
    local pipe, reason = io.stdin, nil
    if path ~= '-' then pipe, reason = io.open(path, 'rb') end
    if not pipe then error(reason, 0) end
    local copy, checksum = files.temporary(), digest.crc32.new()
    while true do
        local bytes, read_error = pipe:read(COPY_BYTES)
        if read_error then error(('%s: %s'):format(path, read_error), 0) end
        if not bytes then return copy, checksum:result() end
        checksum:update(bytes)
        copy:write(bytes)
    end
end

-- Returns `{name=, path=, bytes=, mode=, identity=}`. A later run recognizes the input by its identity.
local function open_input(path)
    if path ~= '-' and not (fio.stat(path) or files.fail(path)):is_fifo() then
        if not fio.path.is_file(path) then error(path .. ' is not a file', 0) end
        local stat = fio.stat(path)
        return {name = path, path = path, bytes = stat.size, mode = stat.mode, identity = fio.abspath(path)}
    end
    local copy, checksum = spool(path)
    -- `copy` must stay referenced, or the garbage collector closes it.
    local input = {name = path == '-' and 'stdin' or path, path = copy.path, bytes = copy:size(), copy = copy}
    input.mode, input.identity = files.PRIVATE_MODE, ('%.0f %.0f'):format(input.bytes, checksum)
    return input
end

-- Calls a function of the Rust module that reads the input. Errors name the file.
local function read(input, name, request)
    local is_read, result = pcall(require('picodata.core')[name], request and msgpack.encode(request))
    if not is_read then error(('%s: %s'):format(input.name, text.printable(tostring(result))), 0) end
    return (msgpack.decode(result))
end

local function read_options(args)
    return setmetatable({
        file_format = args.file_format, encoding = args.encoding, delimiter = args.delimiter, skip = args.skip,
        columns = args.columns and sql_names.split(args.columns), nulls = args.nulls, trim = args.trim,
        decimal = args.decimal, date_order = args.date_order, first_year = args.first_year,
        ignore_extra_columns = args.ignore_extra_columns, unescape_formulas = args.unescape_formulas,
        batch_rows = args.batch_rows, types = given_types(args),
        quote = args.quote, backslash_escapes = args.backslash_escapes, create = args.create,
    }, {__serialize = 'map'})
end

local function note(line)
    progress.clear()
    io.stderr:write(text.printable(line), '\n')
end

-- The table -----------------------------------------------------------------------------------------------------------

local function create_table(args, connection, input)
    local inferred, parts = read(input, 'infer_columns', {path = input.path, options = read_options(args)}), {}
    -- A file that cannot be read into these columns must leave no table behind.
    read(input, 'open_batches', {path = input.path, options = read_options(args), metadata = inferred.columns})
    -- The key can name a column as the file does, or as the table will.
    local renamed = {}
    for i, column in ipairs(inferred.columns) do
        parts[i] = sql_names.quote(column.name) .. ' ' .. column.type
        renamed[column.name_in_file:strip()] = column.name
    end
    if args.primary_key then
        local names = sql_names.split(args.primary_key)
        for i, name in ipairs(names) do names[i] = sql_names.quote(renamed[name] or sql_names.parse(name)) end
        table.insert(parts, ('PRIMARY KEY (%s)'):format(table.concat(names, ', ')))
    end
    local sql = client.sql_in(connection, args.database)
    local name = sql_names.quote_new_table(sql, args.table)
    local statement = ('CREATE TABLE %s (%s)'):format(name, table.concat(parts, ', '))
    note(statement)
    for _, line in ipairs(inferred.notes) do note(line) end
    sql(statement)
end

-- The batches ---------------------------------------------------------------------------------------------------------

-- Reads the batches that an earlier run has imported, and checks that they are the same now.
local function skip_imported(input, state)
    local batch = {}
    for _ = 1, state.batches do
        batch = read(input, 'next_batch')
        if batch == nil then break end
    end
    if batch == nil or batch.digest ~= state.digest then
        error(('%s or the options have changed since the interruption; %s'):format(input.name, RESTART_HINT), 0)
    end
end

-- Returns the rows of a batch that the reader or the cluster has rejected, in the order of the file.
local function rejected_rows(batch, errors)
    local rows, sources = batch.rejected, #errors > 0 and msgpack.decode(tostring(batch.sources))
    for _, failure in ipairs(errors) do
        local line, source = sources[failure.row * 2 - 1], sources[failure.row * 2]
        table.insert(rows, {line = line, reason = failure.message, text = source})
    end
    table.sort(rows, function(one, other) return one.line < other.line end)
    return rows
end

local function send_batches(args, sender, input, journal)
    local state = journal.state
    local rejects_path = args.rejects or state.rejects_path or fio.basename(input.name) .. '.rejected.csv'
    local rejects = Rejects.new(rejects_path, input.mode, state, note)
    local bar = progress.new({label = args.table, unit = 'bytes', total = input.bytes})
    local function next_batch()
        local batch = read(input, 'next_batch')
        return batch ~= nil and batch or nil
    end
    local has_blank_lines, is_shown = false, {}
    sender:send_all(next_batch, function(batch, result)
        if batch.first_blank_line ~= nil and not has_blank_lines then
            has_blank_lines = true
            note(('lines without values, such as line %.0f, are skipped; for a row of NULLs write \\N'):format(
                batch.first_blank_line))
        end
        for _, warning in ipairs(result.warnings or {}) do
            if not is_shown[warning] then note('warning: ' .. warning) end
            is_shown[warning] = true
        end
        for _, line in ipairs(batch.notes) do note(line) end
        rejects:add(rejected_rows(batch, result.errors))
        state.batches, state.digest, state.imported = state.batches + 1, batch.digest, state.imported + result.row_count
        journal:record()
        bar:update(batch.bytes_read, {detail = ('%.0f rows'):format(state.imported)})
    end)
    bar:finish()
end

local function load_input(args, connection, input, journal)
    local state, is_resumed = journal.state, journal.is_resumed
    if is_resumed and os.time() - state.began_at > RESUME_DAYS_MAX * 24 * 3600 then
        error(('the import began over %d days ago and cannot be resumed; %s'):format(RESUME_DAYS_MAX, RESTART_HINT), 0)
    end
    if args.create and not is_resumed then create_table(args, connection, input) end
    local sender = Sender.new({
        address = args.address, connection = connection, table = args.table, id = state.id, sent = state.batches,
        overrides = args.overriding_system_value, timeout_s = args.timeout or TIMEOUT_S, note = note,
        database = args.database,
    })
    local metadata = sender:begin(is_resumed)
    local opened = read(input, 'open_batches', {path = input.path, options = read_options(args), metadata = metadata})
    for _, line in ipairs(opened.notes) do note(line) end
    if is_resumed then
        skip_imported(input, state)
        note(('resuming after %.0f rows'):format(state.imported + state.rejected))
    end
    journal:begin()
    sender.columns = opened.columns
    send_batches(args, sender, input, journal)
end

-- Says how to go on after a failure.
local function advise(err, journal)
    local code = type(err) == 'cdata' and err.code
    if code == codes.IDEMPOTENCY_MISMATCH or code == codes.NO_SUCH_TABLE and journal.is_resumed then
        note('the import of this file was interrupted, and cannot be resumed; ' .. RESTART_HINT)
    elseif code == codes.NO_SUCH_TABLE then
        note('to create the table from the file, give --create')
    elseif code == codes.ALREADY_EXISTS then
        note('to import into the existing table, leave out --create')
    elseif code == codes.INVALID_STATEMENT and err.message:find('GENERATED ALWAYS') then
        note('to keep the values of the file, give --overriding-system-value')
    elseif journal.has_begun then
        note(('stopped after %.0f imported rows; run the same command again to resume'):format(journal.state.imported))
    end
end

--- Imports a file; `args` has the fields of the command line. Returns `{table=, imported=, rejected=, rejects=}`, with
--- the rows of earlier runs that were interrupted. `report`, if given, gets that result while the journal still exists:
--- a user who is not told of the end runs the command again, and that must not import the file once more.
function import.load(args, report)
    local connection = client.connect(args.address)
    args = table.copy(args)
    args.table = sql_names.resolve_table(client.sql_in(connection, args.database), args.table)
    local input = open_input(args.file)
    local status = connection:call('picodata.status')
    local is_main = not args.database or args.database == 'postgres' or args.database == status.cluster
    local table_path = is_main and args.table or args.database .. '/' .. args.table
    local journal_path = args.journal or Journal.default_path(status.cluster_id, table_path, input.identity)
    local journal = Journal.open(journal_path, args.restart)
    local is_loaded, outcome = pcall(function()
        load_input(args, connection, input, journal)
        local state = journal.state
        local result =
            {table = args.table, imported = state.imported, rejected = state.rejected, rejects = state.rejects_path}
        if report then report(result) end
        return result
    end)
    journal:close(is_loaded)
    if is_loaded then return outcome end
    advise(outcome, journal)
    error(outcome, 0)
end

local function show_result(args, result, started)
    local summary = ('%.0f %s imported into %s in %.1f s'):format(result.imported,
        result.imported == 1 and 'row' or 'rows', text.printable(result.table), clock.monotonic() - started)
    if result.rejected > 0 then
        summary = ('%s; %.0f rejected, see %s'):format(summary, result.rejected, text.printable(result.rejects))
    end
    output.show(args, {value = result, columns = {'table', 'imported', 'rejected', 'rejects'}, text = summary})
end

function import.run(args)
    check_arguments(args)
    local started = clock.monotonic()
    local result = import.load(args, function(result) show_result(args, result, started) end)
    return result.rejected > 0 and EXIT_REJECTED or 0
end

return import
