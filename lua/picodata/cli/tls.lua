-- Opens the command's connections, with TLS if a CA is named.
--
-- net.box has no TLS outside the Enterprise Edition. So the core connects and verifies the server, and net.box reaches
-- it through a Unix socket in a private folder, which exists only until net.box has connected.

local fio = require('fio')
local msgpack = require('msgpack')
local net_box = require('net.box')
local codes = require('picodata.codes')

local tls = {}

local FILES = {
    {'ca', help = 'connect%s with TLS, and verify the server with this CA'},
    {'certificate', help = 'present this client certificate%s'},
    {'key', help = 'the key of that certificate'},
}

--- The prefixes of the flags for the cluster, and for the sources of `picodata adopt`.
tls.CLUSTER, tls.SOURCE = 'tls', 'source-tls'

local function flag_name(prefix, file)
    return ('--%s-%s'):format(prefix, file)
end

--- Returns the flags with a prefix, in the form of commands.lua.
function tls.flags(prefix)
    local flags = {}
    for i, file in ipairs(FILES) do
        local help = file.help:format(prefix == tls.SOURCE and ' to the sources' or '')
        flags[i] = {flag_name(prefix, file[1]), value = 'FILE', help = help}
    end
    return flags
end

--- Returns `{ca=, certificate=, key=}` from the parsed flags, or else from variables such as PICODATA_TLS_CA.
--- Returns nil for plain text.
function tls.files(prefix, parsed)
    local files = {}
    for _, file in ipairs(FILES) do
        local field = (prefix .. '_' .. file[1]):gsub('%-', '_')
        local variable = os.getenv('PICODATA_' .. field:upper())
        if parsed[field] == '' then error({usage = flag_name(prefix, file[1]) .. ' needs FILE'}) end
        files[file[1]] = parsed[field] or variable ~= '' and variable or nil
    end
    for _, rule in ipairs({{'certificate', 'key'}, {'key', 'certificate'}, {'certificate', 'ca'}}) do
        if files[rule[1]] and not files[rule[2]] then
            error({usage = ('%s needs %s'):format(flag_name(prefix, rule[1]), flag_name(prefix, rule[2]))})
        end
    end
    return files.ca and files or nil
end

--- Like `net_box.connect`, with TLS if there are `files`. If TLS cannot be established, returns nil, the cause, and
--- whether another attempt would fail too.
function tls.connect(host, port, options, files)
    if not files then return net_box.connect(host, port, options) end
    local folder, failure = fio.tempdir()
    if not folder then return nil, 'TLS needs a temporary folder: ' .. tostring(failure), true end
    local request = {
        socket = folder .. '/tls', host = host, port = tonumber(port), timeout_s = options.connect_timeout,
        ca = files.ca, certificate = files.certificate, key = files.key,
    }
    local is_open, refusal = pcall(require('picodata.core').open_tunnel, msgpack.encode(request))
    local connection = is_open and net_box.connect('unix/:' .. request.socket, options)
    fio.unlink(request.socket)
    fio.rmdir(folder)
    if is_open then return connection end
    return nil, refusal.message, refusal.code == codes.CONFIG
end

return tls
