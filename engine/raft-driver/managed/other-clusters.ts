/** What a node knows of other clusters with its name; runtime/lifecycle/managed/other-cluster-watch.ts finds them. */
export interface OtherClusters {
  /** Whether the node must neither campaign nor vote. */
  readonly abstains: boolean
  /** Whether this node has known a leader of its cluster since it started. */
  readonly isSurvivor: boolean
  /** Completes "waits for"; undefined unless another cluster is the reason that the node abstains. */
  readonly waitsFor: string | undefined
  /** For the log and `status().unsafe`; undefined while no other cluster is found. */
  readonly problem: string | undefined
}
