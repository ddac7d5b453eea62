-- Reads the names of tables and columns on a command line as SQL does, and writes names for SQL.

local utf8 = require('utf8')

local sql_names = {}

--- Returns a name in double quotes.
function sql_names.quote(name)
    return '"' .. name:gsub('"', '""') .. '"'
end

-- Returns the name that one identifier means; nil for any other text.
local function read_identifier(word)
    if word:find('^[%a_\128-\255][%w_$\128-\255]*$') then return utf8.lower(word) end
    local content = word:match('^"(.+)"$')
    if content and not content:gsub('""', ''):find('"') then return (content:gsub('""', '"')) end
end

--- Returns the name that a word means in SQL: `Sales` and `public.sales` mean sales, and `"Sales"` means Sales.
--- `"Old shop".Sales` means the stored name `Old shop.sales`. A word that is no name in SQL, such as `Sales 2026`,
--- means itself.
function sql_names.parse(word)
    local schema, rest = word:match('^([^.]+)%.(.+)$')
    schema, rest = schema and read_identifier(schema), rest and read_identifier(rest)
    if schema and rest then return schema == 'public' and rest or schema .. '.' .. rest end
    return read_identifier(word) or word
end

--- Like `parse`, but an object whose name is exactly the word comes first, because a shell removes quotes.
--- `exists(name)` tells whether there is one.
function sql_names.resolve(word, exists)
    local name = sql_names.parse(word)
    return name ~= word and exists(word) and word or name
end

--- Resolves the name of a table by queries. `sql` is a result of `client.sql_in`.
function sql_names.resolve_table(sql, word)
    return sql_names.resolve(word, function(name)
        return #sql('SELECT 1 FROM _pico_table WHERE name = $1', {name}).rows > 0
    end)
end

--- Returns the stored name of a new table as SQL, with its schema if it begins with the name of one.
function sql_names.quote_new_table(sql, name)
    local schema, rest = name:match('^([^.]+)%.(.+)$')
    local query = "SELECT 1 FROM information_schema.schemata WHERE schema_name = $1 AND schema_name <> 'public'"
    if schema and #sql(query, {schema}).rows > 0 then
        return sql_names.quote(schema) .. '.' .. sql_names.quote(rest)
    end
    return sql_names.quote(name)
end

--- Splits `NAME,...` into words, without the spaces around them.
function sql_names.split(list)
    local words = list:split(',')
    for i, word in ipairs(words) do words[i] = word:strip() end
    return words
end

return sql_names
