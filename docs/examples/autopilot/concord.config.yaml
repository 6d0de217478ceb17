# The environment has the rest: CONCORD_CLUSTER_DISCOVERY_DNS, CONCORD_CLUSTER_SECRET, and the place of the backups.

storage: { dir: /var/lib/app/data }

# Without this section the variables have no effect, and each instance is a store of its own.
cluster: { name: app }

# Why an instance waits, and each change of the members.
log: { level: info }

plugins:
  autopilot: true
  coordination: true
  # If all instances are lost at once, the next ones start from the newest backup.
  # It keeps those of one day: the default of keepDays would keep 8,640.
  backup: { schedule: '*/5 * * * *', keepCount: 288, keepDays: 0 }
