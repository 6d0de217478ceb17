/** The search for other nodes. */

/** Finds addresses of other nodes of this cluster. They are hints: the handshake checks the nodes that answer there. */
export interface Discovery {
  /** Starts the search; once. Does not wait for a result, nor for a network. */
  start(): Promise<void>
  /** Addresses `host:port`, sorted, without duplicates, at most 256; they may include this node's own. */
  candidates(): readonly string[]
  /**
   * Asks now for the addresses of all instances, this one's included; `candidates` has them afterwards. Rejects with the
   * reason if no list arrives. Absent from a method that cannot know all instances: only DNS can.
   *
   * A server may cut its answer without a flag. `whole` repeats the query until nothing is missing, some 10 to 100 times.
   */
  readonly lookUp?: ((options?: { readonly whole?: boolean }) => Promise<readonly string[]>) | undefined
  /** For how many milliseconds a cache may have kept a result of `lookUp`. Reliable once the caller has been asking for that long. */
  readonly maxAgeMs?: (() => number) | undefined
  /** What it has found, or what keeps it from finding anything, in words: for the log of a node that waits for others. */
  findings(): readonly string[]
  close(): Promise<void>
}
