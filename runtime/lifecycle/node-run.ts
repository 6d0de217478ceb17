/** What a node is told by the code that opens the next one when it fails. */
import type { Closed } from '../../core/api/status.ts'
import type { OpenNode } from './embedded-node.ts'
import type { NodeLog } from './node-log.ts'

/** One of the nodes that run one after the other behind the same `db`. */
export interface NodeRun {
  /** The log of all of them. Absent: each has its own. */
  readonly nodeLog?: NodeLog | undefined
  /** See `NodeOfPlugins`. */
  readonly restarts: Readonly<Record<string, number>>
  /** The cluster of the previous node. This one must not open another, nor create one. */
  readonly clusterId: string | undefined
  /** The failure of the previous node. */
  readonly after: Error | undefined
  /** Ends the waits of the start. */
  readonly signal: AbortSignal
  /** Called before the node emits its first event. */
  created(node: OpenNode): void
  /** Called when the node begins to stop. Returns whether the failure has been reported, because another node will follow. */
  stopping(node: OpenNode, why: Closed): boolean
}
