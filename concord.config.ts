// The config of the node that `npm start` runs. docs/config.md describes every option; most values here are
// the defaults.
//
// `concord config validate` checks this file, `concord config print` shows the effective config, and
// `concord config explain storage.fsync` shows where one value comes from.

import { defineConfig } from 'concord-kv'

export default defineConfig({
  // The name of this node. It is stored in the data directory, and cannot change afterwards.
  node: { id: process.env['CONCORD_NODE_ID'] ?? 'n1' },

  // The data directory, relative to this file. `storage: 'memory'` writes nothing to disk.
  //   fsync 'always'     an acknowledged write survives a power loss
  //   fsync 'interval'   it survives a crash of the process; a power loss can lose the last `intervalMs`
  //   fsync 'never'      the same, but the operating system decides when data reaches the disk
  // For processes without disks (docs/postgres.md): storage: { postgres: { url: process.env.DATABASE_URL } }
  storage: { dir: './data', fsync: 'always' },

  // The default consistency of reads: 'leader' and 'strong' are linearizable, 'eventual' may be stale.
  reads: { consistency: 'leader' },

  // The default deadline of a call.
  timeoutMs: 5000,

  // The largest value, in bytes, and the most operations in one call.
  limits: { valueBytes: 1024 * 1024, batch: 500 },

  // 'text', 'json', or 'auto': text on a terminal, JSON elsewhere. `level` defaults to 'warn' in an
  // application, and to 'info' with `concord start`.
  log: { format: 'auto' },

  // How long close() waits for pending calls.
  shutdownMs: 10_000,

  // The built-in plugins, all off by default. Turn one on with `true` or with its options, or for one
  // run with a variable: CONCORD_PLUGINS_HTTP=true npm start
  plugins: {
    // The HTTP API, for other languages and browsers: { port: 4000 }. Needs the package fastify.
    // http: true,
    // A web page for the cluster and its keys, at /console. Turns on http and event-stream.
    // console: true,
    // Every call needs a token. `concord token create --bootstrap` creates the first one.
    // With `false`, this node serves without tokens even if the rest of its cluster requires them.
    auth: false,
    // db.watch(): committed changes, in order. db.history(), db.revert(): `keep` protects versions from other traffic.
    // 'event-stream': { keep: { prefixes: ['flags/'], versions: 20 } },
    // db.lock(), db.elect(), db.schedule(), db.limit(), db.register(): locks, elections, jobs, rate limits, services.
    coordination: false,
    // db.cache(): a cache with tags, which evicts to stay within { maxBytes }.
    cache: false,
    // db.query(): find keys by their values, with indexes.
    query: false,
    // Stores large values compressed: { algorithm: 'zstd', threshold: 1024 }.
    compression: false,
    // Backups to a directory or to S3: { schedule: '0 3 * * *', dir: '/mnt/backups' }.
    backup: false,
    // Moves the votes of a cluster to instances that run, through deploys and failures. Needs `backup`.
    autopilot: false,
    // Records who did what, in files that reveal tampering: { maxBytes: 1_000_000_000 }.
    'audit-log': false,
    // Metrics at /metrics: { port: 9568 }.
    prometheus: false,
    // OpenTelemetry traces. Needs the packages listed in docs/tracing.md.
    otel: false,
  },

  // Other plugins are listed in `use`, as an imported definition or a package name, and turned on as above:
  //   use: [acme, 'concord-plugin-other'],

  // The section of the current mode (`--env production`, or NODE_ENV) is merged over the options above.
  // CONCORD_* variables override both: CONCORD_LOG_LEVEL=debug.
  env: {
    production: { log: { format: 'json' } },
    test: { storage: 'memory' },
  },
})
