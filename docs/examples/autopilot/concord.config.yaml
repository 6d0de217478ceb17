# The environment has the rest: CONCORD_CLUSTER_DISCOVERY_DNS, CONCORD_CLUSTER_SECRET, and the backup destination.

storage: { dir: /var/lib/app/data }

# Without this section the variables have no effect, and each instance is a store of its own.
cluster: { name: app }

# The store's share of a container of 1 GiB: 256 MiB of data, and at most 128 MiB of log. The application needs the rest.
limits: { memoryBytes: 268435456 }
snapshot: { logBytes: 16777216 }

# Why an instance waits, and each change of the members.
log: { level: info }

plugins:
  autopilot: true
  coordination: true
  prometheus: { host: '::', port: 9568 } # all addresses, also on a machine without IPv6
  # If all instances are lost at once, the next ones start from the newest backup.
  # Hourly backups stay for two weeks, in 336 files, so that a mistake can be undone when it is noticed late.
  # afterChangeMs cuts the loss to seconds. Any change, even a heartbeat, uploads the whole store: about 40 GB a day for
  # 10 MB of sessions. A versioned bucket keeps all those files until a lifecycle rule expires them.
  backup: { afterChangeMs: 5000, schedule: '0 * * * *', keepDays: 14 }
