/** The status of the node that serves the page, which the frame polls for all views. */
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'

/** The fields of `GET /status` that the console shows. */
export interface NodeStatus {
  readonly id: string
  readonly cluster: {
    readonly id: string
    /** Null without a leader, or without contact to PostgreSQL. */
    readonly leader: string | null
    readonly nodes: readonly Readonly<Record<'id' | 'name' | 'address', string>>[]
  }
  readonly node: string
  readonly version: string
  readonly revision: number
  readonly waitsFor: string | null
  readonly plugins: readonly string[]
  readonly reports: Readonly<Record<string, object | undefined>>
  readonly unsafe: readonly string[]
  readonly storage: { readonly kind: 'file' | 'memory' | 'postgres'; readonly size: number }
  readonly memory: { readonly usedBytes: number; readonly heapUsedBytes: number }
}

export const StatusContext = createContext<NodeStatus | undefined>(undefined)

/** Undefined if the token may read no key. */
export const useStatus = (): NodeStatus | undefined => useContext(StatusContext)
