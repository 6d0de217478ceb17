// The files into which the build combines the sources (bundle-package.ts). A process loads a chunk as a whole or not at
// all, so each is a part of Concord that some processes do without.

export interface Chunk {
  /** Path below dist/, without the extension. It is what a stack trace shows. */
  readonly file: string
  /** Sources, or folders with a final slash. The chunk has these and all that they import, unless an earlier chunk has it. */
  readonly roots: readonly string[]
}

const named = (name: string, ...roots: string[]): Chunk => ({ file: `chunks/${name}`, roots })

/** For a module that finds other files, or recognizes its own stack frames, by `import.meta.url`. */
const inPlace = (source: string): Chunk => ({ file: source.replace(/\.ts$/, ''), roots: [source] })

/** Lowest first. What is in none of them, such as plugins and commands, esbuild splits by the entries that need it. */
export const CHUNKS: readonly Chunk[] = [
  // The audit log's thread needs this helper, and no other.
  named('ages', 'engine/helpers/ages.ts'),
  named(
    'base',
    'core/base/',
    'engine/helpers/',
    'engine/private-interfaces/',
    'core/hooks/only-records.ts',
    'core/credentials.ts',
    'core/errors.ts',
    'core/codec/tagged-json.ts',
    // Small, and needed by commands that load nothing else of the chunks that would get them.
    'runtime/system/env-file.ts',
    'runtime/system/without-warnings.ts',
    'runtime/config/validate/modes.ts',
  ),
  inPlace('runtime/system/system-ports.ts'),
  named('definitions', 'engine/plugin-host/definition.ts'),
  named('machine', 'core/machine/index.ts'),
  named(
    'store',
    'engine/plugin.ts',
    'engine/calls/store/store-methods.ts',
    'engine/plugin-host/client-methods.ts',
  ),
  // A command that is given `--data` or `--endpoint` connects without reading a config.
  named('connect', 'runtime/connect.ts', 'runtime/config/load/locate.ts', 'plugins/index.ts'),
  named('config-schema', 'runtime/config/validate/core-validators.ts'),
  named('config', 'runtime/config/index.ts'),
  named('entry', 'runtime/index.ts'),
  named(
    'calls',
    'runtime/protocol/',
    'runtime/waiting-calls/',
    'engine/plugin-host/operations/call-argument.ts',
    'engine/plugin-host/operations/operation-stream.ts',
    'engine/plugin-host/verbs/operation-verb.ts',
    'engine/calls/store/call-events.ts',
    'engine/calls/store/method-call.ts',
    'engine/calls/order/unapplied-writes.ts',
    'engine/calls/options/store-defaults.ts',
    'engine/calls/order/key-locks.ts',
  ),
  named('client', 'runtime/client/open-client.ts'),
  named('log', 'runtime/lifecycle/node-log.ts'),
  inPlace('runtime/config/packages/unmet.ts'),
  named('raft', 'core/raft/index.ts'),
  named('node', 'runtime/lifecycle/restart/'),
  // Commands look into a data directory without running a node.
  named('identity', 'runtime/storage/file/identity.ts', 'runtime/storage/file/layout.ts'),
  named('file-storage', 'runtime/lifecycle/node-files.ts', 'runtime/storage/file/check.ts'),
  named('shared', 'runtime/shared-node/open-shared.ts'),
  inPlace('runtime/thread/node-thread.ts'),
  named('thread', 'runtime/thread/open-on-thread.ts'),
  inPlace('runtime/testing/conformance/left-behind.ts'),
  named('audit-files', 'plugins/audit-log/writer/writer-handler.ts'),
  inPlace('plugins/audit-log/writer/writer-port.ts'),
  named('adapters', 'runtime/adapters/arguments.ts', 'runtime/adapters/listing.ts'),
  named(
    'adapter-items',
    'runtime/adapters/cached-items.ts',
    'runtime/adapters/counters.ts',
    'runtime/adapters/sessions.ts',
  ),
  named(
    'cli',
    'runtime/cli/cli.ts',
    'runtime/cli/npm.ts',
    'runtime/cli/config-code.ts',
    'runtime/cli/missing-values.ts',
  ),
  named('cli-connection', 'runtime/cli/commands/keys.ts'),
  named('windows-command', 'runtime/cli/child/windows-command.ts'),
  inPlace('runtime/cli/child/guarded.ts'),
]

/** The entry of each thread, by the module that starts it. That module must be `inPlace`. */
export const THREAD_ENTRIES: Readonly<Record<string, string>> = {
  'runtime/thread/node-thread.ts': 'runtime/thread/worker.ts',
  'plugins/audit-log/writer/writer-port.ts': 'plugins/audit-log/writer/writer-thread.ts',
}

/** The entries that package.json does not name: threads and processes that Concord starts, and what the tests load. */
export const INNER_ENTRIES: readonly string[] = [
  ...Object.values(THREAD_ENTRIES),
  'runtime/cli/commands/dev-node.ts',
  'runtime/cli/child/windows-guard.ts',
  'runtime/config/validate/core-validators.ts',
]

/**
 * What `open()` and `connect()` import on demand, whatever plugins are on. Bundlers get an entry that imports them at once:
 * Rollup moves the code that they share with an application into its entry, so each would wait for the other if that entry
 * awaits `open()` at its top level.
 */
export const ON_DEMAND: readonly string[] = [
  'runtime/lifecycle/restart/restarting-handle.ts',
  'runtime/lifecycle/node-files.ts',
  'runtime/shared-node/open-shared.ts',
  'runtime/thread/open-on-thread.ts',
  'runtime/client/open-client.ts',
  'runtime/lifecycle/node-log.ts',
  'plugins/cache/methods.ts',
  'plugins/coordination/methods.ts',
  'plugins/event-stream/client-methods.ts',
]
