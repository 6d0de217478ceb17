/**
 * A heap with the highest revision on top, for old-records.ts. It is a leftist heap, because two of those can be merged
 * in logarithmic time. A heap is its top node, or undefined if it is empty. To remove the top, merge its two children.
 */

export interface HeapNode<Node> {
  readonly revision: number
  left: Node | undefined
  right: Node | undefined
  /** The number of nodes on the path that always goes right, including this one. It is never higher on the right. */
  rank: number
}

const rankOf = (heap: HeapNode<unknown> | undefined): number => heap?.rank ?? 0

/** Returns one heap with the nodes of both, which must not be used afterwards. */
export function mergeHeaps<Node extends HeapNode<Node>>(
  first: Node | undefined,
  second: Node | undefined,
): Node | undefined {
  if (first === undefined || second === undefined) return first ?? second
  if (first.revision < second.revision) return mergeHeaps(second, first)
  const merged = mergeHeaps(first.right, second)
  if (rankOf(merged) > rankOf(first.left)) {
    first.right = first.left
    first.left = merged
  } else first.right = merged
  first.rank = rankOf(first.right) + 1
  return first
}
