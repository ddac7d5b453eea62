-- Reads a role's non-Lua files with the same parsers as the command line. All functions return MessagePack.
local migration = require('picodata.migration')
local msgpack = require('msgpack')
local decode = require('picodata.script').decode

local package = {}

--- The files of a folder on this machine: {path = content}.
function package.folder(path)
    return msgpack.encode(require('picodata.folder').read(path))
end

function package.text(bytes)
    return msgpack.encode(decode(bytes))
end

function package.migration(bytes)
    return msgpack.encode(migration.read(decode(bytes)))
end

function package.statements(bytes)
    return msgpack.encode(migration.statements(decode(bytes)))
end

function package.earlier_up(bytes)
    return msgpack.encode(migration.earlier_up(decode(bytes)) or msgpack.NULL)
end

return package
