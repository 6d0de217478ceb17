/** Runs the checks of call-promises.ts on the calls that `exercise` has made. Their results are warnings, not violations. */
import type { Store } from '../../../engine/api/store.ts'
import type { Value } from '../../../core/api/types.ts'
import { withDeadline } from '../../../core/base/time.ts'
import { messageOf } from '../../../core/errors.ts'
import { isOrdered } from '../../../engine/plugin-host/operations/operation-order.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { resolveConfig } from '../../config/index.ts'
import { openResolved } from '../../lifecycle/open.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { newAdminToken, withAdminToken } from './admin-token.ts'
import { TIMEOUT_MS, isAuthRefusal } from './beside/checks.ts'
import { callOperation, repeatCall } from './beside/samples.ts'
import {
  type Breach,
  type CallSample,
  type Subject,
  checkClose,
  checkFullStore,
  checkOrder,
  checkStall,
  hasCode,
} from './call-promises.ts'
import type { ConformanceWarning, Skipped } from './findings.ts'
import { type LifecycleTest, builtinsWith, configWith } from './lifecycle.ts'
import { orderProbe } from './order-probe.ts'
import type { MethodUse, Step } from './usage.ts'

const QUOTA_BYTES = 1024 * 1024
/**
 * The check of the order counts revisions, so it can mistake a plugin's background write for a write of the call. A background
 * write hits a call by chance, whereas a call that loses its order does so every time. So a call gets a warning only if it
 * fails on this many nodes. Each node is new, because a call may lose its order only when it is first used.
 */
const ORDER_NODES = 3

/** A repeated call may be refused for reasons of the plugin. Only these codes show that a promise is broken. */
const CODES: Readonly<Record<ConformanceWarning['promise'], readonly string[]>> = {
  stall: ['TIMEOUT', 'NOT_READY', 'NO_LEADER'],
  close: ['STOPPED'],
  order: [],
  'full-store': ['MEMORY_FULL'],
}

const ADVICE: Readonly<Record<ConformanceWarning['promise'], string>> = {
  stall: 'Use no shorter time limit than the deadline of the call',
  close: 'Use call.store in an operation, and declare timeoutMs only if it waits for long',
  order:
    'Read and write in one operation, which lists every key in touches and awaits its writes. A pipelined one starts them before its first await',
  'full-store':
    "Unless it stores the application's data, keep its keys in the plugin's space, or declare them in records",
}

const WAIT_ADVICE = 'An operation that waits for another caller declares timeoutMs, and ends on call.signal'

/** Returns the warnings, and adds the checks that could not run to `skipped`. */
export async function warningsAboutCalls(
  test: LifecycleTest,
  steps: readonly Step[],
  methods: readonly MethodUse[],
  skipped: Skipped[],
): Promise<ConformanceWarning[]> {
  const life = await withAdminToken(test, newAdminToken())
  const running = new Set<{ readonly name: string }>()
  const samples = samplesOf(life, steps, methods, running)
  if (samples.length === 0) return []
  const warnings: ConformanceWarning[] = []
  const declarations: ReadonlyMap<string, string>[] = []
  const opened: Subject[] = []
  const open = async (limits?: { readonly memoryBytes: number }): Promise<Subject> => {
    const { definition, token } = life
    const base = configWith(life, definition)
    const config = {
      ...base,
      use: [...base.use!, orderProbe],
      plugins: { ...base.plugins, [orderProbe.name]: true },
      limits: { ...base.limits, ...limits },
    }
    const resolved = await resolveConfig(config, { builtins: builtinsWith(life, definition) })
    const node = await openResolved(resolved, { openEndpoint: undefined })
    const db = token === undefined ? node : node.with({ token })
    declarations.push(node[CONTROL].orderWarnings.messages)
    opened.push({ name: 'a node', db, close: () => node.close() })
    await node.ready({ timeoutMs: TIMEOUT_MS })
    for (const step of steps)
      if ('key' in step) await db.put(step.key, step.value as Value).catch(() => undefined)
    return opened.at(-1)!
  }
  /**
   * Warns of each call that fails the check `times` times in a row.
   *
   * @param suspects the calls that have failed all earlier times.
   */
  const run = async (
    promise: ConformanceWarning['promise'],
    check: () => Promise<Breach[]>,
    times = 1,
    suspects = samples.map(({ name }) => name),
  ): Promise<void> => {
    running.clear()
    const tooLate = (): Breach[] => {
      for (const { name } of running)
        warnings.push({ promise, message: `${name} has not ended after ${TIMEOUT_MS} ms. ${WAIT_ADVICE}` })
      return []
    }
    const skip = (reason: string): Breach[] => {
      skipped.push({ check: `the promise ${promise}`, reason })
      return []
    }
    // The plugin may refuse the puts that a check needs.
    const breaches = await withDeadline(
      systemPorts.clock,
      TIMEOUT_MS,
      check().catch((error: unknown) => skip(messageOf(error))),
      tooLate,
      { keepAlive: true },
    )
    for (const { close } of opened.splice(0)) await close()
    const failed = breaches.filter(
      ({ call, error }) =>
        suspects.includes(call) && (error === undefined || hasCode(error, ...CODES[promise])),
    )
    const names = failed.map(({ call }) => call)
    if (times > 1 && names.length > 0) return run(promise, check, times - 1, names)
    for (const { message, error } of breaches) if (isAuthRefusal(error)) skip(message)
    for (const { message } of failed) warnings.push({ promise, message: `${message}. ${ADVICE[promise]}` })
  }
  await run('stall', async () => checkStall([await open()], samples))
  await run('close', () => checkClose(open, samples))
  await run('order', async () => checkOrder(await open(), samples), ORDER_NODES)
  await run('full-store', async () => checkFullStore(await open({ memoryBytes: QUOTA_BYTES }), samples))
  for (const [name, message] of new Map(declarations.flatMap((ofNode) => [...ofNode])))
    if (life.definition.operations?.[name] !== undefined) warnings.push({ promise: 'order', message })
  return warnings
}

/** The first call of each operation and method. A call is in `running` until it ends. */
function samplesOf(
  { definition }: LifecycleTest,
  steps: readonly Step[],
  methods: readonly MethodUse[],
  running: Set<{ readonly name: string }>,
): CallSample[] {
  const samples = new Map<string, CallSample>()
  const add = (sample: Omit<CallSample, 'prepare'>, call: (db: Store) => Promise<unknown>): void => {
    const prepare = (db: Store) => () => {
      const runningCall = { name: sample.name }
      running.add(runningCall)
      return call(db).finally(() => running.delete(runningCall))
    }
    if (!samples.has(sample.name)) samples.set(sample.name, { ...sample, prepare })
  }
  for (const step of steps) {
    if (!('operation' in step)) continue
    const operation = definition.operations![step.operation]!
    const kind = operation.effect === 'read' && operation.timeoutMs !== undefined ? 'live' : 'operation'
    add({ name: step.operation, kind, isOrdered: isOrdered(operation) }, (db) => callOperation(db, step))
  }
  for (const { method, given, isLive, mayWait } of methods)
    add({ name: method, kind: isLive || mayWait ? 'live' : 'method', isOrdered: true }, (db) =>
      repeatCall(db, method, given, mayWait),
    )
  return [...samples.values()]
}
