-- Clients for tasks.py: `tarantool tasks.lua ADDRESS KIND COUNT`. Each prints its result as JSON.

local clock = require('clock')
local fiber = require('fiber')
local json = require('json')

local connection, count = require('net.box').connect(arg[1]), tonumber(arg[3])
local IN_FLIGHT, CALLS_PER_S = 128, 5000
local kinds = {}

--- Runs `step` `count` times from concurrent fibers and returns the elapsed seconds.
local function timed(step)
    local left, ends, began = count, fiber.channel(IN_FLIGHT), clock.monotonic()
    for _ = 1, IN_FLIGHT do
        fiber.create(function()
            ends:put({pcall(function()
                while left > 0 do
                    left = left - 1
                    step()
                end
            end)})
        end)
    end
    for _ = 1, IN_FLIGHT do assert(unpack(ends:get())) end
    return clock.monotonic() - began
end

function kinds.workers()
    return timed(function()
        local task = connection:call('picodata.task.claim', {{wait = 5}})[1]
        connection:call('picodata.task.finish', {task.token})
    end)
end

function kinds.peer_workers()
    return timed(function() connection:call('finish', {connection:call('take')}) end)
end

--- Holds `count` claims open on an empty queue until the process is killed.
function kinds.idle()
    local calls = {}
    for i = 1, count do
        calls[i] = connection:call('picodata.task.claim', {{queue = 'idle', wait = 600}}, {is_async = true})
    end
    connection:ping()
    print('waiting')
    io.flush()
    return calls[count]:wait_result()
end

--- Calls at a fixed rate, regardless of response times.
function kinds.steady()
    local began, took, errors, ends = clock.monotonic(), {}, 0, fiber.channel(count)
    for i = 1, count do
        local ahead = began + i / CALLS_PER_S - clock.monotonic()
        if ahead > 0 then fiber.sleep(ahead) end
        fiber.create(function()
            local sent = clock.monotonic()
            if not pcall(connection.call, connection, 'bench.echo', {i}) then errors = errors + 1 end
            ends:put(clock.monotonic() - sent)
        end)
    end
    for i = 1, count do took[i] = ends:get() end
    table.sort(took)
    return {errors = errors, p99_ms = took[math.ceil(count * 0.99)] * 1000}
end

print(json.encode((kinds[arg[2]]())))
os.exit(0)
