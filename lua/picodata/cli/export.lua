-- `picodata export`: writes the rows of a table at one snapshot. The instance formats them, one page at a time.

local fio = require('fio')
local arguments = require('picodata.cli.arguments')
local client = require('picodata.cli.client')
local codes = require('picodata.codes')
local files = require('picodata.cli.files')
local output = require('picodata.cli.output')
local progress = require('picodata.cli.progress')
local sql_names = require('picodata.cli.sql_names')
local text = require('picodata.cli.text')

local export = {}

local BOM = '\239\187\191'
local JSON_EXTENSIONS = {json = true, jsonl = true, ndjson = true}
--- Endings by which other programs would expect a format that an export does not have.
local FOREIGN_EXTENSIONS = ' 7z arrow avro br bz2 db feather gz htm html lz4 ods orc parquet pdf rar sql sqlite tar '
    .. 'tgz xls xlsb xlsm xlsx xml xz yaml yml zip zst '
--- How long a slow reader of the output may keep the snapshot waiting.
local IDLE_TIMEOUT_S = 3600
local ATTEMPTS_MAX = 3

local ADVICE = {
    [codes.NO_SUCH_TABLE] = 'for a view or a query, use picodata sql --format csv',
    [codes.LIMIT_EXCEEDED] = 'if some rows are very large, give --batch-rows 16',
    [codes.CONFLICT] = 'the snapshot was lost; export again when no buckets move and the table is written less',
}

export.FLAGS = {
    client.DATABASE_FLAG,
    {'--columns', value = 'NAME,...', help = 'the columns to write, in this order; all by default'},
    {'--delimiter', value = 'CHARACTER|tab', help = 'a comma by default, and a tab for a .tsv file'},
    {'--escape-formulas', help = "put ' before strings that a spreadsheet would compute, such as =A1"},
    {'--bom', help = 'begin with a byte order mark, by which Excel recognizes UTF-8'},
    {'--batch-rows', value = 'COUNT', type = 'count', help = 'the most rows in one request; 8192 by default'},
}

local function options_of(args)
    local extension = ((args.file or ''):match('%.(%w+)$') or ''):lower()
    local format = not args.is_format_given and JSON_EXTENSIONS[extension] and 'json' or args.format
    if format ~= 'csv' and (args.delimiter or args.escape_formulas or args.bom) then
        arguments.usage_error('--delimiter, --escape-formulas and --bom are for CSV')
    end
    if FOREIGN_EXTENSIONS:find(' ' .. extension .. ' ', 1, true) then
        local warning = 'warning: the file will be plain %s, although its name ends in .%s\n'
        io.stderr:write(warning:format(format == 'csv' and 'CSV' or 'JSON Lines', extension))
    end
    return {
        format = format, delimiter = args.delimiter or format == 'csv' and extension == 'tsv' and 'tab' or nil,
        escape_formulas = args.escape_formulas, rows_max = args.batch_rows, database = args.database,
    }
end

-- Returns the columns that --columns names. As for tables, one whose name is exactly the word comes first.
local function resolve_columns(sql, table_name, list)
    local query = 'SELECT 1 FROM _pico_column WHERE table_name = $1 AND name = $2'
    local function exists(name) return #sql(query, {table_name, name}).rows > 0 end
    local names = list:split(',')
    for i, word in ipairs(names) do
        names[i] = word ~= word:strip() and exists(word) and word or sql_names.resolve(word:strip(), exists)
    end
    return names
end

-- Passes the text of each page to `write`, and returns the number of rows.
local function read_pages(args, options, write)
    local connection, bar, count = client.connect(args.address), progress.new({label = args.table}), 0
    local begin = 'BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY'
    local sql = client.sql_in(connection, args.database)
    local name = sql_names.resolve_table(sql, args.table)
    options = table.copy(options)
    options.columns = args.columns and resolve_columns(sql, name, args.columns)
    options.transaction = connection:call('picodata.sql', {begin, {}, {idle_timeout = IDLE_TIMEOUT_S}}).transaction
    local is_read, err = pcall(function()
        repeat
            local page = connection:call('picodata.export_rows', {name, options})
            write(args.bom and options.cursor == nil and BOM .. page.text or page.text)
            count, options.cursor = count + page.row_count, page.cursor
            bar:update(count)
        until page.cursor == nil
    end)
    bar:finish()
    -- This ends the transaction.
    connection:close()
    if not is_read then error(err, 0) end
    return count
end

-- Writes under a temporary name, so that an incomplete export never looks complete. A lost snapshot is taken again.
local function write_file(args, options)
    local old, flags = fio.stat(args.file), {'O_WRONLY', 'O_CREAT', 'O_APPEND', 'O_NOFOLLOW'}
    local file = files.open(args.file .. '.partial', flags, old and old.mode)
    if not file:try_lock() then error('another process is exporting to ' .. args.file, 0) end
    local function attempt()
        if old then file:check(fio.chmod(file.path, old.mode)) end
        file:truncate(0)
        local count = read_pages(args, options, function(bytes) file:write(bytes) end)
        file:sync()
        file:check(fio.rename(file.path, args.file))
        files.sync_folder_of(args.file)
        return count
    end
    for attempts = 1, ATTEMPTS_MAX do
        local is_written, result = pcall(attempt)
        if is_written then return result end
        if attempts == ATTEMPTS_MAX or type(result) ~= 'cdata' or result.code ~= codes.CONFLICT then
            fio.unlink(file.path)
            error(result, 0)
        end
        io.stderr:write('beginning again: ', text.printable(result.message), '\n')
    end
end

local function write_rows(args, options)
    if not args.file then return read_pages(args, options, output.write) end
    local stat = fio.lstat(args.file)
    if not stat or stat:is_reg() then return write_file(args, options) end
    -- A rename would replace a pipe, a device or a link instead of writing to it.
    local file = files.open(args.file, {'O_WRONLY', 'O_CREAT', 'O_TRUNC'})
    return read_pages(args, options, function(bytes) file:write(bytes) end)
end

function export.run(args)
    if args.file == '-' then args.file = nil end
    local is_written, result = pcall(write_rows, args, options_of(args))
    if not is_written then
        if type(result) == 'cdata' and ADVICE[result.code] then io.stderr:write(ADVICE[result.code], '\n') end
        error(result, 0)
    end
    if args.file then
        io.stderr:write(('%.0f %s exported to %s\n'):format(result, result == 1 and 'row' or 'rows', args.file))
    end
    return 0
end

return export
