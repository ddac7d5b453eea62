-- Prints results as tables, CSV or JSON. Only a table on a terminal is shortened: pipes and files get every row,
-- character and digit.

local errno = require('errno')
local ffi = require('ffi')
local json = require('picodata.json')
local msgpack = require('msgpack')
local progress = require('picodata.cli.progress')
local terminal = require('picodata.cli.terminal')
local utf8_text = require('picodata.cli.text')

ffi.cdef [[ void clearerr(void *stream); int ferror(void *stream); ]]

local output = {}

local TERMINAL_CELL_CHARS_MAX, TERMINAL_ROWS_MAX = 60, 1000
--- A longer cell does not widen its column: one large value would otherwise add its length to every row.
local COLUMN_CHARS_MAX = 200

--- The error for a closed pipe. The CLI does not print it, because `head` closes its input on purpose.
output.PIPE_CLOSED = 'the output cannot be written: its pipe is closed'

-- The lines that `output.capture` is collecting.
local captured

--- Prints strings. Raises on a write error, so that an export to a full disk fails.
function output.write(...)
    progress.clear()
    ffi.C.clearerr(io.stdout)
    -- If the flush at a line end fails, the C library drops the text and reports success. Only the error flag shows it.
    if io.stdout:write(...) and io.stdout:flush() and ffi.C.ferror(io.stdout) == 0 then return end
    local code = errno()
    if code == errno.EPIPE then error(output.PIPE_CLOSED, 0) end
    error('the output cannot be written: ' .. errno.strerror(code), 0)
end

--- Prints a line.
function output.line(text)
    if captured then return table.insert(captured, text) end
    output.write(text, '\n')
end

--- Calls a function, and returns the lines that it prints instead of printing them.
function output.capture(print_lines)
    local texts = {}
    captured = texts
    local ok, failure = pcall(print_lines)
    captured = nil
    if not ok then error(failure, 0) end
    return table.concat(texts, '\n'):split('\n')
end

--- Prints a value as one line of JSON.
function output.json(value)
    output.line(json.encode(value))
end

-- Values --------------------------------------------------------------------------------------------------------------

local function is_long_integer(value)
    return ffi.istype('int64_t', value) or ffi.istype('uint64_t', value)
end

local function is_finite(number)
    return number - number == 0
end

-- A REAL arrives widened to a double, so digits beyond the ninth are meaningless.
local function real_text(number)
    for digits = 6, 8 do
        local text = ('%.' .. digits .. 'g'):format(number)
        if tonumber(ffi.new('float', tonumber(text))) == number then return text end
    end
    return ('%.9g'):format(number)
end

local function number_text(number, sql_type)
    if number ~= number then return 'NaN' end
    if not is_finite(number) then return number > 0 and 'Infinity' or '-Infinity' end
    if number % 1 == 0 and math.abs(number) <= 2 ^ 53 then return ('%.0f'):format(number) end
    return sql_type == 'real' and real_text(number) or json.number_text(number)
end

-- Formats a non-NULL value so that SQL parses it back to the same value.
local function format_value(value, sql_type)
    if type(value) == 'table' then return json.encode(value) end
    if type(value) == 'number' then return number_text(value, sql_type) end
    if sql_type == 'varbinary' then return '\\x' .. tostring(value):hex() end
    return is_long_integer(value) and tostring(value):match('^-?%d+') or tostring(value)
end

local function is_number(value)
    return type(value) == 'number' or is_long_integer(value)
        or type(value) == 'cdata' and tonumber(tostring(value)) ~= nil
end

-- Tables --------------------------------------------------------------------------------------------------------------

local function format_row_count(rows)
    return ('%d %s'):format(rows, rows == 1 and 'row' or 'rows')
end

