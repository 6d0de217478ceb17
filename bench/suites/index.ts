/** The suites by name, in the order in which they run. */
import type { Suite } from '../suite.ts'

export const SUITES: Readonly<Record<string, () => Promise<Suite>>> = {
  floor: async () => (await import('./floor.ts')).floorSuite,
  ops: async () => (await import('./ops.ts')).opsSuite,
  contention: async () => (await import('./contention.ts')).contentionSuite,
  peers: async () => (await import('./peers.ts')).peersSuite,
  busy: async () => (await import('./busy.ts')).busySuite,
  client: async () => (await import('./client.ts')).clientSuite,
  query: async () => (await import('./query.ts')).querySuite,
  indexes: async () => (await import('./indexes.ts')).indexesSuite,
  events: async () => (await import('./events.ts')).eventsSuite,
  coordination: async () => (await import('./coordination.ts')).coordinationSuite,
  recovery: async () => (await import('./recovery.ts')).recoverySuite,
  sizing: async () => (await import('./sizing.ts')).sizingSuite,
  backup: async () => (await import('./backup.ts')).backupSuite,
  hooks: async () => (await import('./hooks.ts')).hooksSuite,
  compression: async () => (await import('./compression.ts')).compressionSuite,
  plugins: async () => (await import('./plugins.ts')).pluginsSuite,
  auth: async () => (await import('./auth.ts')).authSuite,
  http: async () => (await import('./http.ts')).httpSuite,
}

/** The suites that run for the given names, each once: `peers` includes the other comparisons with Redis. */
export const withImplied = (names: readonly string[]): string[] => [
  ...new Set(names.flatMap((name) => (name === 'peers' ? [name, 'busy', 'client'] : [name]))),
]
