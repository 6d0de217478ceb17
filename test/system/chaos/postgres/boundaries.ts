/**
 * A failover behind PgBouncer before each statement that a process sends. Processes go through the life of a store once for
 * each boundary. No process may stop, and a new one must find every acknowledged write and the whole history.
 *
 * Only appends wait for the standby. So the steps from the snapshot on run while it is behind, and the failover loses their commits.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { type Concord, ConcordError, open } from '../../../../runtime/index.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { type PooledPair, UNEXPECTED_ERROR, startPooledPair, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

/** The steps in which the standby may be behind, and those before them. */
const LAGGING_STEPS = ['snapshot', 'load', 'history', 'reload', 'close'] as const
type Step = 'create' | 'write' | (typeof LAGGING_STEPS)[number]

/** The moment before the first statement of a step that matches. */
export interface Boundary {
  readonly step: Step
  /** The schema is written as `S`, and white space as one blank. */
  readonly statement: string | RegExp
}

export interface Trial {
  /** From here on the standby receives nothing. Undefined: it loses only what the primary had not sent. */
  readonly lagFrom?: Boundary | undefined
  readonly failAt: Boundary
}

/** Four of them make a snapshot of two parts, and several blocks of changes. */
const VALUE_BYTES = 300 * 1024
let schemas = 0

/** A query: the log begins at index 0, or reaches back to a snapshot. */
const hasBeginning = (schema: string): string => `select exists (select from ${schema}.log
  where idx = 0 or idx in (select idx from ${schema}.snapshots where state = 'complete')) as holds`

/** Runs a trial for each boundary; the seed chooses how far the standby is behind. Resolves with their number. */
export async function failOverAtEveryBoundary(seed: number, tell: (line: string) => void): Promise<number> {
  const pair = await startPooledPair()
  try {
    return await runTrials(pair, seed, tell)
  } finally {
    await pair.close()
  }
}

async function runTrials(pair: PooledPair, seed: number, tell: (line: string) => void): Promise<number> {
  const random = new Stream(seed, 'boundaries')
  const boundaries = await runLife(pair, () => undefined)
  const firstLagging = boundaries.findIndex(({ step }) => step === LAGGING_STEPS[0])
  for (const [at, failAt] of boundaries.entries()) {
    const earlier = boundaries.slice(firstLagging, at + 1).filter(({ step }) => step === LAGGING_STEPS[0])
    // In half of the trials the whole snapshot is lost, in the others its end.
    const lagFrom = earlier.length === 0 ? undefined : random.pick([earlier[0]!, random.pick(earlier)])
    const title = `${at + 1} of ${boundaries.length}, failover before ${nameOf(failAt)}`
    const hasHappened = await runTrial(pair, { lagFrom, failAt }).catch((cause: Error) => {
      const lag = lagFrom === undefined ? '' : `, standby behind from ${nameOf(lagFrom)}`
      throw new Error(`${title}${lag}: ${cause.message}`, { cause })
    })
    // A heartbeat, for example, falls into another step each time.
    tell(hasHappened ? title : `${title}: not sent this time, so the failover came after the last step`)
  }
  return boundaries.length
}

const nameOf = ({ step, statement }: Boundary): string => `${step}: ${String(statement).slice(0, 70)}`

/** Resolves with whether both boundaries were reached. */
export async function runTrial(pair: PooledPair, { lagFrom, failAt }: Trial): Promise<boolean> {
  await pair.addStandby()
  let lag: Promise<void> | undefined
  let failover: Promise<void> | undefined
  const failOver = async (): Promise<void> => {
    await lag
    await pair.failOver()
  }
  // The next snapshot would hide that no process could have started before it.
  const checkLog = async (): Promise<void> => {
    await failover
    const [row] = await pair.primary.query<{ holds: boolean }>(hasBeginning(`life_${schemas}`))
    isLogComplete &&= row!.holds
  }
  let isLogComplete = true
  let hasHappened = false
  await runLife(
    pair,
    (step, text) => {
      if (failover === undefined && matches(lagFrom, step, text)) lag ??= pair.freezeStandby()
      if (matches(failAt, step, text)) failover ??= failOver()
      if (failover !== undefined && text.startsWith('insert into S.snapshots')) return checkLog()
      return failover ?? lag
    },
    () => {
      hasHappened = failover !== undefined && (lagFrom === undefined || lag !== undefined)
      return (failover ??= failOver())
    },
  )
  assert.ok(isLogComplete, 'the log was deleted without a snapshot')
  // A start may fail on a server that lacks what it has just created; no other statement may.
  if (failAt.step !== 'create') assert.doesNotMatch(pair.primary.log(), UNEXPECTED_ERROR)
  return hasHappened
}

