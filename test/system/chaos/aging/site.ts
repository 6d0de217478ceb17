/** The processes and the files of one store in the aging run, and what each kind of store has to provide. */
import { globSync, mkdirSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { Config } from '../../../../runtime/index.ts'
import { freePorts } from '../../../support/ports.ts'
import { ApplicationProcess } from './application-process.ts'
import type { Sample } from './growth.ts'
import { PATIENCE, TOKEN } from './workload.ts'

export interface AgingStore {
  /** The processes that live through the run. The first one logs only fatal errors, the others from `info` on. */
  readonly residents: readonly ApplicationProcess[]
  /** A node closes, and another one loads the data. Resolves with the CPU time of that one, up to its first write. */
  takeOver(): Promise<number>
  /** A further process comes and is killed, and the store has an outage. */
  outage(): Promise<void>
  /** The figures of the stored data. */
  stored(): Promise<Sample>
}

export interface SitePlan {
  /** URL of the module that exports `open` and `connect`. */
  readonly entry: string
  readonly collectorUrl: string
  readonly isShort: boolean
  /** Whether the tested build has the plugin `cache`. */
  readonly hasCache: boolean
  /** Whether it has `keep`, and so also the other settings for web requests: `touchAfter`, and the audit log's `maxBytes`. */
  readonly hasKeep: boolean
}

const MIB = 1024 * 1024
const FIGURES_OF_FILES = [
  [/\/changes-\d+\.log$/, 'changeLogBytes'],
  [/\/audit\/[^/]+$/, 'auditBytes'],
  [/\/data\/backups\//, 'backupBytes'],
] as const

export class Site {
  readonly dir: string
  /** Also those that have ended. */
  readonly processes: ApplicationProcess[] = []
  /** Ends what the store has started beside the processes. */
  readonly cleanups: (() => Promise<void>)[] = []
  readonly #plan: SitePlan

  constructor(dir: string, plan: SitePlan) {
    mkdirSync(dir)
    this.dir = dir
    this.#plan = plan
  }

  spawn(name: string): ApplicationProcess {
    this.processes.push(new ApplicationProcess(name, this.#plan.entry, this.dir, this.#plan.isShort))
    return this.processes.at(-1)!
  }

  dataOf(name: string): string {
    return join(this.dir, 'data', name)
  }

  /** All plugins, with small bounds for what they keep. `name` is that of the node's directory. */
  async config(name: string, level: 'fatal' | 'info'): Promise<Config> {
    const [port] = await freePorts(1)
    const { hasKeep } = this.#plan
    return {
      storage: { dir: this.dataOf(name), segmentBytes: MIB },
      // By the default rule a snapshot takes a round or longer to become due, and the log until then would look like growth.
      snapshot: { keepBytes: 0, logBytes: MIB },
      requests: { keepMs: 1000 },
      log: { level, format: 'json' },
      ...PATIENCE,
      pluginTimeoutMs: PATIENCE.timeoutMs,
      plugins: {
        'audit-log': {
          dir: join(this.dataOf(name), 'audit'),
          rotateBytes: MIB / 32,
          ...(hasKeep && { maxBytes: MIB / 8 }),
          anchorMs: 1000,
          deadlineMs: 60_000,
        },
        auth: { bootstrapToken: TOKEN, staleMs: 60_000 },
        autopilot: { failoverMs: 2000, removeAfterMs: 3000 },
        backup: { dir: this.dataOf('backups') },
        ...(this.#plan.hasCache && { cache: { maxBytes: MIB } }),
        compression: true,
        console: true,
        coordination: true,
        'event-stream': {
          retainBytes: MIB / 4,
          retainMs: 0,
          ...(hasKeep && { keep: { prefixes: ['flags/'], versions: 5 } }),
        },
        http: { port: port! },
        otel: { exporter: 'otlp', endpoint: this.#plan.collectorUrl, tracesPerSecond: 10 },
        prometheus: { listen: false },
        query: true,
      },
    }
  }

  files(): Record<'diskBytes' | 'changeLogBytes' | 'auditBytes' | 'backupBytes', number> {
    if (!this.#plan.hasKeep) this.#shipAuditFiles()
    const sizes = { diskBytes: 0, changeLogBytes: 0, auditBytes: 0, backupBytes: 0 }
    for (const file of globSync(this.dataOf('**/*'))) {
      const figure = FIGURES_OF_FILES.find(([pattern]) => pattern.test(file))?.[1] ?? 'diskBytes'
      sizes[figure] += statSync(file, { throwIfNoEntry: false })?.size ?? 0
    }
    return sizes
  }

  /** Removes the finished files of the audit logs, as a log shipper does: their retention is at least a day. */
  #shipAuditFiles(): void {
    for (const dir of globSync(join(this.dataOf('*'), 'audit'))) {
      const order = new Intl.Collator('en', { numeric: true })
      const files = globSync(join(dir, 'audit_*.jsonl')).map((file) => file.slice(0, -'.jsonl'.length))
      for (const file of files.sort(order.compare).slice(0, -2)) rmSync(`${file}.jsonl`)
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.processes.map((each) => each.kill()))
    await Promise.all(this.cleanups.map((cleanup) => cleanup()))
  }
}

/** The CPU time that the processes use during the step, in milliseconds. */
export async function cpuMsOf(
  processes: readonly ApplicationProcess[],
  step: () => Promise<unknown>,
): Promise<number> {
  const total = async (): Promise<number> =>
    (await Promise.all(processes.map((each) => each.ask('cpuMs')))).reduce((sum, ms) => sum + ms)
  const before = await total()
  await step()
  return (await total()) - before
}

/** Opens the store, and starts what stays open. Resolves with the CPU time up to the first write. */
export async function moveIn(application: ApplicationProcess, config: Config): Promise<number> {
  const cpuMs = await cpuMsOf([application], () => application.ask('open', application.name, config))
  await application.ask('settleIn')
  return cpuMs
}
