-- Sends the batches of an import to `picodata.import_rows`, several at a time, and again after temporary errors.
--
-- Batch N has the idempotency key ID/N, and is written after batch N - 1. Batch 0 is empty. So every batch with rows
-- is refused unless the cluster still remembers the import, and none can be written twice.

local clock = require('clock')
local fiber = require('fiber')
local client = require('picodata.cli.client')
local codes = require('picodata.codes')

local Sender = {}
Sender.__index = Sender

--- One batch is written while the next is converted and a third is on its way.
local IN_FLIGHT_MAX = 3
local PAUSE_FIRST_S, PAUSE_MAX_S = 0.05, 1
local LAST_ATTEMPT_S = 1
--- The instance reports its own timeout with the cause, so the wait for its answer is a little longer.
local ANSWER_MARGIN_S = 5

--- `fields` has `address`, `connection`, `database`, `table`, `id`, `overrides`, `timeout_s`, `note` for remarks, and
--- `sent`, the number of batches that are imported. Set `columns` before the first batch.
function Sender.new(fields)
    return setmetatable(fields, Sender)
end

function Sender:key(number)
    return ('%s/%d'):format(self.id, number)
end

-- Sends a request, and returns a function that waits for its result or error.
function Sender:start(request, timeout_s)
    timeout_s = timeout_s or self.timeout_s
    local options = {
        idempotency_key = request.key, after = request.after, columns = self.columns,
        overriding_system_value = self.overrides, timeout = timeout_s, database = self.database,
    }
    local is_sent, future = pcall(function()
        if not self.connection:is_connected() then self.connection = client.connect(self.address) end
        return self.connection:call('picodata.import_rows', {self.table, request.rows, options}, {is_async = true})
    end)
    return function()
        if not is_sent then return nil, future end
        local results, err = future:wait_result(timeout_s + ANSWER_MARGIN_S)
        return results and results[1], err
    end
end

-- Repeats a request by itself until it succeeds, fails for good, or the time is over.
function Sender:complete(request, started)
    local pause_s = PAUSE_FIRST_S
    while true do
        local left_s = math.max(started + self.timeout_s - clock.monotonic(), LAST_ATTEMPT_S)
        local result, err = self:start(request, left_s)()
        if result then return result end
        local code = type(err) == 'cdata' and err.code
        local is_temporary = codes.is_transient(code) or code == codes.UNKNOWN or not self.connection:is_connected()
        if not is_temporary or clock.monotonic() - started > self.timeout_s then error(err, 0) end
        if pause_s == PAUSE_FIRST_S then self.note('trying again: ' .. tostring(err)) end
        fiber.sleep(pause_s)
        pause_s = math.min(pause_s * 2, PAUSE_MAX_S)
    end
end

--- Sends batch 0, or checks that the cluster has the batches of an earlier run. Returns the table's columns.
function Sender:begin(is_resumed)
    local request = is_resumed and {rows = {}, after = self:key(self.sent)} or {rows = {}, key = self:key(0)}
    return self:complete(request, clock.monotonic()).metadata
end

--- Sends each batch of `next_batch`, and calls `on_result` with it and its result, in their order.
function Sender:send_all(next_batch, on_result)
    local requests = {}
    local function finish_oldest()
        local oldest, started = table.remove(requests, 1), clock.monotonic()
        local result = oldest.await()
        if not result then
            result = self:complete(oldest, started)
            -- The later batches have usually failed too, because they waited for it.
            for _, request in ipairs(requests) do
                if not request.await() then request.await = self:start(request) end
            end
        end
        on_result(oldest.batch, result)
    end
    for batch in next_batch do
        self.sent = self.sent + 1
        local request = {batch = batch, rows = batch.rows, key = self:key(self.sent), after = self:key(self.sent - 1)}
        request.await = self:start(request)
        table.insert(requests, request)
        if #requests == IN_FLIGHT_MAX then finish_oldest() end
    end
    while #requests > 0 do finish_oldest() end
end

return Sender
