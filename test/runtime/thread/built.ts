/** Concord from dist/: each thread loads it again, which takes several times as long from the sources. */
import { join } from 'node:path'
import type * as Entry from '../../../runtime/index.ts'

export const ENTRY: string = new URL('../../../dist/runtime/index.js', import.meta.url).href

export const { open, defineConfig, ConcordError } = (await import(ENTRY)) as typeof Entry

export const PROBE: string = join(import.meta.dirname, 'fixtures/probe.js')

/** What that plugin adds to a store. */
export interface Probed {
  nodeThread(): Promise<number>
  callerThread(): Promise<number>
  /** Never answers. */
  crash(input: { how: 'throw' | 'heap' }): Promise<void>
}
