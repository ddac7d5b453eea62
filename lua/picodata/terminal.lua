-- Terminal input for the SQL prompt: line editing, history and Ctrl-C. Other fibers run while it waits for input.

local bit = require('bit')
local ffi = require('ffi')
local fiber = require('fiber')
local fio = require('fio')
local socket = require('socket')

ffi.cdef [[
    typedef void picodata_line_handler(char *line);
    void rl_callback_handler_install(const char *prompt, picodata_line_handler *handler);
    void rl_callback_read_char(void);
    void rl_callback_handler_remove(void);
    void rl_callback_sigcleanup(void);
    void rl_free_line_state(void);
    void add_history(const char *line);
    int read_history(const char *file);
    int write_history(const char *file);
    void free(void *pointer);
    typedef struct { uint32_t input, output, control, other; uint8_t rest[64]; } picodata_terminal;
    int tcgetattr(int fd, picodata_terminal *terminal);
    int tcsetattr(int fd, int when, const picodata_terminal *terminal);

    int isatty(int fd);
    typedef struct { uint16_t rows, columns, unused[2]; } picodata_window;
    int picodata_read_window(int fd, unsigned long request, picodata_window *window) asm("ioctl");
    ssize_t read(int fd, void *buffer, size_t size);
    typedef struct { uint64_t words[16]; } picodata_signals;
    int sigemptyset(picodata_signals *signals);
    int sigaddset(picodata_signals *signals, int signal);
    int sigprocmask(int how, const picodata_signals *signals, picodata_signals *before);
    int signalfd(int fd, const picodata_signals *signals, int flags);
]]

local SIGINT, SIG_BLOCK = 2, 0
local SIGNAL_BYTES = 128
local STDIN = 0
local ECHO = 8
local TIOCGWINSZ = 0x5413
--- The maximum number of bytes in one read from standard input; a pipe returns fewer.
local CHUNK_BYTES = 4 * 1024 * 1024

local terminal = {}

--- The value that `lines` returns instead of a line when Ctrl-C was pressed.
terminal.INTERRUPTED = {}

--- Whether a file descriptor is a terminal.
function terminal.is_terminal(fd)
    return ffi.C.isatty(fd) == 1
end

--- Returns the columns and rows of the terminal on a file descriptor; 80 and 24 if it does not report them.
function terminal.size(fd)
    local window = ffi.new('picodata_window')
    ffi.C.picodata_read_window(fd, TIOCGWINSZ, window)
    return window.columns > 0 and window.columns or 80, window.rows > 0 and window.rows or 24
end

--- Whether a file descriptor is a regular file.
function terminal.is_file(fd)
    local stat = fio.stat(('/proc/self/fd/%d'):format(fd))
    return stat ~= nil and stat:is_reg()
end

--- Calls a function in a separate fiber on each Ctrl-C, instead of letting Tarantool exit. Use it only in a client
--- process: in an instance another thread would receive the signal.
function terminal.on_interrupt(callback)
    local signals = ffi.new('picodata_signals')
    ffi.C.sigemptyset(signals)
    ffi.C.sigaddset(signals, SIGINT)
    ffi.C.sigprocmask(SIG_BLOCK, signals, nil)
    local fd = ffi.C.signalfd(-1, signals, 0)
    if fd < 0 then error('Ctrl-C cannot be read: signalfd failed', 0) end
    local buffer = ffi.new('char[?]', SIGNAL_BYTES)
    fiber.create(function()
        while true do
            if socket.iowait(fd, 'R') ~= '' and ffi.C.read(fd, buffer, SIGNAL_BYTES) == SIGNAL_BYTES then callback() end
        end
    end)
end

--- Returns the next bytes from a pipe or terminal on standard input, or nil at its end.
function terminal.read()
    local buffer = ffi.new('char[?]', CHUNK_BYTES)
    -- Wait without blocking other fibers, including the Ctrl-C handler.
    socket.iowait(STDIN, 'R')
    local count = tonumber(ffi.C.read(STDIN, buffer, CHUNK_BYTES))
    if count < 0 then error('standard input cannot be read', 0) end
    return count > 0 and ffi.string(buffer, count) or nil
end

--- Reads a line with echo turned off.
function terminal.read_secret(prompt)
    local before, hidden = ffi.new('picodata_terminal'), ffi.new('picodata_terminal')
    ffi.C.tcgetattr(STDIN, before)
    ffi.copy(hidden, before, ffi.sizeof(before))
    hidden.other = bit.band(hidden.other, bit.bnot(ECHO))
    io.write(prompt)
    io.flush()
    ffi.C.tcsetattr(STDIN, 0, hidden)
    local line = terminal.read()
    ffi.C.tcsetattr(STDIN, 0, before)
    io.write('\n')
    return line and line:gsub('[\r\n]+$', '') or ''
end

-- Readline calls back into Lua, which is not allowed from JIT-compiled code.
local function read_character()
    ffi.C.rl_callback_read_char()
end
jit.off(read_character)

--- Returns two functions. The first shows a prompt and returns a line, nil at the end of the input, or INTERRUPTED. The
--- second interrupts the first.
function terminal.lines(history)
    ffi.C.read_history(history)
    local line, is_read, is_interrupted, reading
    local handler = ffi.cast('picodata_line_handler *', function(text)
        ffi.C.rl_callback_handler_remove()
        is_read, line = true, nil
        if text ~= nil then
            line = ffi.string(text)
            ffi.C.free(text)
        end
    end)
    -- The lines typed so far of the current statement.
    local typed = ''
    local function is_secret(text)
        text = text:lower()
        return text:find('password') and (text:find('create') or text:find('alter'))
    end
    local function next_line(prompt)
        is_read, is_interrupted, reading = false, false, fiber.self()
        ffi.C.rl_callback_handler_install(prompt, handler)
        repeat
            local events = socket.iowait(STDIN, 'R')
            if is_interrupted then
                ffi.C.rl_free_line_state()
                ffi.C.rl_callback_sigcleanup()
                ffi.C.rl_callback_handler_remove()
                io.write('^C\n')
                reading, typed = nil, ''
                return terminal.INTERRUPTED
            end
            if events ~= '' then read_character() end
        until is_read
        reading = nil
        typed = typed .. '\n' .. (line or '')
        if line and line:match('%S') and not is_secret(typed) then
            ffi.C.add_history(line)
            ffi.C.write_history(history)
        end
        if not line or line:match(';%s*$') or line:match('^\\') then typed = '' end
        return line
    end
    local function interrupt()
        is_interrupted = true
        if reading then reading:wakeup() end
    end
    return next_line, interrupt
end

return terminal
