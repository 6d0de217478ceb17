/**
 * Returns a function that calls `load` the first time, and gives the same promise from then on. A rejected promise is
 * forgotten, so that a passing fault, such as a moment without file descriptors, fails only the calls of that moment.
 */
export function loadOnce<T>(load: () => Promise<T>): () => Promise<T> {
  let loading: Promise<T> | undefined
  const forget = (error: unknown): never => {
    loading = undefined
    throw error
  }
  return () => (loading ??= load().catch(forget))
}
