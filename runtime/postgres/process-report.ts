/** The "report" that each process of a store in PostgreSQL keeps about itself, as JSON in its row (process-table.ts). */
import { hash } from 'node:crypto'
import type { MemberState } from '../../core/api/status.ts'
import { memberStateOf } from '../../engine/node/member-checks/member-data.ts'
import type { Support, SupportQuestion } from '../../engine/node/member-checks/support-check.ts'
import { NO_MEMORY_LIMITS } from '../../engine/node/quota-limits.ts'
import { type BriefReport, type ReportedMemory, checkedBrief } from './process-summary.ts'

/** A hash of a process's copy of the store, with the index of the last log entry that the copy had applied. */
export type IndexedHash = readonly [index: number, hash: string]

/** Where a process runs. */
export interface Place {
  readonly host: string
  readonly pid: number
  /**
   * Identifies the machine, and `boot` identifies one start of its operating system. Processes for which both match can
   * see each other's pids.
   */
  readonly machine: string
  readonly boot: string
}

export interface Report {
  readonly place: Place
  /** The settings and plugins that the process supports. Each plugin's own settings are replaced by a digest. */
  readonly support: Support
  readonly state: MemberState
  /** Whether the other processes should ignore the memory limits in `state` (memory-guard.ts). */
  readonly isGuest?: boolean
  readonly hashes: readonly IndexedHash[]
  /** The settings and plugins that the process is about to activate. It does so only if the others support them. */
  readonly announced: readonly SupportQuestion[]
}

/** Stands for a text that a report need not hold in full. */
export const digest = (text: string): string => hash('sha256', text, 'base64url').slice(0, 22)

/**
 * The only writer of reports. The order of the fields is part of the format, because the server summarizes a report by
 * cutting its text (process-summary.ts). A report that cannot be summarized is not lost: it is then read in full.
 *
 * `{"place":…,"support":…,"state":{…,"memory":{…}},"hashes":…,"announced":…}`
 */
export function encodeReport({ place, support, state, isGuest, hashes, announced }: Report): string {
  const { memory: limits, ...otherState } = state
  const memory: ReportedMemory | undefined =
    isGuest === true ? { ...NO_MEMORY_LIMITS, ofGuest: limits } : limits
  return JSON.stringify({ place, support, state: { ...otherState, memory }, hashes, announced })
}

/** Returns a report and its short form, or undefined if this version of Concord cannot read it. */
export function decodeReport(text: string): { report: Report; brief: BriefReport } | undefined {
  try {
    const report = JSON.parse(text) as Report
    const brief = checkedBrief({ ...report, memory: memberStateOf(report.state).memory })
    if (!Array.isArray(report.announced)) return undefined
    const state = brief.isGuest ? { ...report.state, memory: brief.memory } : report.state
    return { report: { ...report, state }, brief }
  } catch {
    return undefined
  }
}
