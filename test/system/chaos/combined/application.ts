/**
 * A process of the combined workload: a member that runs the workload on its own node, or a client. Its argument is a
 * JSON `Orders`. Except in `killDuringRestore` it uses only the public API, so that it also runs on another version of Concord.
 */
import { definePlugin } from '../../../../engine/plugin.ts'
import type * as Concord from '../../../../runtime/index.ts'
import { type Observation, observeApplied } from '../../../support/coordination/observations.ts'
import {
  observeSchedule,
  type ScheduleObservation,
} from '../../../support/coordination/schedule-observations.ts'
import { sendHeartbeats } from '../watchdog.ts'
import { Workload } from './workload.ts'

export interface Orders {
  readonly name: string
  /** URL of the module that exports `open` and `connect`. */
  readonly entry: string
  readonly token: string
  readonly role: { readonly config: Concord.Config } | { readonly connectTo: string | readonly string[] }
  readonly isOperator: boolean
  readonly burstKeys: number
  readonly watches: number
  readonly isShort: boolean
  /** By how much its wall clock is ahead; negative: behind. */
  readonly wallOffsetMs: number
}

export type Command =
  | 'stop writing'
  | 'check'
  /** For the operator: see `Workload.restore`. */
  | 'restore'
  /** For a member: the process that it kills during its next restore. Undefined withdraws the order. */
  | { readonly killsDuringRestore: number | undefined }

export type Report =
  | { readonly kind: 'ready' | 'done' }
  | { readonly kind: 'counts'; readonly counts: Readonly<Record<string, number>> }
  | { readonly kind: 'observation'; readonly observation: Observation }
  | { readonly kind: 'schedule'; readonly observation: ScheduleObservation }
  | { readonly kind: 'violation'; readonly message: string }

const START_MS = 120_000
/** The pid of the process to kill during the next restore. */
let victim: number | undefined

const { name, entry, token, role, isOperator, burstKeys, watches, isShort, wallOffsetMs } = JSON.parse(
  process.argv[2]!,
) as Orders
const say = (report: Report): void => void process.send!(report, () => {})
const violation = (message: string): void => say({ kind: 'violation', message })
const observe = (observation: Observation): void => say({ kind: 'observation', observation })
const reportSchedule = (observation: ScheduleObservation): void => say({ kind: 'schedule', observation })
process.once('disconnect', () => process.exit(1))
sendHeartbeats()
const trueNow = Date.now
Date.now = () => trueNow() + wallOffsetMs

const { open, connect } = (await import(entry)) as typeof Concord
const observer = definePlugin({
  name: 'observer',
  version: '1.0.0',
  apiVersion: 1,
  setup: (ctx) =>
    ctx.hooks.applied.tap((batch) => {
      observeApplied(batch).forEach(observe)
      observeSchedule(batch).forEach(reportSchedule)
    }),
})
const withCoordination = (config: Concord.Config): Concord.Config => ({
  ...config,
  use: [observer],
  plugins: { ...config.plugins, coordination: true, observer: true } as Concord.Config['plugins'],
})
const node = 'config' in role ? await open(withCoordination(role.config)) : undefined
await node?.ready({ timeoutMs: START_MS })
const store = 'config' in role ? node! : await connect(role.connectTo, { token, timeoutMs: START_MS })
const db = store.with({ token })
// The first token is in the config, but a new cluster accepts it only once it is in the log.
while (
  !(await db.get('any').then(
    () => true,
    () => false,
  ))
)
  await new Promise((resolve) => setTimeout(resolve, 100))

let isClosing = false
const workload = new Workload(db, {
  isClosing: () => isClosing,
  name,
  isOperator,
  burstKeys,
  watches,
  isShort,
  violation,
  observe,
  observeSchedule: reportSchedule,
})
const sayCounts = (): void => say({ kind: 'counts', counts: workload.counts })
setInterval(sayCounts, 1000)
void node?.closed.then(({ error }) => error && violation(`the node has stopped: ${error.stack}`))
process.once('SIGTERM', () => {
  isClosing = true
  void store.close().then(() => process.exit(0))
})
process.on('message', (command: Command) => void obey(command))
say({ kind: 'ready' })

async function obey(command: Command): Promise<void> {
  if (typeof command === 'object') killDuringRestore(command.killsDuringRestore)
  else if (command === 'restore') await workload.restore()
  else if (command === 'stop writing') await workload.stopWriting()
  else {
    await workload.checkAndEnd()
    const audit = node && (await db.audit.verify({ timeoutMs: START_MS }))
    if (audit !== undefined && audit.result !== 'intact') violation(`the audit log: ${JSON.stringify(audit)}`)
  }
  sayCounts()
  say({ kind: 'done' })
}

/**
 * Kills from the callback for progress, so the moment does not depend on the speed of the machine: the restore has
 * checked the file and begun to stage it, and has not proposed the command that replaces the keys.
 */
function killDuringRestore(pid: number | undefined): void {
  victim = pid
  if (pid === undefined) return
  const backups = node!.plugin('backup').unreported
  const { restore } = Object.getPrototypeOf(backups) as typeof backups
  const progress = (_bytes: number, share: number): void => {
    if (victim === undefined || share < 0.5) return
    process.kill(victim, 'SIGKILL')
    victim = undefined
  }
  backups.restore = (request, as, caller, from) =>
    restore.call(backups, request, as, { ...caller, progress }, from)
}
