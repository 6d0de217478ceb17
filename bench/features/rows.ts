/**
 * Features that the other suites leave out. Each has a floor: a simpler way to do about the same work. The nodes run in
 * this process, so its CPU time includes both ends of a socket. `compare` also runs this code on the previous build.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { type Concord, type Config, connect, type Store } from '../../runtime/index.ts'
import { processMicros } from '../cpu.ts'
import { expect, type Work } from '../measure.ts'
import { COMMAND } from '../single/nodes.ts'
import { endedChildrenMicros } from '../single/usage.ts'
import { openStore } from '../stores.ts'
import { fill, type Records } from '../subject.ts'
import { type Turn, turnOf } from '../turns.ts'
import { type Profile, randomKeys, randomObjects, randomStrings } from '../values.ts'

export interface Row {
  /** What the floor does. */
  readonly against: string
  /** Opens and fills the stores, which are closed with the stack. Both turns make calls of the same size. */
  prepare(stack: AsyncDisposableStack): Promise<{ feature: Turn; floor: Turn }>
}

const TIMEOUT_MS = 120_000
const PREFIX = 'users/'
const PAGE = 20
const LINE_FEED = 10
/** So many profiles have about 100 kB as JSON. */
const PROFILES_IN_LARGE = 750

/** @param share of the full numbers of keys and calls. The names and the targets of the rows assume 1. */
export function featureRows(share = 1): Readonly<Record<string, Row>> {
  const sized = (count: number): number => Math.ceil(count * share)
  const keyCount = sized(50_000)

  /** A turn of so many calls. It counts the CPU time of this process, and of the commands that it runs. */
  const turn = (calls: number, callers: number, call: (number: number) => Promise<unknown>): Turn => {
    const caller = async (work: Work): Promise<void> => {
      for (let number = work.next(); number !== -1; number = work.next()) await call(number)
    }
    return turnOf({ callers, caller, cpuMicros: () => processMicros() + endedChildrenMicros() }, sized(calls))
  }

  const withUsers = async (stack: AsyncDisposableStack, plugins: Config['plugins'] = {}) => {
    const node = await openNode(stack, plugins)
    const keys = Array.from({ length: keyCount }, (_, at) => PREFIX + String(at).padStart(7, '0'))
    const users = randomObjects(2 ** Math.ceil(Math.log2(keyCount)))
    const records: Records = { keys, values: users, valueBytes: 120, kind: 'objects' }
    await fill(node.db, records)
    return { ...node, keys, users, records }
  }

  return {
    'history of a new key after 64 MB of changes': {
      against: 'the same after 1 MB',
      async prepare(stack) {
        const after = async (changes: number): Promise<Turn> => {
          const { db } = await openNode(stack, { 'event-stream': true })
          await fillWith(db, 'other/', sized(changes), randomStrings(1000))
          for (const value of [1, 2]) await db.put('new', value)
          return turn(10, 1, async () => {
            const values = (await db.history({ key: 'new' })).changes.map(({ value }) => value)
            expect(values.join() === '2,1', 'history', values)
          })
        }
        return { feature: await after(64_000), floor: await after(1000) }
      },
    },

    'first 20 of entries() by socket': {
      against: 'getMany of 20',
      async prepare(stack) {
        const { client, keys } = await withUsers(stack)
        const startOf = (number: number): number => (number * PAGE) % (keyCount - PAGE)
        return {
          feature: turn(150, 1, async (number) => {
            const start = startOf(number)
            let count = 0
            for await (const { key } of client.entries({ prefix: PREFIX, after: keys[start]! })) {
              expect(key === keys[start + ++count], 'entries', key)
              if (count === PAGE) break
            }
            expect(count === PAGE, 'entries', count)
          }),
          floor: turn(600, 1, async (number) => {
            const values = await client.getMany(keys.slice(startOf(number), startOf(number) + PAGE))
            expect(values.length === PAGE && !values.includes(undefined), 'getMany', values)
          }),
        }
      },
    },

    'query of one match by an index': {
      against: 'entries() of one key',
      async prepare(stack) {
        const { db, keys, users } = await withUsers(stack, { query: true })
        await db.indexes.create({ name: 'email', prefix: PREFIX, path: 'email' })
        const whereOf = (number: number) => ({ path: 'email', eq: users[number % keyCount]!.email })
        return {
          feature: turn(2000, 16, (number) => drain(db.query({ prefix: PREFIX, where: whereOf(number) }), 1)),
          floor: turn(4000, 16, (number) => drain(db.entries({ prefix: keys[number % keyCount]! }), 1)),
        }
      },
    },

    'concord get': {
      against: 'an empty process',
      async prepare(stack) {
        const { db, dir } = await openNode(stack)
        await db.put('key', 1)
        return {
          feature: turn(2, 1, () => runCommand(dir, ['get', 'key'], '1')),
          floor: turn(8, 1, () => runNode(['-e', '0'], '')),
        }
      },
    },

    'POST /query': {
      against: 'entries() as JSON',
      async prepare(stack) {
        const { db } = await withUsers(stack, { query: true, http: { host: '127.0.0.1', port: 0 } })
        const url = `${db.plugin('http').url}/api/v1/query?timeout_ms=${TIMEOUT_MS}`
        return {
          feature: turn(1, 1, async () => {
            const lines = await linesOfAnswer(url, { prefix: PREFIX })
            expect(lines === keyCount, 'POST /query', lines)
          }),
          floor: turn(1, 1, () => drain(db.entries({ prefix: PREFIX }), keyCount, JSON.stringify)),
        }
      },
    },

    'txn with a shared counter, by socket': {
      against: 'a counter each',
      async prepare(stack) {
        const { client } = await openNode(stack, { 'event-stream': true })
        const sales = (kind: string, counterOf: (number: number) => string): Turn => {
          const sold = new Map<string, number>()
          const sell = turn(400, 100, (number) => {
            const [seat, counter] = [`seats/${kind}/${number}`, counterOf(number)]
            sold.set(counter, (sold.get(counter) ?? 0) + 1)
            return client.txn(async (tx) => {
              if ((await tx.get(seat)) !== undefined) return
              tx.put(seat, 'sold')
              // The build that `compare` runs may lack `add`.
              if (typeof tx.add === 'function') tx.add(counter, 1)
              else await tx.increment(counter)
            })
          })
          return async () => {
            const figures = await sell()
            const counts = await client.getMany([...sold.keys()].slice(-PAGE))
            expect(counts.join() === [...sold.values()].slice(-PAGE).join(), 'counters', counts)
            return figures
          }
        }
        return { feature: sales('shared', () => 'sold'), floor: sales('own', (number) => `sold/${number}`) }
      },
    },

    'descending query with a limit': {
      against: 'ascending',
      async prepare(stack) {
        const { db } = await withUsers(stack, { query: true })
        const inOrder = (order: 'ascending' | 'descending'): Turn =>
          turn(600, 16, () => drain(db.query({ prefix: PREFIX, order, limit: PAGE }), PAGE))
        return { feature: inOrder('descending'), floor: inOrder('ascending') }
      },
    },

    'entries({ keysOnly }) by socket': {
      against: 'the same in the process',
      async prepare(stack) {
        const { db, client } = await withUsers(stack)
        const keysOf = (store: Store): Turn =>
          turn(2, 1, () => drain(store.entries({ prefix: PREFIX, keysOnly: true }), keyCount))
        return { feature: keysOf(client), floor: keysOf(db) }
      },
    },

    'concord list --count with values of 100 kB': {
      against: 'small values',
      async prepare(stack) {
        const { db, dir } = await openNode(stack)
        const count = sized(500)
        const counting = async (prefix: string, value: {}): Promise<Turn> => {
          await fillWith(db, prefix, count, [value])
          return turn(1, 1, () => runCommand(dir, ['list', prefix, '--count'], String(count)))
        }
        return {
          feature: await counting('large/', largeObject()),
          floor: await counting('small/', randomObjects(1)[0]!),
        }
      },
    },

    'restore of a backup': {
      against: 'putMany of its keys',
      async prepare(stack) {
        const { db } = await withUsers(stack, { backup: true })
        const { name } = await db.backup.create()
        const other = await withUsers(stack, { backup: true })
        return {
          feature: turn(1, 1, async () => {
            const { restored } = await db.backup.restore({ name })
            expect(restored === keyCount, 'restore', restored)
          }),
          floor: turn(1, 1, () => fill(other.db, other.records)),
        }
      },
    },

    'put of an object of 100 kB by socket': {
      against: 'a put of its JSON',
      async prepare(stack) {
        const { client } = await openNode(stack, { 'event-stream': true })
        const large = largeObject()
        const putting = (prefix: string, valueOf: () => {}): Turn =>
          turn(50, 4, async (number) => {
            const { revision } = await client.put(prefix + (number % 8), valueOf())
            expect(revision > 0, 'put', revision)
          })
        return {
          feature: putting('object/', () => large),
          floor: putting('text/', () => JSON.stringify(large)),
        }
      },
    },
  }
}

