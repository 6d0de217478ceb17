/**
 * Whether the volume is full, or the user's disk quota is used up. Space may become free again. So the node can survive
 * this error while it writes a file that nothing depends on yet, such as a new snapshot.
 */
export function isDiskFull(error: unknown): boolean {
  const code = (error as NodeJS.ErrnoException | null | undefined)?.code
  return code === 'ENOSPC' || code === 'EDQUOT'
}
