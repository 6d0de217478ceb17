/** The suites by name, in the order in which they run. */
import type { Suite } from '../suite.ts'

interface ListedSuite {
  /** One line for `--help`. */
  readonly about: string
  /** For a suite whose results differ much between processes; default 1. */
  readonly leastProcesses?: number
  load(): Promise<Suite>
}

export const SUITES: Readonly<Record<string, ListedSuite>> = {
  floor: {
    about: 'append and fdatasync, and a Map: the limit for every store',
    load: async () => (await import('./floor.ts')).floorSuite,
  },
  ops: { about: 'put, get and the other calls', load: async () => (await import('./ops.ts')).opsSuite },
  contention: {
    about: 'transactions on few keys',
    load: async () => (await import('./contention.ts')).contentionSuite,
  },
  peers: {
    about: 'beside lmdb, classic-level, node:sqlite, Redis and etcd; also runs busy and client',
    load: async () => (await import('./peers.ts')).peersSuite,
  },
  busy: {
    about: 'the latency of a put in a busy application, beside Redis',
    load: async () => (await import('./busy.ts')).busySuite,
  },
  neighbours: {
    about: 'the latency of a put beside operations on other keys, on three members',
    load: async () => (await import('./neighbours.ts')).neighboursSuite,
  },
  client: { about: 'connect() beside ioredis', load: async () => (await import('./client.ts')).clientSuite },
  single: {
    about: 'one call at a time, a start with 1,000,000 keys, and idling, beside Redis; builds dist/',
    load: async () => (await import('./single.ts')).singleSuite,
  },
  overhead: {
    about:
      'an idle member and one put, beside the floor of a cluster; a get with the plugins of production; builds dist/',
    load: async () => (await import('./overhead.ts')).overheadSuite,
  },
  setups: {
    about: 'puts in one process, by socket, in a cluster and on PostgreSQL, in turns',
    load: async () => (await import('./setups.ts')).setupsSuite,
  },
  scenarios: {
    about: "sessions, flags, a cache, rate limits and locks, beside Redis; a plugin's empty operation",
    load: async () => (await import('./scenarios.ts')).scenariosSuite,
  },
  growth: {
    about: 'by keys (to 10,000,000) and members (to 5); also runs mirrors',
    load: async () => (await import('./growth.ts')).growthSuite,
  },
  overwrites: {
    about: 'CPU time and bytes written for an overwrite, with 100,000 and 1,000,000 keys',
    load: async () => (await import('./overwrites.ts')).overwritesSuite,
  },
  mirrors: {
    about: 'a write to up to 200 mirrors, beside PUBLISH of Redis',
    load: async () => (await import('./mirrors.ts')).mirrorsSuite,
  },
  messages: {
    about: 'publish and subscribe, beside PUBLISH of Redis; builds dist/',
    load: async () => (await import('./messages.ts')).messagesSuite,
  },
  sockets: {
    about: 'Socket.IO: 5,000 clients of two servers reconnect, beside the adapter in memory; builds dist/',
    load: async () => (await import('./sockets.ts')).socketsSuite,
  },
  cache: {
    about:
      'the plugin cache beside Redis and an exact LRU; what it writes to the disk and to PostgreSQL; builds dist/',
    load: async () => (await import('./cache.ts')).cacheSuite,
  },
  requests: {
    about: 'an Express request with a session, a rate limit and a cached page, beside Redis; builds dist/',
    load: async () => (await import('./requests.ts')).requestsSuite,
  },
  query: { about: 'pages by prefix and by index', load: async () => (await import('./query.ts')).querySuite },
  indexes: {
    about: 'what indexes cost a put',
    load: async () => (await import('./indexes.ts')).indexesSuite,
  },
  features: {
    about: 'history, pages, queries, the command, a restore and more, each beside a floor; builds dist/',
    load: async () => (await import('./features.ts')).featuresSuite,
  },
  events: { about: 'watches', load: async () => (await import('./events.ts')).eventsSuite },
  coordination: {
    about: 'what locks, limits and mirrors cost',
    load: async () => (await import('./coordination.ts')).coordinationSuite,
  },
  postgres: {
    about: 'storage.postgres beside plain pg; what 100 processes cost the server; the size of the tables',
    load: async () => (await import('./postgres.ts')).postgresSuite,
  },
  recovery: {
    about: '1,000,000 keys: snapshots, restart, memory',
    load: async () => (await import('./recovery.ts')).recoverySuite,
  },
  sizing: {
    about: 'memory, disk and network by keys and size of values',
    load: async () => (await import('./sizing.ts')).sizingSuite,
  },
  backup: {
    about: 'backup and restore of 1,000,000 keys',
    load: async () => (await import('./backup.ts')).backupSuite,
  },
  hooks: { about: 'what hooks cost', load: async () => (await import('./hooks.ts')).hooksSuite },
  compression: {
    about: 'size and time by algorithm',
    load: async () => (await import('./compression.ts')).compressionSuite,
  },
  plugins: {
    about: 'what prometheus, otel and audit-log cost',
    load: async () => (await import('./plugins.ts')).pluginsSuite,
  },
  auth: { about: 'what tokens cost', load: async () => (await import('./auth.ts')).authSuite },
  http: {
    about: 'the HTTP API beside fastify and node:http',
    leastProcesses: 3,
    load: async () => (await import('./http.ts')).httpSuite,
  },
  start: {
    about: 'a process that opens a store, beside an empty one; builds dist/',
    load: async () => (await import('./start.ts')).startSuite,
  },
}

const IMPLIED: Readonly<Record<string, readonly string[]>> = {
  peers: ['busy', 'client'],
  growth: ['mirrors'],
}

/** The suites that run for the given names, each once. */
export const withImplied = (names: readonly string[]): string[] => [
  ...new Set(names.flatMap((name) => [name, ...(IMPLIED[name] ?? [])])),
]
