-- For Debian's luarocks: builds the module with cargo, then installs it with the Lua files and the command `picodata`.
-- `luarocks make` uses the checkout. `make rockspec` writes a copy for `luarocks install`, whose source is a git URL.
rockspec_format = '3.0'
package = 'picodata'
version = '0.6.0-1'
source = {url = 'file://.'}
description = {
    summary = 'A distributed SQL database built from stock Tarantool instances',
    license = 'BSD-2-Clause',
}
dependencies = {'lua == 5.1'}
-- The command must run in Tarantool, not in the Lua interpreter that a luarocks wrapper would start.
deploy = {wrap_bin_scripts = false}
build = {
    type = 'make',
    build_target = 'build',
    install_target = 'install-module',
    -- A temporary clone must not leave gigabytes in the user's cache.
    build_variables = {DEFAULT_TARGET_DIR = 'target'},
    install_variables = {BINDIR = '$(BINDIR)', LUADIR = '$(LUADIR)', LIBDIR = '$(LIBDIR)'},
    copy_directories = {'docs'},
}
