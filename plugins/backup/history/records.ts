/**
 * The record of a founding: a small file at the backup destination, whose name says everything. It shows a cluster that has
 * no backup yet: which cluster name its marks belong to, which revision it has reached, and how it began.
 */
import { createHash } from 'node:crypto'
import type { FoundingRecord, StoredRecord } from './questions.ts'

export const RECORD_PREFIX = 'concord_founding_'
const NAME = /^concord_founding_([0-9a-f]+)\.([\w-]+)\.(\d+)\.(\d+)\.[0-9a-z]+\.(restored|empty|requested)$/

/** Returns a short hash of a cluster name. The name itself may be too long for a file name. */
export const tagOf = (clusterName = ''): string =>
  createHash('sha256').update(clusterName).digest('hex').slice(0, 12)

/** @param unique digits and lower-case letters that keep two writers from using the same name. */
export const recordName = (
  { tag, cluster, createdMs, revision, kind }: FoundingRecord,
  unique: string,
): string => `${RECORD_PREFIX}${[tag, cluster, Math.trunc(createdMs), revision, unique, kind].join('.')}`

/** Parses the file name of a record; returns undefined for any other name. */
export function recordNamed(name: string): StoredRecord | undefined {
  const [, tag, cluster, createdMs, revision, kind] = NAME.exec(name) ?? []
  if (tag === undefined || cluster === undefined) return undefined
  const reached = { createdMs: Number(createdMs), revision: Number(revision) }
  return { name, tag, cluster, ...reached, kind: kind as FoundingRecord['kind'] }
}
