/** The warnings that Node.js emits during a test. */
import type { TestContext } from 'node:test'

/** Returns a function that resolves to the warnings so far, as `name: message`. */
export function noteWarnings(t: TestContext): () => Promise<string[]> {
  const warnings: string[] = []
  const note = ({ name, message }: Error): unknown => warnings.push(`${name}: ${message}`)
  process.on('warning', note)
  t.after(() => process.off('warning', note))
  return () => new Promise((resolve) => setImmediate(resolve, warnings))
}
