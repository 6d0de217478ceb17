/** The members of the cluster, which the frame polls for all views. */
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import type { ConsoleReport } from '../../report.ts'
import { call } from './api.ts'
import { type Loaded, useLoad } from './hooks.ts'
import type { NodeStatus } from './status.ts'

export interface AutopilotStep {
  readonly at: number
  readonly kind: string
  readonly members: readonly string[]
  readonly reason: string
  readonly result: string
}

interface AutopilotReport {
  readonly steps: readonly AutopilotStep[]
  /** Empty unless the member leads. */
  readonly members: readonly {
    readonly id: string
    readonly zone: string | null
    readonly isLeaving: boolean
  }[]
}

export interface MemberState {
  readonly role: string
  readonly term: number
  readonly ready: boolean
  readonly version: string
  /** Absent for members of builds that do not report their plugins. COMPAT(wire, 24d8b6fd) */
  readonly plugins?: readonly string[]
  readonly urls?: { readonly http?: string }
  readonly memory?: {
    readonly quotaBytes: number
    readonly volumeQuotaBytes?: number
    readonly heapQuotaBytes: number
  }
  readonly reports?: { readonly console?: ConsoleReport; readonly autopilot?: AutopilotReport }
}

export interface Member {
  readonly id: string
  readonly name: string
  readonly address: string
  readonly role: 'voter' | 'learner' | 'process'
  readonly lag: number | null
  /** Null if the member does not respond. */
  readonly state: MemberState | null
}

export interface Members extends Loaded<readonly Member[] | undefined> {
  /** The node that serves the page does not respond. */
  readonly isDisconnected: boolean
}

/** A node waits up to a second for a silent member, and the Cluster view is to show its loss within two. */
const RAFT_POLL_MS = { shown: 400, background: 5000 }
/** Each request reads a table, whose rows change every five seconds. Other views need them only for links. */
const POSTGRES_POLL_MS = { shown: 2000, background: 30_000 }
const TIMEOUT_MS = 4000

/**
 * Asks nothing without a status, because the members need the same permission, and each refusal is an entry in the audit log.
 *
 * @param isShown the current view shows the state of each member.
 */
export function usePolledMembers(status: NodeStatus | undefined, isShown: boolean): Loaded<Members['data']> {
  const isPostgres = status?.storage.kind === 'postgres'
  const isNeeded = status !== undefined && (isShown || isPostgres || status.cluster.nodes.length > 1)
  const load = async (signal: AbortSignal): Promise<Member[] | undefined> =>
    isNeeded
      ? (await call<{ members: Member[] }>('GET', 'cluster', { signal, timeoutMs: TIMEOUT_MS })).members
      : undefined
  const pollMs = isPostgres ? POSTGRES_POLL_MS : RAFT_POLL_MS
  return useLoad(load, [isNeeded], isShown ? pollMs.shown : pollMs.background)
}

export const MembersContext = createContext<Members | undefined>(undefined)

export const useMembers = (): Members => useContext(MembersContext)!
