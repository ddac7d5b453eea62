-- Reads and writes the files in a role's folder, and watches them for changes.

local ffi = require('ffi')
local fio = require('fio')
local socket = require('socket')
local ignore = require('picodata.ignore')
local script = require('picodata.script')

local folder = {}

local MIB_MAX, ENTRIES_MAX = 16, 10000
local IGNORE_FILE = '.roleignore'
local TOO_LARGE_HINT = 'list the files that the role does not need in ' .. IGNORE_FILE
--- The executables, documentation and metadata that LuaRocks installs beside the modules; they are not deployed.
local ROCKS_EXCLUDED = {'^%.rocks/bin$', '^%.rocks/lib/luarocks$', '^%.rocks/share/tarantool/rocks$'}
--- Editors save in several steps, so a change counts as complete after this many seconds without events.
local DEBOUNCE_S = 0.1
--- IN_CLOSE_WRITE, IN_MOVED_FROM, IN_MOVED_TO, IN_CREATE and IN_DELETE.
local INOTIFY_MASK = 0x8 + 0x40 + 0x80 + 0x100 + 0x200

ffi.cdef [[
    int inotify_init(void);
    int inotify_add_watch(int fd, const char *path, uint32_t mask);
    ssize_t read(int fd, void *buffer, size_t count);
]]

--- Whether a path is deployed. Tests, hidden files and editor backups are not; the modules in `.rocks` are.
local function is_role_file(path)
    if path == '.rocks' then return true end
    for _, pattern in ipairs(ROCKS_EXCLUDED) do
        if path:find(pattern) then return false end
    end
    return path ~= 'test' and not fio.basename(path):find('^[.#]') and not path:find('~$')
end

--- Returns the relative paths of the role's files, and those of its folders with a trailing slash.
local function walk(root)
    if not fio.path.is_dir(root) then
        error(('%s is not a folder'):format(root), 0)
    end
    local ignore_file = root .. '/' .. IGNORE_FILE
    local is_ignored = ignore.read(fio.path.exists(ignore_file) and script.read_file(ignore_file) or '')
    local files, folders = {}, {''}
    for _, subfolder in ipairs(folders) do
        for _, name in ipairs(assert(fio.listdir(root .. '/' .. subfolder))) do
            local path = subfolder .. name
            local is_folder = fio.path.is_dir(root .. '/' .. path)
            local is_wanted = is_role_file(path) and not is_ignored(path, is_folder)
            if is_wanted and is_folder then
                table.insert(folders, path .. '/')
            elseif is_wanted and fio.path.is_file(root .. '/' .. path) then
                table.insert(files, path)
            end
            if #files + #folders > ENTRIES_MAX then
                error(('%s has more than %d files; %s'):format(root, ENTRIES_MAX, TOO_LARGE_HINT), 0)
            end
        end
    end
    return files, folders
end

--- Returns the files of a role as {path = content}. Raises if the folder is unreadable or too large.
function folder.read(root)
    local files, bytes = {}, 0
    for _, path in ipairs((walk(root))) do
        local file, reason = fio.open(root .. '/' .. path, {'O_RDONLY'})
        if file == nil then
            error(('%s/%s: %s'):format(root, path, reason), 0)
        end
        bytes = bytes + file:stat().size
        files[path] = bytes <= MIB_MAX * 2 ^ 20 and file:read()
        file:close()
        if bytes > MIB_MAX * 2 ^ 20 then
            error(('with %s the files have more than %d MiB; %s'):format(path, MIB_MAX, TOO_LARGE_HINT), 0)
        elseif not files[path] then
            error(('%s/%s cannot be read'):format(root, path), 0)
        end
    end
    return files
end

--- Writes files, {path = content}, into a folder.
function folder.write(root, files)
    for path, content in pairs(files) do
        assert(fio.mktree(fio.dirname(root .. '/' .. path)))
        local file = assert(io.open(root .. '/' .. path, 'wb'))
        assert(file:write(content))
        assert(file:close())
    end
end

--- Calls a function now and after each change in the folder. Does not return.
function folder.watch(root, on_change)
    local fd, events = ffi.C.inotify_init(), ffi.new('char[65536]')
    while true do
        for _, subfolder in ipairs(select(2, walk(root))) do
            if ffi.C.inotify_add_watch(fd, root .. '/' .. subfolder, INOTIFY_MASK) < 0 then
                error(('%s cannot be watched: %s'):format(root, require('errno').strerror()), 0)
            end
        end
        on_change()
        local timeout
        while socket.iowait(fd, 'R', timeout) == 'R' do
            ffi.C.read(fd, events, ffi.sizeof(events))
            timeout = DEBOUNCE_S
        end
    end
end

return folder
