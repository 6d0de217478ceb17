/** A node with the plugin `otel`, and its log lines. */
import type { TestContext } from 'node:test'
import { pino } from 'pino'
import type { Concord, Config } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'

export interface Traced {
  readonly db: Concord
  readonly lines: Record<string, unknown>[]
  /** Warnings that nothing is traced, without others that a busy machine causes. */
  warnings(): string[]
}

export async function tracedNode(
  t: TestContext,
  otel: NonNullable<Config['plugins']>['otel'] = true,
  plugins: Config['plugins'] = {},
): Promise<Traced> {
  const lines: Record<string, unknown>[] = []
  const write = (line: string): void => void lines.push(JSON.parse(line) as Record<string, unknown>)
  const log = { logger: pino({ level: 'info' }, { write }) }
  const warnings = () =>
    lines.filter(({ level, msg }) => level === 40 && /traced/.test(String(msg))).map(({ msg }) => String(msg))
  return { warnings, db: await memoryNode(t, { log, plugins: { otel, ...plugins } }), lines }
}
