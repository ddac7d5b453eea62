"""The module's low-level layers in real processes: trampolines, spaces, fibers, threads and peer connections."""

import os
import signal
import subprocess
import textwrap

import pytest

from harness import ROOT, environment, plain_storage, ports, wait_until

TIMEOUT, UNREACHABLE, WRONG_BUCKET, FOREIGN, INTERNAL, LIMIT = 20201, 20305, 20303, 20307, 20000, 20200

PRELUDE = """
    local core, mp, fiber = require('picodata.core'), require('msgpack'), require('fiber')
    local function call(name, ...) return (mp.decode(core.call(name, mp.encode({...})))) end
    local function expect(actual, expected)
        local as_text = require('json').encode
        if as_text(actual) ~= as_text(expected) then
            error('got ' .. as_text(actual) .. ' instead of ' .. as_text(expected), 2)
        end
    end
    local function fate(...) local answer = call(...) return {answer[1], answer[2]} end
    local function serve(listen, is_old)
        OPEN_STORAGE
        box.schema.user.create('pico_service', {password = 's3cret'})
        for _, name in pairs({'procedure', 'join', 'batch', not is_old and 'log_end' or nil}) do
            box.schema.func.create('picodata.peer.' .. name, {language = 'C'})
            box.schema.user.grant('pico_service', 'execute', 'function', 'picodata.peer.' .. name)
        end
        box.schema.space.create('t', {id = 600, format = {{'id', 'unsigned'}, {'v', 'string'}}}):create_index('pk')
    end
"""


def command(script):
    prelude = PRELUDE.replace("OPEN_STORAGE", plain_storage("listen = listen, log = 'log'"))
    body = textwrap.dedent(prelude) + textwrap.dedent(script)
    return ["tarantool", "-e", f"local ok, err = xpcall(function() {body}\nend, debug.traceback) " + END]


# Without os.exit the process would keep serving.
END = "if not ok then io.stderr:write(tostring(err)) os.exit(1) end if not SERVES then os.exit(0) end"


def floor_environment():
    return {**environment(), "LUA_CPATH": f"{ROOT}/build/floor/?.so;;"}