local function table_text(metadata, rows, is_shortened)
    local widths, is_right_aligned, cells, names, rules = {}, {}, {}, {}, {}
    for i, column in ipairs(metadata) do
        widths[i], is_right_aligned[i], names[i] = utf8_text.length(column.name), true, column.name
    end
    for r = 1, is_shortened and math.min(#rows, TERMINAL_ROWS_MAX) or #rows do
        cells[r] = {}
        for i, column in ipairs(metadata) do
            local value = rows[r][i]
            local text = value == nil and 'NULL' or utf8_text.printable(format_value(value, column.type))
            if is_shortened and #metadata > 1 then text = utf8_text.truncate(text, TERMINAL_CELL_CHARS_MAX) end
            cells[r][i] = text
            widths[i] = math.max(widths[i], math.min(utf8_text.length(text), COLUMN_CHARS_MAX))
            if value ~= nil and not is_number(value) then is_right_aligned[i] = false end
        end
    end
    local function line(texts)
        local padded = {}
        for i, text in ipairs(texts) do
            local space = (' '):rep(widths[i] - utf8_text.length(text))
            padded[i] = is_right_aligned[i] and space .. text or i < #texts and text .. space or text
        end
        local text = ' ' .. table.concat(padded, ' | ')
        return texts[#texts] == '' and text:rstrip() or text
    end
    for i, width in ipairs(widths) do rules[i] = ('-'):rep(width + 2) end
    local out = {line(names), table.concat(rules, '+')}
    for _, row in ipairs(cells) do table.insert(out, line(row)) end
    local hidden = #rows > #cells and (', the first %d shown'):format(#cells) or ''
    table.insert(out, ('(%s%s)'):format(format_row_count(#rows), hidden))
    return table.concat(out, '\n')
end

local function metadata_of(columns)
    local metadata = {}
    for i, name in ipairs(columns) do metadata[i] = {name = name} end
    return metadata
end

--- Prints rows as a table under these column names, never shortened.
function output.rows(rows, columns)
    output.line(table_text(metadata_of(columns), rows, false))
end

-- Results of statements -----------------------------------------------------------------------------------------------

local function warnings_text(result)
    return 'warning: ' .. table.concat(result.warnings, '\nwarning: ')
end

local function print_table(result)
    if result.warnings then return output.line(warnings_text(result)) end
    if result.row_count then return output.line(format_row_count(result.row_count)) end
    output.line(table_text(result.metadata or {}, result.rows or {}, terminal.is_terminal(1)))
end

-- NULL is an empty field, so an empty string is quoted. So is \N, which an import would read as NULL.
local function csv_field(text)
    return (text == '' or text == '\\N' or text:find('[",\r\n]')) and '"' .. text:gsub('"', '""') .. '"' or text
end

-- Decimals, intervals and JSON can arrive as strings too, but their minus sign begins no formula.
local function is_string(value, sql_type)
    return type(value) == 'string'
        and not (sql_type:find('^decimal') or sql_type:find('^numeric'))
        and not (sql_type == 'interval' or sql_type:find('^jsonb?$'))
end

-- A spreadsheet may also split at a semicolon or a tab, and would take the rest of the value for a cell.
local function spreadsheet_field(text)
    local prefix = utf8_text.is_formula(text) and "'" or text:find('[;\t]') and ''
    return prefix and '"' .. prefix .. text:gsub('"', '""') .. '"' or csv_field(text)
end

local function print_csv(result, escapes_formulas)
    if result.warnings then io.stderr:write(warnings_text(result), '\n') end
    if not result.metadata then return end
    local fields, string_field = {}, escapes_formulas and spreadsheet_field or csv_field
    for i, column in ipairs(result.metadata) do fields[i] = string_field(column.name) end
    local lines = {table.concat(fields, ',')}
    for _, row in ipairs(result.rows) do
        for i, column in ipairs(result.metadata) do
            local field = escapes_formulas and is_string(row[i], column.type) and string_field or csv_field
            fields[i] = row[i] == nil and '' or field(format_value(row[i], column.type))
        end
        table.insert(lines, table.concat(fields, ','))
    end
    output.line(table.concat(lines, '\n'))
end

-- Replaces NaN and infinities in an array with strings.
local function prepare_json_array(items)
    for i, item in ipairs(items) do
        if type(item) == 'table' then prepare_json_array(item) end
        if type(item) == 'number' and not is_finite(item) then items[i] = number_text(item) end
    end
end

-- Replaces values that have no JSON type with strings.
local function prepare_json(result)
    for _, inner in ipairs(result.results or {}) do prepare_json(inner) end
    for _, row in ipairs(result.rows or {}) do
        for i, column in ipairs(result.metadata) do
            local value = row[i]
            if type(value) == 'table' then prepare_json_array(value) end
            local is_native = value == nil or is_long_integer(value)
                or column.type ~= 'varbinary' and type(value) ~= 'cdata'
                and (type(value) ~= 'number' or is_finite(value))
            if not is_native then row[i] = format_value(value, column.type) end
        end
    end
    return result
end

local PRINTERS = {table = print_table, csv = print_csv, json = function(result) output.json(prepare_json(result)) end}

--- Prints the result of `picodata.sql` as 'table' (the default), 'csv' or 'json'. `escapes_formulas` is for CSV.
function output.result(result, format, escapes_formulas)
    -- Print the rows returned by each statement of a transaction. JSON already includes them in its single line.
    for _, inner in ipairs(format ~= 'json' and result.results or {}) do
        if inner.metadata then output.result(inner, format, escapes_formulas) end
    end
    PRINTERS[format or 'table'](result, escapes_formulas)
end

-- Results of commands -------------------------------------------------------------------------------------------------

local function is_map(value)
    return type(value) == 'table' and getmetatable(value).__serialize == 'map'
end

-- Returns a row for each record of a list, or one row for a single record, and the columns. By default these are all
-- fields in alphabetical order. Anything that is not a record is shown in the column `value`.
local function tabulate(value, columns)
    -- The round trip through MessagePack marks which tables are maps.
    value = msgpack.decode(msgpack.encode(value))
    local records, fields, is_known = {}, {}, {}
    for i, item in ipairs(type(value) == 'table' and not is_map(value) and value or {value}) do
        records[i] = is_map(item) and item or {value = item}
        for field in pairs(records[i]) do
            if not is_known[field] then table.insert(fields, field) end
            is_known[field] = true
        end
    end
    table.sort(fields, function(one, other) return tostring(one) < tostring(other) end)
    local rows, names = {}, {}
    for r = 1, #records do rows[r] = {} end
    for i, field in ipairs(columns or #fields > 0 and fields or {'value'}) do
        names[i] = tostring(field)
        for r, record in ipairs(records) do rows[r][i] = record[field] end
    end
    return rows, names
end

--- Prints the result of a command in `args.format`, and returns the exit status 0.
--
-- result.value    the result as JSON shows it: usually a record, or a list of records
-- result.columns  the columns of a table and of CSV; by default all fields of the records
-- result.rows     their rows as lists; by default one for each record
-- result.text     a string or a printing function that replaces the table
function output.show(args, result)
    if args.format == 'json' then
        output.json(result.value)
    elseif args.format == 'table' and result.text then
        if type(result.text) == 'function' then result.text(result.value) else output.line(result.text) end
    else
        local rows, columns = result.rows, result.columns
        if not rows then rows, columns = tabulate(result.value, columns) end
        if args.format == 'table' then output.rows(rows, columns) end
        if args.format == 'csv' then print_csv({metadata = metadata_of(columns), rows = rows}) end
    end
    return 0
end

--- Prints a remark for people. It goes to standard error if standard output is CSV or JSON.
function output.note(args, text)
    if args.format == 'table' then return output.line(text) end
    progress.clear()
    io.stderr:write(text, '\n')
end

return output
