/**
 * Loaded keys survive every collection, so a start makes V8 grow its young generation to about 100 MiB, which the process
 * then keeps. Only for a process that Concord owns: the flag applies to all of its code.
 */
import { setFlagsFromString } from 'node:v8'

/** V8's default. */
const GROWTH_FACTOR = 2

/** Stops the growth, unless the user has set options for it. Returns a function that allows it again, as load needs. */
export function holdYoungGeneration(): () => void {
  const options = [...process.execArgv, process.env['NODE_OPTIONS']].join(' ')
  if (/semi[-_]space/.test(options)) return () => undefined
  setFlagsFromString('--semi-space-growth-factor=1')
  return () => setFlagsFromString(`--semi-space-growth-factor=${GROWTH_FACTOR}`)
}
