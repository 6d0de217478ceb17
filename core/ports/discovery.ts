/** The search for other nodes. */

/** Finds addresses of other nodes of this cluster. They are hints: the handshake checks the nodes that answer there. */
export interface Discovery {
  /** Starts the search; once. Does not wait for a result, nor for a network. */
  start(): Promise<void>
  /** Addresses `host:port`, sorted, without duplicates, at most 256; they may include this node's own. */
  candidates(): readonly string[]
  /**
   * Asks now for the addresses of all instances, this one's included; `candidates` has them afterwards. Rejects with the
   * reason unless the whole list has arrived. Absent from a method that cannot know all instances: only DNS can.
   */
  readonly lookUp?: (() => Promise<readonly string[]>) | undefined
  /** What it has found, or what keeps it from finding anything, in words: for the log of a node that waits for others. */
  findings(): readonly string[]
  close(): Promise<void>
}