function matches(boundary: Boundary | undefined, step: Step | undefined, text: string): boolean {
  if (boundary === undefined || boundary.step !== step) return false
  return typeof boundary.statement === 'string' ? boundary.statement === text : boundary.statement.test(text)
}

/** Resolves with the boundaries that it has passed. */
async function runLife(
  pair: PooledPair,
  beforeStatement: (step: Step | undefined, text: string) => Promise<void> | undefined,
  afterLastStep?: () => Promise<void>,
): Promise<Boundary[]> {
  const schema = `life_${++schemas}`
  const boundaries: Boundary[] = []
  const processes: Concord[] = []
  const revisions: number[] = []
  const values = new Map<string, Buffer>()
  let step: Step | undefined
  pair.gate.beforeStatement = (sent) => {
    const text = sent.replaceAll(schema, 'S').replaceAll('"S"', 'S').replace(/\s+/g, ' ')
    if (step !== undefined && !boundaries.some((known) => matches(known, step, text)))
      boundaries.push({ step, statement: text })
    return beforeStatement(step, text)
  }
  // Holds back the polls of one process, which therefore stays behind however long the steps take.
  const laggardGate = await startProxy(pair.gate)
  const mayPoll = Promise.withResolvers<void>()
  const start = async (url = pair.gate.url): Promise<Concord> => {
    const db = await open({
      log: { level: 'silent' },
      timeoutMs: 60_000,
      snapshot: { keepBytes: 0 },
      storage: { postgres: { url, schema, pollMs: 10_000, timeoutMs: 60_000 } },
      plugins: { 'event-stream': true },
    })
    processes.push(db)
    return db
  }
  const write = async (db: Concord): Promise<void> => {
    const [key, value] = [`k/${values.size}`, randomBytes(VALUE_BYTES)]
    await db.put(key, value)
    values.set(key, value)
    revisions.unshift((await db.put('latest', key)).revision)
  }
  const checkValues = async (db: Concord): Promise<void> => {
    const found = await db.getMany<Buffer>([...values.keys()])
    assert.ok(
      [...values.values()].every((value, at) => found[at]?.equals(value)),
      'an acknowledged write is lost',
    )
  }
  /** Resolves with the revision after which the history is complete. */
  const checkHistory = async (db: Concord): Promise<number> => {
    const { changes, oldest } = await db.history({ key: 'latest' })
    assert.deepEqual(
      changes.map(({ revision }) => revision),
      revisions.filter((revision) => revision > oldest),
    )
    return oldest
  }

  try {
    step = 'create'
    const writer = await start()
    step = undefined
    await write(writer)
    await snapshot(writer)
    const laggard = await start(laggardGate.url)
    laggardGate.beforeStatement = (text) => (text.includes('read_log') ? mayPoll.promise : undefined)
    step = 'write'
    for (let count = 0; count < 3; count++) await write(writer)
    step = 'snapshot'
    await snapshot(writer)
    step = 'load'
    const newcomer = await start()
    step = 'history'
    await checkHistory(newcomer)
    step = 'reload'
    mayPoll.resolve()
    await checkValues(laggard)
    step = 'close'
    await newcomer.close()
    step = undefined
    await afterLastStep?.()

    const successor = await start()
    await checkValues(successor)
    assert.equal(await checkHistory(successor), 0, 'a part of the history is lost')
    await write(laggard)
    await checkValues(writer)
    await snapshot(writer)
    return boundaries
  } finally {
    pair.gate.beforeStatement = undefined
    mayPoll.resolve()
    await Promise.all(processes.map((db) => db.close()))
    await laggardGate.close()
  }
}

/** A snapshot that a failover interrupts fails with `NOT_READY`. */
function snapshot(db: Concord): Promise<unknown> {
  return until('a snapshot is taken', () =>
    db.cluster.snapshot().catch((error: unknown) => {
      if (!ConcordError.is(error) || error.code !== 'NOT_READY') throw error
    }),
  )
}
