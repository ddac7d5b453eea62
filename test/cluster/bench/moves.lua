-- The writer of moves.py: `tarantool moves.lua ADDRESS FUNCTION ROW_BYTES TENANT...`.
-- Writes 1,000 new rows per second, up to 256 at a time, until its input ends. Then prints each write's start time,
-- duration, tenant, and whether it succeeded.

local clock = require('clock')
local fiber = require('fiber')

local PUTS_PER_S, IN_FLIGHT_MAX = 1000, 256
local connection, body, tenants = require('net.box').connect(arg[1]), ('x'):rep(arg[3]), {unpack(arg, 4)}
local began, count, is_over, ends = clock.monotonic(), 0, false, fiber.channel(1e6)
local slots = fiber.channel(IN_FLIGHT_MAX)

fiber.create(function() is_over = require('socket').iowait(0, 'R') end)
while not is_over do
    count = count + 1
    local ahead = began + count / PUTS_PER_S - clock.monotonic()
    if ahead > 0 then fiber.sleep(ahead) end
    slots:put(true)
    fiber.create(function()
        local sent, tenant = clock.monotonic(), #tenants > 0 and tonumber(tenants[count % #tenants + 1]) or count
        local is_done = pcall(connection.call, connection, arg[2], {'t', {tenant, -count, body}})
        ends:put({sent, clock.monotonic() - sent, tenant, is_done})
        slots:get()
    end)
end
local puts = {}
for i = 1, count do puts[i] = ends:get() end
print(require('json').encode(puts))
os.exit(0)
