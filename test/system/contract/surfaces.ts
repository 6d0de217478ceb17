/**
 * The surfaces on which the contract of the store must hold. A further kind of store is one more entry in `SURFACES`.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Concord, type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { until } from '../../support/until.ts'
import { mutating } from './mutating.ts'
import { plainHttpStore } from './plain-http.ts'
import { TIMEOUT_BY_CLOCK } from '../../support/deadlines.ts'

export interface Surface {
  readonly name: string
  /** `json`: only the calls of plain-http.ts, and bytes are always a `Uint8Array`. */
  readonly api: 'full' | 'json'
  /** Starts a store with this config. `end` registers what has to be closed afterwards. */
  start(config: Config, dir: string, end: (close: () => Promise<unknown>) => void): Promise<Started>
}

export interface Started {
  /** The store under test. Its calls have the token of an admin. */
  readonly db: Store
  /** A store on the same data, for preparing a test: large values need not pass through the surface twice. */
  readonly direct: Store
}

/** A surface of a node in this process. */
const ofNode =
  (reach: (node: Concord, at: { dir: string; token: string }) => Store | Promise<Store>): Surface['start'] =>
  async (config, dir, end) => {
    const node = await open({ ...config, storage: { dir, fsync: 'never' } })
    end(() => node.close())
    const { token } = await node.plugin('auth').bootstrap()
    const db = await reach(node, { dir, token })
    if ('close' in db) end(() => (db as Concord).close())
    return { db, direct: node.with({ token }) }
  }

/** The owner calls its node directly, and reads streams through the socket. In other processes a handle is a client. */
const afterTakeover: Surface['start'] = async (config, dir, end) => {
  const shared: Config = { ...config, storage: { dir, fsync: 'never' } }
  const first = await open(shared)
  end(() => first.close())
  const { token } = await first.plugin('auth').bootstrap()
  const handle = await openParty(shared)
  end(() => handle.close())
  const db = handle.with({ token })
  await first.close()
  await handle.ready()
  return { db, direct: db }
}

/** Starting the HTTP server takes longer than most of the tests. */
const withoutHttp =
  (start: Surface['start']): Surface['start'] =>
  (config, ...rest) =>
    start({ ...config, plugins: { ...config.plugins, http: false } }, ...rest)

const urlOf = (node: Concord): string => node.plugin('http').url!

export const SURFACES: readonly Surface[] = [
  { name: 'open()', api: 'full', start: withoutHttp(ofNode((node, { token }) => node.with({ token }))) },
  { name: 'open() with shared, after a takeover', api: 'full', start: withoutHttp(afterTakeover) },
  {
    name: 'connect() by socket',
    api: 'full',
    start: withoutHttp(ofNode((_, { dir, token }) => connect(dir, { token, ...TIMEOUT_BY_CLOCK }))),
  },
  {
    name: 'connect() by HTTP',
    api: 'full',
    start: ofNode((node, { token }) => connect(urlOf(node), { token, ...TIMEOUT_BY_CLOCK })),
  },
  {
    name: 'plain HTTP',
    api: 'json',
    start: ofNode((node, { token }) => plainHttpStore(urlOf(node), { token })),
  },
]

/** Those of `npm test`. */
export const MAIN_SURFACES = SURFACES.filter(({ name }) => ['open()', 'connect() by socket'].includes(name))

/** Not among `SURFACES`: the plugin that observes the node cannot be passed to its thread. */
export const ON_THREAD: Surface = {
  name: 'open() with thread',
  api: 'full',
  async start(config, _dir, end) {
    const token = `sk_concord_${'t'.repeat(32)}`
    const plugins = { ...config.plugins, observer: undefined, http: false, auth: { bootstrapToken: token } }
    const handle = await open({ ...config, use: [], plugins, storage: 'memory', thread: true })
    end(() => handle.close())
    const db = handle.with({ token })
    await until('the token exists', () => db.status().catch(() => undefined))
    return { db, direct: db }
  },
}

/** What the node has seen, whatever the surface. */
export interface Observed {
  /** The options with which calls were authorized. */
  readonly options: Readonly<Record<string, unknown>>[]
  /** The stored size of the last value of each key. */
  readonly storedBytes: Map<string, number>
}

export interface Subject extends Started, Observed {
  /** Whether the example plugin `encryption` is on for all keys. */
  readonly isEncrypted: boolean
}

/** Declares the call option `label`, as a third party's plugin would. */
const observer = ({ options, storedBytes }: Observed) =>
  definePlugin({
    name: 'observer',
    version: '1.0.0',
    apiVersion: 1,
    callOptions: ['label'],
    setup({ hooks }) {
      hooks.authorize.tap((request) => {
        // A timer repeats the check of every open stream, also of those that other calls have opened.
        if (request.isRecheck !== true) options.push({ ...request.options })
      })
      hooks.applied.tap(({ changes }) => {
        for (const { key, valueBytes } of changes) storedBytes.set(key, valueBytes)
      })
    },
  })

/**
 * Declares tests once for each surface. The tests of a surface share one store, so each uses keys of its own. Every
 * argument is changed after its call, and every result after it has arrived: see mutating.ts.
 *
 * @param declare gets the subject as an object that is filled before the first test runs.
 */
export function onEverySurface(
  config: Config,
  declare: (subject: Subject, surface: Surface) => void,
  surfaces = SURFACES,
): void {
  for (const surface of surfaces) {
    describe(surface.name, () => {
      const observed: Observed = { options: [], storedBytes: new Map() }
      const subject = { ...observed, isEncrypted: 'encryption' in (config.plugins ?? {}) } as Subject
      const endings: (() => Promise<unknown>)[] = []
      before(async () => {
        const dir = await mkdtemp(join(tmpdir(), 'concord-test-'))
        endings.push(() => rm(dir, { recursive: true, force: true }))
        const plugins = {
          auth: true,
          cache: true,
          compression: true,
          coordination: true,
          query: true,
          'event-stream': true,
          http: { port: 0 },
        }
        const whole = {
          log: { level: 'silent' },
          // A call that loses its own timeout outlasts the test.
          timeoutMs: 3_600_000,
          ...config,
          use: [observer(observed), ...(config.use ?? [])],
          plugins: { ...plugins, observer: true, ...config.plugins },
        } as Config
        const { db, direct } = await surface.start(whole, dir, (close) => endings.push(close))
        // Nothing but JSON passes plain HTTP, whose client belongs to the tests.
        Object.assign(subject, { db: surface.api === 'json' ? db : mutating(db), direct: mutating(direct) })
      })
      after(async () => {
        for (const end of endings.reverse()) await end()
      })
      declare(subject, surface)
    })
  }
}
