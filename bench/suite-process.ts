/** Runs one suite in its own process, so that suites do not share a heap and compiled code. */
import { SUITES } from './suites/index.ts'
import type { Settings } from './suite.ts'

const [name = '', settings = ''] = process.argv.slice(2)
const suite = await SUITES[name]!.load()
const result = await suite(JSON.parse(settings) as Settings, (line) => console.error(`  ${name}: ${line}`))
process.send?.(result, () => process.disconnect?.())
