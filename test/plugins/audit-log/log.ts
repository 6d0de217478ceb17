/** Nodes with an audit log, and functions that read it. */
import { readFile, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { AuditEntry, Concord, Config } from '../../../runtime/index.ts'
import { fileNode, temporary } from '../../support/node.ts'

export interface Audited {
  readonly db: Concord
  readonly dir: string
  /** The directory of the log. */
  readonly log: string
}

export async function audited(t: TestContext, options: object = {}, config: Config = {}): Promise<Audited> {
  const dir = await temporary(t)
  return { ...(await reopened(t, dir, options, config)), dir }
}

/** Other processes may hold up the thread that writes the log for longer than the 5 s that it has by default. */
export const PATIENT = { deadlineMs: 60_000 }

export async function reopened(t: TestContext, dir: string, options: object = {}, config: Config = {}) {
  const plugins = { ...config.plugins, 'audit-log': { ...PATIENT, ...options } }
  const db = await fileNode(t, dir, { ...config, plugins })
  return { db, dir, log: join(dir, 'data', 'audit') }
}

export async function all<T>(records: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const record of records) found.push(record)
  return found
}

/** All entries, the oldest first, without those about the log itself. */
export async function entriesOf(db: Pick<Concord, 'audit'>): Promise<AuditEntry[]> {
  const found = await all(db.audit.query({ limit: 1_000_000 }))
  return found.reverse().filter(({ operation }) => !operation.startsWith('audit.'))
}

/** Name -> text of each file of the log. */
export async function filesOf(log: string): Promise<Map<string, string>> {
  const names = (await readdir(log)).filter((name) => name.endsWith('.jsonl')).sort()
  const texts = await Promise.all(names.map((name) => readFile(join(log, name), 'utf8')))
  return new Map(names.map((name, at) => [name, texts[at]!]))
}

/** The given fields of each entry, as text. */
export const inWords = (
  entries: readonly AuditEntry[],
  ...members: Exclude<keyof AuditEntry, 'metadata'>[]
): string[] => entries.map((entry) => members.map((member) => entry[member]?.toString() ?? '-').join(' '))
