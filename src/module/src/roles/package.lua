-- The texts of a role that are not Lua, read with what Tarantool and the command line have for them.
local script = ...
local fiber = require('fiber')
local msgpack = require('msgpack')
local texts = require('picodata.script')
local yaml = require('yaml')

local package = {}

local DOWN = {down = true, downmigration = true, rollback = true, migratedown = true, goosedown = true, picodown = true}

--- The files of a folder on this machine: {path = content}.
function package.folder(path)
    return msgpack.encode(require('picodata.folder').read(path))
end

function package.manifest(bytes)
    local text = texts.decode(bytes)
    local manifest = yaml.decode(text)
    if type(manifest) == 'table' and type(manifest.version) == 'number' then
        -- As it is written: 1.10 is not 1.1.
        manifest.version = ('\n' .. text):match('\nversion%s*:%s*([%d.]+)') or tostring(manifest.version)
    end
    return script.pack(manifest)
end

local function statements(text)
    local found = {}
    local function once()
        local all = text
        text = nil
        return all
    end
    for statement in texts.reader():all(once) do
        table.insert(found, statement.text or statement.command)
        if #found % 100 == 0 then
            fiber.sleep(0)
        end
    end
    return found
end

--- The statements of a migration: {up, down or null}. Other tools' spellings of the line `-- down` count too: what
--- stands behind them must never run on the way up.
function package.migration(bytes)
    local text = '\n' .. texts.decode(bytes) .. '\n'
    for at, comment, after in text:gmatch('\n()[ \t]*%-%-([^\n]*)()') do
        local words = comment:lower():gsub('%A', '')
        if DOWN[words] then
            return msgpack.encode({statements(text:sub(1, at - 1)), statements(text:sub(after))})
        elseif DOWN[comment:lower():match('%a+')] then
            script.raise('CONFIG', 'the comment "%s" may mean the way down (hint: write `-- down` alone)', comment)
        end
    end
    return msgpack.encode({statements(text), msgpack.NULL})
end

return package