def run(script, folder, timeout_s=60):
    done = subprocess.run(
        command(script), cwd=folder, env=floor_environment(), capture_output=True, text=True, timeout=timeout_s
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture
def server(tmp_path):
    """Returns a function that starts a server process on a port; the processes are killed after the test."""
    processes = []

    def start(port):
        folder = tmp_path / f"server{len(processes)}"
        folder.mkdir()
        script = f"serve('127.0.0.1:{port}') io.open('ready', 'w'):close() SERVES = true"
        process = subprocess.Popen(command(script), cwd=folder, env=floor_environment())
        processes.append(process)
        wait_until((folder / "ready").exists, "the server to listen")
        return process

    yield start
    for process in processes:
        process.kill()
        process.wait()


def test_endpoints_respond_the_same_from_lua_and_over_iproto(tmp_path):
    port = ports.take()
    run(
        f"""
        serve({port})
        expect(call('picodata.peer.procedure', 1, 'x'), {{1, 'x'}})
        local ok, err = pcall(call, 'picodata.peer.join')
        expect({{ok, err.code, err.message}}, {{false, {WRONG_BUCKET}, 'bucket 7 moved (hint: ask again)'}})
        local conn = require('net.box').connect('pico_service:s3cret@127.0.0.1:{port}')
        expect(conn:call('picodata.peer.procedure', {{1, 'x'}}), {{1, 'x'}})
        ok, err = pcall(conn.call, conn, 'picodata.peer.join')
        expect({{ok, err.code, err.message}}, {{false, {WRONG_BUCKET}, 'bucket 7 moved (hint: ask again)'}})
        """,
        tmp_path,
    )


def test_a_panic_becomes_an_error_and_the_process_survives(tmp_path):
    run(
        f"""
        local ok, err = pcall(call, 'floor.panic')
        expect({{ok, err.code}}, {{false, {INTERNAL}}})
        expect(call('picodata.peer.procedure', 1), {{1}})
        """,
        tmp_path,
    )


@pytest.mark.parametrize("part", ["spaces", "transactions", "fibers", "waits", "inbox"])
def test_the_tarantool_api_wrappers_pass_their_self_checks(part, tmp_path):
    run(f"serve({ports.take()}) call('floor.{part}')", tmp_path)


@pytest.mark.parametrize("part", ["run", "tx", "crowd", "shut_down"])
def test_the_thread_bridge_passes_its_self_checks(part, tmp_path):
    run(f"serve({ports.take()}) call('floor.bridge_{part}')", tmp_path)


def test_peer_calls_work_before_box_cfg(tmp_path):
    address = f"127.0.0.1:{ports.take()}"
    run(
        f"""
        local at = '{address}'
        expect(fate('floor.call', at, 'echo', 1, 1000), {{'NotSent', {UNREACHABLE}}})
        call('floor.serve', at)
        while call('floor.call', at, 'echo', 1, 1000)[1] == 'NotSent' do fiber.sleep(0.01) end
        expect(call('floor.call', at, 'echo', {{1, 'x'}}, 60000), {{'Ok', 0, {{{{1, 'x'}}}}}})
        expect(fate('floor.call', at, 'other', 1, 60000), {{'Answered', {FOREIGN}}})
        expect(fate('floor.call', at, 'panic', 1, 60000), {{'Answered', {INTERNAL}}})
        expect(fate('floor.call', at, 'slow', 1, 20), {{'Sent', {TIMEOUT}}})
        expect(fate('floor.call', at, 'echo', 1, 60000), {{'Ok', 0}})
        call('floor.stop')
        serve(at)
        while call('floor.call', at, 'picodata.peer.procedure', 1, 5000)[1] == 'NotSent' do fiber.sleep(0.01) end
        """,
        tmp_path,
    )


def test_the_discovery_server_requires_the_cluster_secret(tmp_path):
    port = ports.take()
    run(
        f"""
        call('floor.serve', '127.0.0.1:{port}')
        for _, who in pairs({{'pico_service:wrong', 'guest:', 'admin:s3cret'}}) do
            local conn = require('net.box').connect(who .. '@127.0.0.1:{port}', {{wait_connected = true}})
            expect(conn:is_connected(), false)
        end
        local raw = require('socket').tcp_connect('127.0.0.1', {port})
        raw:read(128)
        raw:write(('\\xff'):rep(1000))
        raw:readable(5)
        expect(raw:sysread(10) or '', '')
        expect(call('floor.call', '127.0.0.1:{port}', 'echo', 1, 60000), {{'Ok', 0, {{1}}}})
        """,
        tmp_path,
    )


def test_operations_of_one_event_loop_turn_are_sent_as_one_batch(tmp_path):
    address = f"127.0.0.1:{ports.take()}"
    run(
        f"""
        local at = '{address}'
        serve(at)
        expect(fate('floor.operate', at, '', {{0}}, 60000), {{'Ok', 0}})
        local before, left = call('floor.batches')[1], 500
        for number = 1, left do
            fiber.create(function()
                expect(call('floor.operate', at, '', {{number}}, 60000), {{'Ok', 0, {{number}}}})
                left = left - 1
            end)
        end
        while left > 0 do fiber.sleep(0.001) end
        expect(call('floor.batches')[1] - before, 1)
        expect(fate('floor.send', at, 'picodata.peer.procedure', 1, 0), {{'Ok', 0}})
        """,
        tmp_path,
    )


@pytest.mark.parametrize("is_old", ["false", "true"], ids=["in parts", "whole"])
def test_a_large_request_and_its_response_are_delivered(is_old, tmp_path):
    address = f"127.0.0.1:{ports.take()}"
    run(
        f"""
        local at = '{address}'
        serve(at, {is_old})
        local big = ('x'):rep(20e6)
        for _, how in pairs({{'call', 'operate'}}) do
            local answer = call('floor.' .. how, at, 'picodata.peer.procedure', big, 30000)
            local back = type(answer[3]) == 'table' and answer[3][1] or answer[3]
            expect({{answer[1], #back}}, {{'Ok', #big}})
        end
        """,
        tmp_path,
    )


def test_an_oversized_request_fails_without_affecting_others(tmp_path):
    """Regression: a fiber whose send was refused woke itself, and the event loop spun forever."""
    address = f"127.0.0.1:{ports.take()}"
    run(
        f"""
        local at = '{address}'
        serve(at, true)
        -- Connected first: copying the large text may take longer than a connection has to come about.
        expect(fate('floor.operate', at, '', {{1}}, 60000), {{'Ok', 0}})
        local big, left = ('x'):rep(135e6), 50
        for number = 1, left do
            fiber.create(function()
                expect(call('floor.operate', at, '', {{number}}, 60000), {{'Ok', 0, {{number}}}})
                left = left - 1
            end)
        end
        expect(fate('floor.operate', at, '', big, 60000), {{'NotSent', {LIMIT}}})
        expect(fate('floor.call', at, 'picodata.peer.procedure', big, 60000), {{'NotSent', {LIMIT}}})
        while left > 0 do fiber.sleep(0.001) end
        expect(fate('floor.operate', at, '', {{1}}, 60000), {{'Ok', 0}})
        """,
        tmp_path,
    )


def test_a_write_whose_response_is_lost_is_reported_as_sent(tmp_path, server):
    port = ports.take()
    first = server(port)
    script = f"""
        local ffi, at = require('ffi'), '127.0.0.1:{port}'
        ffi.cdef('int kill(int pid, int signal);')
        expect(fate('floor.operate', at, '', {{1}}, 60000), {{'Ok', 0}})
        ffi.C.kill({first.pid}, {signal.SIGSTOP.value})
        expect(fate('floor.operate', at, '', {{1}}, 50), {{'Sent', {TIMEOUT}}})
        expect(fate('floor.call', at, 'picodata.peer.procedure', 1, 50), {{'Sent', {TIMEOUT}}})
        local fates, left = {{}}, 100
        for number = 1, left do
            fiber.create(function()
                local answer = fate('floor.operate', at, '', {{number}}, 30000)
                fates[answer[1] .. answer[2]] = (fates[answer[1] .. answer[2]] or 0) + 1
                left = left - 1
            end)
        end
        fiber.sleep(0.05)
        ffi.C.kill({first.pid}, {signal.SIGKILL.value})
        while left > 0 do fiber.sleep(0.001) end
        expect(fates, {{Sent{UNREACHABLE} = 100}})
        while call('floor.events')[2] == 0 do fiber.sleep(0.001) end
        expect(fate('floor.call', at, 'picodata.peer.procedure', 1, 5000), {{'NotSent', {UNREACHABLE}}})
        io.open('lost', 'w'):close()
        while call('floor.call', at, 'picodata.peer.procedure', 1, 5000)[1] ~= 'Ok' do fiber.sleep(0.01) end
        expect(call('floor.events')[1], 2)
    """
    client = subprocess.Popen(command(script), cwd=tmp_path, env=floor_environment(), stderr=subprocess.PIPE, text=True)
    try:
        wait_until(lambda: (tmp_path / "lost").exists() or client.poll() is not None, "the client to lose its server")
        if client.poll() is None:
            server(port)
        _, stderr = client.communicate(timeout=60)
    finally:
        client.kill()
    assert client.returncode == 0, stderr
    assert not os.path.exists(tmp_path / "core")
