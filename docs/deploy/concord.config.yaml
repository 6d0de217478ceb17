# A node in a container or under systemd. The environment has the settings that differ between nodes, and the secrets:
# CONCORD_NODE_ID, CONCORD_CLUSTER_MEMBERS, CONCORD_CLUSTER_SECRET. Every other option has a variable, too: docs/config.md.

storage: { dir: /var/lib/concord/data }

# `::` means all addresses, of IPv4 and of IPv6. It also works on a machine without IPv6.
cluster: { name: concord, listen: '[::]:4100' }

plugins:
  auth: true
  http: { host: '::', port: 4000 } # plain HTTP: set `tls`, or use a proxy with TLS, if others share the network
  prometheus: { host: '::', port: 9568 }
  backup: true # into /var/lib/concord/data/backups, unless `dir` or `s3` says otherwise
  event-stream: true
  query: true
