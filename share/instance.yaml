# The options of one picodata instance, for `picodata run FILE`. docs/options.md describes them all.
#
# With systemd, copy this file to /etc/picodata/i1.yaml, edit the copy, and run `systemctl enable --now picodata@i1`.
# The copy holds passwords: only root and the user of the service may be able to read it.

# Unique in the cluster. It cannot be changed later.
name: i1
# An instance only joins a cluster of this name. It cannot be changed later.
#cluster: demo
# The default is a folder with the instance's name in the working directory; with systemd, that is /var/lib/picodata.
#data_dir: /var/lib/picodata/i1

# An address other than loopback requires admin_password and cluster_secret.
listen: 127.0.0.1:3301
# The address that other instances connect to; required if the instance listens on 0.0.0.0.
#advertise: db1:3301
# Where to look for the cluster. Without peers, the instance founds a cluster of its own.
#peers: [db1:3301, db2:3301, db3:3301]
# Encrypts IPROTO and the traffic between instances, which are otherwise plain text. It also gives http and pg their
# certificate and key. `picodata certs create` makes the files; see docs/tls.md.
#tls: {certificate: /etc/picodata/i1.crt, key: /etc/picodata/i1.key, ca: /etc/picodata/ca.crt}

# Metrics and health checks. An address other than loopback requires certificate and key, or `tls: false`.
#http: {listen: '127.0.0.1:8081'}
# The port for psql, drivers and other PostgreSQL clients. Away from loopback it needs certificate and key.
#pg: {listen: '127.0.0.1:4327'}

# The user admin cannot log in until this is set.
#admin_password: ''
# Instances authenticate each other with this. It is the same for all of them; `picodata rotate-secret` changes it.
#cluster_secret: ''
# Both can come from files instead. With a file, the secret can be rotated without a restart.
#admin_password_file: /etc/picodata/admin_password
#cluster_secret_file: /etc/picodata/cluster_secret

# The number of copies of each row. Give all of the first instances the same value.
#replication_factor: 1
# Copies of a row are placed in different failure domains.
#failure_domain: {zone: a}

# Memory for tables and the Raft log.
#memtx_memory: 1G
# Disk space for sorts and aggregates that do not fit in memory; with 0, they fail instead.
#sql_spill_max: 10G
# With fsync, each write is forced to the disk before it is acknowledged.
#wal_mode: write

# The default is standard error, which systemd sends to its journal.
#log: /var/log/picodata/i1.log
#log_level: info
#log_format: plain
# Log-ins, refusals and changes, as JSON lines. There is no audit log by default.
#audit: /var/log/picodata/i1.audit