async function openNode(
  stack: AsyncDisposableStack,
  plugins: Config['plugins'] = {},
): Promise<{ db: Concord; client: Store; dir: string }> {
  const { db, dir } = stack.use(await openStore('fsync', { plugins, timeoutMs: TIMEOUT_MS }))
  return { db, dir, client: stack.use(await connect(dir, { timeoutMs: TIMEOUT_MS })) }
}

const largeObject = (): { profiles: Profile[] } => ({ profiles: randomObjects(PROFILES_IN_LARGE) })

/** Stores new keys, in batches that stay small enough for values of 100 kB. */
async function fillWith(db: Store, prefix: string, count: number, values: readonly {}[]): Promise<void> {
  const entries = randomKeys(count, prefix).map((key, at) => ({ key, value: values[at % values.length]! }))
  while (entries.length > 0) await db.putMany(entries.splice(-50))
}

/** Reads all records, and checks their number. */
async function drain<T>(records: AsyncIterable<T>, count: number, use?: (record: T) => void): Promise<void> {
  let read = 0
  for await (const record of records) {
    use?.(record)
    read++
  }
  expect(read === count, `a listing of ${count}`, read)
}

/** Posts JSON. The answer is not decoded, because the client's CPU time counts too. */
async function linesOfAnswer(url: string, body: object): Promise<number> {
  const post = request(url, { method: 'POST', agent: false, headers: { 'content-type': 'application/json' } })
  const [response] = (await once(post.end(JSON.stringify(body)), 'response')) as [IncomingMessage]
  let lines = 0
  for await (const chunk of response as AsyncIterable<Buffer>)
    for (let at = chunk.indexOf(LINE_FEED); at !== -1; at = chunk.indexOf(LINE_FEED, at + 1)) lines++
  return lines
}

const runCommand = (dir: string, words: readonly string[], output: string): Promise<void> =>
  runNode([COMMAND, ...words, '--data', dir, '--timeout', `${TIMEOUT_MS}ms`], output, dir)

/** Runs Node.js, and checks what it prints. */
async function runNode(args: readonly string[], output: string, cwd?: string): Promise<void> {
  const child = spawn(process.execPath, args, { cwd, stdio: ['ignore', 'pipe', 'inherit'] })
  const [printed, [code]] = await Promise.all([text(child.stdout), once(child, 'exit')])
  expect(code === 0 && printed.trim() === output, args.join(' '), { code, printed })
}
