-- `picodata certs create`: issues certificates into a folder, with the CA that is there or a new one.

local fio = require('fio')
local msgpack = require('msgpack')
local arguments = require('picodata.cli.arguments')
local output = require('picodata.cli.output')

local certs = {}

local DAYS_DEFAULT, DAYS_MAX = 730, 3653
local NAME_BYTES_MAX = 63
local PRIVATE_FOLDER, PRIVATE_FILE, PUBLIC_FILE = tonumber('700', 8), tonumber('600', 8), tonumber('644', 8)

certs.FLAGS = {
    {'--client', value = 'NAME', field = 'clients', repeats = true, help = 'also a certificate for a client'},
    {'--days', value = 'N', type = 'count', help = ('how long they are valid; %d by default'):format(DAYS_DEFAULT)},
    {'--renew', help = 'replace the certificates of these names that are in the folder'},
}

-- Returns a list of {name, hosts}. An item of a list that has a `=` begins the next instance.
local function subjects_of(args)
    local subjects, is_taken = {}, {ca = true}
    local function add(name)
        if not name:find('^[%w_][%w_.-]*$') or #name > NAME_BYTES_MAX then
            arguments.usage_error('"%s" is not a name; use up to %d letters, digits, _, - and .', name, NAME_BYTES_MAX)
        elseif is_taken[name] then
            arguments.usage_error(name == 'ca' and 'the name %s is that of the CA' or '%s is named twice', name)
        end
        is_taken[name] = true
        table.insert(subjects, {name, {}})
    end
    for _, word in ipairs(args.assignment_words) do
        for _, item in ipairs(word:split(',')) do
            local name, host = item:match('^(.-)=(.*)$')
            if name then add(name) end
            table.insert(subjects[#subjects][2], host or item)
        end
    end
    for _, name in ipairs(args.clients or {}) do add(name) end
    if #subjects == 0 then arguments.usage_error('certs create needs NAME=HOST for each instance, or --client') end
    return subjects
end

-- Writes a file under another name first: a running instance may read it at any time. A file that is replaced
-- passes its owner and mode on, so that the instance can still read it.
local function write(path, text, mode)
    local temporary = path .. '.new'
    fio.unlink(temporary)
    local file, failure = fio.open(temporary, {'O_WRONLY', 'O_CREAT', 'O_EXCL'}, mode)
    local old = fio.stat(path)
    local is_written = file and file:write(text) and file:fsync() and file:close()
        and (not old or fio.chown(temporary, old.uid, old.gid) and fio.chmod(temporary, old.mode))
        and fio.rename(temporary, path)
    if not is_written then
        error(('%s cannot be written: %s'):format(path, failure or require('errno').strerror()), 0)
    end
end

function certs.create(args)
    local subjects, days = subjects_of(args), args.days or DAYS_DEFAULT
    if days < 1 or days > DAYS_MAX then arguments.usage_error('--days takes a number from 1 to %d', DAYS_MAX) end
    local function paths_of(name)
        return fio.pathjoin(args.folder, name .. '.crt'), fio.pathjoin(args.folder, name .. '.key')
    end
    local function find_existing(name)
        local certificate, key = paths_of(name)
        return fio.path.exists(certificate) and certificate or fio.path.exists(key) and key
    end
    for _, subject in ipairs(args.renew and {} or subjects) do
        local existing = find_existing(subject[1])
        if existing then error(existing .. ' exists; add --renew to replace it', 0) end
    end
    local has_ca = args.renew or find_existing('ca')
    local request = {ca = has_ca and {paths_of('ca')} or nil, subjects = subjects, days = days}
    for _, path in ipairs(request.ca or {}) do
        if not fio.path.exists(path) then error(path .. ' is missing; put it back, or name a new folder', 0) end
    end
    local issued = msgpack.decode(require('picodata.core').issue_certificates(msgpack.encode(request)))
    local is_made, failure = fio.mktree(args.folder, PRIVATE_FOLDER)
    if not is_made then error(('%s cannot be created: %s'):format(args.folder, failure), 0) end
    local saved = {}
    local function save(name, pair, holder)
        local certificate, key = paths_of(name)
        write(key, pair[2], PRIVATE_FILE)
        write(certificate, pair[1], PUBLIC_FILE)
        table.insert(saved, {certificate = certificate, key = key, holder = holder})
    end
    if not request.ca then save('ca', issued[#issued], 'the CA; keep its key off the servers') end
    for at, subject in ipairs(subjects) do
        save(subject[1], issued[at], #subject[2] > 0 and table.concat(subject[2], ' ') or 'a client')
    end
    return output.show(args, {value = saved, columns = {'certificate', 'key', 'holder'}})
end

return certs
